//! The server commands that clients cause while they wait for a lock that stays held.
//!
//! These are counts, so a busy machine gives the same figures as a quiet one.

use std::time::{Duration, Instant};

use quorumlock::{Client, Lock};
use support::bench::{client, is_measured, runtime};
use support::{Probe, Server};
use tokio::task::JoinSet;

use crate::row;

const PERMITS: usize = 10;

/// A test case: its name, the lock that the waiters request, the lock that the holder takes, and how many guards of
/// that lock the holder keeps.
type Kind = (
    &'static str,
    fn(&Client) -> Lock,
    fn(&Client) -> Lock,
    usize,
);

pub fn run(_: &[String]) {
    let exclusive = |client: &Client| client.lock("idle");
    let permit = |client: &Client| client.semaphore("idle", PERMITS);
    let kinds: [Kind; 3] = [
        ("readers", |it| it.lock("idle").shared(), exclusive, 1),
        ("writers", exclusive, exclusive, 1),
        ("semaphore of 10 permits", permit, permit, PERMITS),
    ];
    let few = if is_measured() { 100 } else { 2 };
    for kind in kinds {
        let [usual, large] = [few, 10 * few].map(|count| runtime().block_on(rate(kind, count)));
        let what = format!(
            "{}: commands per idle waiter, {} by {few}",
            kind.0,
            10 * few
        );
        let measured = format!("{:.2} ({large:.1} and {usual:.1} a second)", large / usual);
        row(what, measured, "at most 1.2");
    }
}

/// Starts `count` waiting clients, and returns the server commands per second and client, including the calls inside
/// scripts.
async fn rate((_, wanted, held, holds): Kind, count: usize) -> f64 {
    // Waiters check the lock periodically, at the slowest every 2 s for each permit. The measurement spans a whole
    // number of these periods.
    let (settle, span) = match is_measured() {
        true => (Duration::from_secs(4), Duration::from_secs(20)),
        false => (Duration::ZERO, Duration::from_millis(10)),
    };
    let server = Server::start();
    let (urls, mut probe) = ([server.url()], server.probe());
    let (holder, mut guards) = (client(&urls), Vec::new());
    for _ in 0..holds {
        guards.push(held(&holder).acquire().await.expect("a free lock"));
    }
    let mut waiters = JoinSet::new();
    for waiting in 1..=count {
        let lock = wanted(&client(&urls)).wait_forever();
        waiters.spawn(async move { lock.acquire().await.is_ok() });
        // Start the clients one at a time, since a thousand simultaneous first attempts would time out on a small
        // machine.
        let limit = Instant::now() + Duration::from_secs(60);
        while queued(&mut probe) < waiting * holds {
            assert!(Instant::now() < limit, "client {waiting} did not queue");
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
    tokio::time::sleep(settle).await;
    let (before, started) = (commands(&mut probe), Instant::now());
    tokio::time::sleep(span).await;
    let (served, took) = (commands(&mut probe) - before, started.elapsed());
    assert!(waiters.try_join_next().is_none(), "a wait has ended");
    waiters.shutdown().await;
    served as f64 / took.as_secs_f64() / count as f64
}

fn queued(probe: &mut Probe) -> usize {
    let queues = probe.keys("*:queue");
    let length = |key: &Vec<u8>| probe.command(&[&b"ZCARD"[..], key]).int().expect("a count");
    queues.iter().map(length).sum::<i64>() as usize
}

fn commands(probe: &mut Probe) -> u64 {
    let stats = probe.info("stats");
    stats["total_commands_processed"].parse().expect("a count")
}
