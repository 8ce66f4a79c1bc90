//! The worker of the Rust libraries.

mod peer;

use std::{
    io::{self, BufRead, Write},
    time::Duration,
};

use harness::{bare::Bare, rounds::median};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, sleep_until, timeout_at},
};

use crate::contenders::BARE;
use crate::process::{Answer, Hold, Job, Order, now};
use peer::Peer;

enum Client {
    Library(Peer),
    Bare(Bare),
}

/// Serves the requests on standard input until the input ends.
pub fn serve(name: &str) -> Result<(), String> {
    let runtime = harness::runtime();
    let mut peer = None;
    for line in io::stdin().lock().lines() {
        let line = line.map_err(|error| error.to_string())?;
        let order = serde_json::from_str(&line).map_err(|error| error.to_string())?;
        let answer = runtime
            .block_on(obey(name, order, &mut peer))
            .unwrap_or_else(|error| Answer::Error { error });
        let mut text = serde_json::to_string(&answer).map_err(|error| error.to_string())?;
        text.push('\n');
        let mut output = io::stdout().lock();
        output
            .write_all(text.as_bytes())
            .and_then(|()| output.flush())
            .map_err(|error| error.to_string())?;
    }
    Ok(())
}

async fn obey(name: &str, order: Order, peer: &mut Option<Client>) -> Result<Answer, String> {
    match order {
        Order::Connect {
            urls,
            warm_ms,
            tasks,
            key,
        } => {
            let mut connected = match name {
                BARE => Client::Bare(Bare::connect(&urls)),
                _ => Client::Library(Peer::connect(name, &urls).await?),
            };
            let warm = Job {
                key,
                tasks,
                ms: warm_ms,
                at: now(),
                shared: false,
                section_us: 0,
                pause_us: 0,
            };
            run(&mut connected, warm).await?;
            *peer = Some(connected);
            Ok(Answer::Ready {
                ready: version(name),
            })
        }
        Order::Run(job) => match peer {
            Some(peer) => run(peer, job).await,
            None => Err("not connected".to_owned()),
        },
    }
}

async fn run(client: &mut Client, job: Job) -> Result<Answer, String> {
    let begin = Instant::now() + Duration::from_micros(job.at.saturating_sub(now()));
    let end = begin + Duration::from_millis(job.ms);
    sleep_until(begin).await;
    // The timer may have fired a millisecond late.
    let begin = Instant::now();
    match client {
        Client::Library(peer) if job.shared => compete_all(peer, &job, end).await,
        Client::Library(peer) => repeat_all(peer, &job, begin, end).await,
        Client::Bare(bare) => {
            let (times, failed) = bare.repeat(job.tasks, &job.key, end.into_std());
            let micros = times.iter().map(|time| time.as_secs_f64() * 1e6);
            Ok(summarize(micros.collect(), failed as u64, begin))
        }
    }
}

async fn compete_all(peer: &Peer, job: &Job, end: Instant) -> Result<Answer, String> {
    let mut tasks = JoinSet::new();
    for task in 0..job.tasks {
        tasks.spawn(compete(peer.clone(), job.clone(), task, end));
    }
    let (mut holds, mut failed) = (Vec::new(), 0);
    while let Some(done) = tasks.join_next().await {
        let (own, failures) = done.map_err(|error| error.to_string())?;
        holds.extend(own);
        failed += failures;
    }
    Ok(Answer::Holds { holds, failed })
}

/// Takes the shared key repeatedly. Returns the holds and the number of failed calls.
async fn compete(peer: Peer, job: Job, task: usize, end: Instant) -> (Vec<Hold>, u64) {
    let task = task as u64;
    let (mut holds, mut failed) = (Vec::new(), 0);
    while Instant::now() < end {
        let asked = now();
        let held = loop {
            match timeout_at(end, peer.acquire(&job.key)).await {
                Ok(Some(held)) => break Some(held),
                Ok(None) if Instant::now() < end => {
                    failed += 1;
                    peer.pause().await;
                }
                Ok(None) | Err(_) => break None,
            }
        };
        let Some(held) = held else {
            holds.push((task, asked, 0, 0));
            break;
        };
        let got = now();
        if job.section_us > 0 {
            // tokio's sleep would round one millisecond up to two. This sleep blocks one runtime thread, as real work
            // would, and the other tasks run on the second thread.
            std::thread::sleep(Duration::from_micros(job.section_us));
        }
        holds.push((task, asked, got, now()));
        failed += u64::from(!held.release().await);
        if job.pause_us > 0 {
            sleep(Duration::from_micros(job.pause_us)).await;
        }
    }
    (holds, failed)
}

async fn repeat_all(
    peer: &Peer,
    job: &Job,
    begin: Instant,
    end: Instant,
) -> Result<Answer, String> {
    let mut tasks = JoinSet::new();
    for task in 0..job.tasks {
        let prefix = format!("{}:{task}", job.key);
        tasks.spawn(repeat(peer.clone(), prefix, end));
    }
    let (mut micros, mut failed) = (Vec::new(), 0);
    while let Some(done) = tasks.join_next().await {
        let (own, failures) = done.map_err(|error| error.to_string())?;
        micros.extend(own);
        failed += failures;
    }
    Ok(summarize(micros, failed, begin))
}

fn summarize(micros: Vec<f64>, failed: u64, begin: Instant) -> Answer {
    Answer::Pairs {
        wall_us: begin.elapsed().as_secs_f64() * 1e6,
        pairs: micros.len() as u64,
        p50: median(micros),
        failed,
    }
}

/// Acquires and releases fresh keys, at least once. Returns the duration of each pair and the number of failures.
///
/// The calls have no timeout, because setting a timer can wake another thread of the runtime.
async fn repeat(peer: Peer, prefix: String, end: Instant) -> (Vec<f64>, u64) {
    let (mut micros, mut failed) = (Vec::new(), 0);
    loop {
        let begin = Instant::now();
        let done = match peer.acquire(&format!("{prefix}:{}", micros.len())).await {
            Some(held) => held.release().await,
            None => false,
        };
        failed += u64::from(!done);
        micros.push(begin.elapsed().as_secs_f64() * 1e6);
        if Instant::now() >= end {
            return (micros, failed);
        }
    }
}

/// The library's name, and the version to which this crate pins it.
fn version(name: &str) -> String {
    let pinned = include_str!("../../Cargo.toml").lines().find_map(|line| {
        line.strip_prefix(name)?
            .split_once("\"=")?
            .1
            .split('"')
            .next()
    });
    pinned.map_or(name.to_owned(), |version| format!("{name} {version}"))
}
