//! One lock and 2 to 128 clients, each with its own thread and connections, that hold it for 1 ms at a time.

use std::sync::Barrier;
use std::time::{Duration, Instant};

use futures::executor::block_on;
use quorumlock::{Client, Lock};
use support::bench::{client, is_measured, quantile, setting};

use crate::bare::Bare;
use crate::row;

const WORK: Duration = Duration::from_millis(1);

/// A client that repeatedly competes for one lock.
pub trait Contender: Send {
    /// Waits for the lock, calls `work`, and releases the lock.
    fn with_lock(&mut self, work: &mut dyn FnMut());
}

struct Product {
    client: Client,
    lock: Lock,
}

impl Product {
    fn connect(urls: &[String], name: &str) -> Self {
        let client = client(urls);
        drop(block_on(client.lock("warm").wait_forever().acquire()));
        let lock = client.lock(name).wait_forever();
        Product { client, lock }
    }
}

impl Contender for Product {
    fn with_lock(&mut self, work: &mut dyn FnMut()) {
        let guard = block_on(self.lock.acquire()).expect("a lock on healthy nodes");
        work();
        block_on(guard.release()).expect("a release on healthy nodes");
    }
}

impl Drop for Product {
    fn drop(&mut self) {
        drop(block_on(self.client.close()));
    }
}

#[derive(Debug)]
struct Hold {
    client: usize,
    asked: Instant,
    from: Instant,
    until: Instant,
}

struct Figures {
    per_second: f64,
    /// The bytes that a node receives and sends per handover.
    bytes: f64,
    /// The median time for which the lock is free between two holders.
    free: Duration,
    /// The most holds that began during one wait, divided by the number of other clients.
    longest_wait: f64,
}

pub fn run(urls: &[String]) {
    let seconds = setting("QUORUMLOCK_BENCH_SECONDS", 3, 0);
    let time = Duration::from_secs(seconds).max(Duration::from_millis(200));
    let counts: &[usize] = match is_measured() {
        true => &[2, 8, 32, 128],
        false => &[2, 8],
    };
    let pair = uncontended(urls);
    println!("An uncontended acquire and release takes {pair:.0?}.\n");
    println!(
        "| clients | handovers/s | bytes per handover and node | lock lies free | longest wait, in turns |"
    );
    println!("|---|---:|---:|---:|---:|");
    let (mut all, mut of_limit) = (Vec::new(), f64::MAX);
    for &count in counts {
        let name = format!("handovers:{count}");
        let clients = (0..count).map(|_| Product::connect(urls, &name));
        let product = measure(&count.to_string(), urls, clients.collect(), time);
        let name = format!("bare:{count}");
        let clients = (0..count).map(|id| Bare::connect(urls, &name, id));
        let limit = measure(&format!("{count}, bare"), urls, clients.collect(), time);
        of_limit = of_limit.min(product.per_second / limit.per_second);
        all.push(product);
    }
    println!();
    let (few, many, most) = (&all[0], &all[all.len() - 1], counts[counts.len() - 1]);
    let worst = |of: fn(&Figures) -> f64| all.iter().map(of).fold(0.0, f64::max);
    let ratio = |value: f64| format!("{value:.2}");
    row(
        format!("handovers a second with {most} clients, by those with 2"),
        ratio(many.per_second / few.per_second),
        "at least 0.8",
    );
    row(
        format!("bytes per handover and node, {most} clients by 2"),
        ratio(many.bytes / few.bytes),
        "at most 1.5",
    );
    row(
        "time that the lock lies free, by one uncontended acquire and release",
        ratio(worst(|it| it.free.as_secs_f64()) / pair.as_secs_f64()),
        "at most 2",
    );
    row(
        "handovers a second by those of the bare client, at worst",
        ratio(of_limit),
        "1 is the limit",
    );
    row(
        "longest wait, in turns of all waiters",
        ratio(worst(|it| it.longest_wait)),
        "at most 2",
    );
}

/// The median time of an uncontended acquire and release, excluding the work between them. The work is still done, so
/// that threads and servers go to sleep as they do under contention.
fn uncontended(urls: &[String]) -> Duration {
    let mut client = Product::connect(urls, "uncontended");
    let pair = |_| {
        let holds = take_turns(0, &mut client, Instant::now());
        holds[0].asked.elapsed() - (holds[0].until - holds[0].from)
    };
    quantile(&mut (0..300).map(pair).collect::<Vec<_>>(), 0.5)
}

/// Takes the lock repeatedly until `end`, and at least once.
fn take_turns(client: usize, contender: &mut impl Contender, end: Instant) -> Vec<Hold> {
    let mut holds = Vec::new();
    while holds.is_empty() || Instant::now() < end {
        let asked = Instant::now();
        contender.with_lock(&mut || {
            let from = Instant::now();
            std::thread::sleep(WORK);
            holds.push(Hold {
                client,
                asked,
                from,
                until: Instant::now(),
            });
        });
    }
    holds
}

/// Starts all contenders at once, each on a thread of its own.
fn contend(contenders: &mut [impl Contender], time: Duration) -> Vec<Hold> {
    let barrier = &Barrier::new(contenders.len());
    std::thread::scope(|scope| {
        let mut threads = Vec::new();
        for (client, contender) in contenders.iter_mut().enumerate() {
            threads.push(scope.spawn(move || {
                barrier.wait();
                take_turns(client, contender, Instant::now() + time)
            }));
        }
        let holds = threads.into_iter().map(|it| it.join().expect("no panic"));
        holds.flatten().collect()
    })
}

/// Lets the contenders take turns for `time`, and prints their line of the table.
fn measure(
    name: &str,
    urls: &[String],
    mut contenders: Vec<impl Contender>,
    time: Duration,
) -> Figures {
    // Warm up first: each client sends the source of the queue scripts when it first has to wait, and those bytes must
    // not be counted.
    contend(&mut contenders, time / 10);
    let (count, bytes_before) = (contenders.len(), traffic(urls));
    let mut holds = contend(&mut contenders, time);
    let bytes = (traffic(urls) - bytes_before) as f64 / urls.len() as f64;
    holds.sort_unstable_by_key(|hold| hold.from);
    let mut gaps = Vec::new();
    for pair in holds.windows(2) {
        assert!(pair[0].until <= pair[1].from, "two holders: {pair:?}");
        if pair[0].client != pair[1].client {
            gaps.push(pair[1].from - pair[0].until);
        }
    }
    let overtaken = |(place, hold): (usize, &Hold)| {
        place - holds.partition_point(|other| other.from < hold.asked)
    };
    let longest = holds.iter().enumerate().map(overtaken).max().unwrap_or(0);
    let took = holds[holds.len() - 1].until - holds[0].from;
    let figures = Figures {
        per_second: gaps.len() as f64 / took.as_secs_f64(),
        bytes: bytes / gaps.len() as f64,
        free: quantile(&mut gaps, 0.5),
        longest_wait: longest as f64 / (count - 1) as f64,
    };
    println!(
        "| {name} | {:.0} | {:.0} | {:.2?} | {:.1} |",
        figures.per_second, figures.bytes, figures.free, figures.longest_wait
    );
    figures
}

/// The bytes that all servers have received and sent.
fn traffic(urls: &[String]) -> u64 {
    let of = |url: &String| {
        let client = redis::Client::open(url.as_str()).expect("a URL");
        let mut connection = client.get_connection().expect("a server");
        let info = redis::cmd("INFO").arg("stats").query(&mut connection);
        let info: redis::InfoDict = info.expect("statistics");
        let bytes = |name| info.get::<u64>(name).expect("a counter");
        bytes("total_net_input_bytes") + bytes("total_net_output_bytes")
    };
    urls.iter().map(of).sum()
}
