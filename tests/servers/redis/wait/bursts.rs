//! Thousands of tasks acquire, time out or are cancelled at once. Each must get the correct result, and no other lock
//! may be lost.
//!
//! The tests use 2,000 tasks, or 20,000 in a release build. The full tier needs a release build and uses 50,000, and
//! 20,000 under CPU load.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use quorumlock::{AcquireError, Client, Guard};
use tokio::task::JoinSet;

use support::helpers::*;
use support::*;

const TTL: Duration = Duration::from_secs(10);

fn tasks() -> usize {
    let everyday = if cfg!(debug_assertions) {
        2_000
    } else {
        20_000
    };
    pick(everyday, 50_000)
}

/// Starts five nodes and a client, and takes an unrelated lock, which the client must keep extending during the burst.
async fn scene() -> (Cluster, Client, Guard) {
    let cluster = Cluster::start(5);
    let client = open(quorumlock::Config::new(cluster.urls()).ttl(TTL));
    // An extension waits behind the requests that are in flight. In a debug build on busy cores those requests take
    // over a second, so the TTL is longer there.
    let ttl = if cfg!(debug_assertions) { 5000 } else { 1000 };
    let other = client.lock("other").ttl(ttl * MS).acquire().await;
    let other = other.expect("a free lock");
    (cluster, client, other)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn burst_of_free_locks_is_served() {
    serve(tasks()).await;
    if pick(false, true) {
        let _busy = Busy::start();
        serve(20_000).await;
    }
}

async fn serve(tasks: usize) {
    let (_cluster, client, other) = scene().await;
    let mut asking = JoinSet::new();
    for number in 0..tasks {
        // The wait is generous because this test does not measure speed, and the machine may be busy.
        let lock = client.lock(format!("free {number}")).wait(12 * TTL);
        asking.spawn(async move { lock.acquire().await });
    }
    let mut guards = Vec::new();
    while let Some(guard) = asking.join_next().await {
        let guard = guard.expect("no panic");
        guards.push(guard.unwrap_or_else(|error| panic!("{} held: {error}", guards.len())));
    }
    assert_eq!(other.loss(), None, "lost while they asked");
    // Wait until every lock has been extended once.
    tokio::time::sleep(TTL / 2).await;
    assert!(guards.iter().all(Guard::is_held));
    assert_eq!(other.loss(), None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mass_timeouts_report_contention_if_the_same_client_holds_the_lock() {
    time_out_together(|_, client| client.clone()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mass_timeouts_report_contention_if_another_client_holds_the_lock() {
    time_out_together(|cluster, _| client(cluster, TTL)).await;
}

async fn time_out_together(holder: impl FnOnce(&Cluster, &Client) -> Client) {
    let (cluster, client, other) = scene().await;
    let busy = take(&holder(&cluster, &client), "busy").await;
    let mut waiting = JoinSet::new();
    for _ in 0..tasks() {
        let lock = client.lock("busy").wait(pick(1000, 3000) * MS);
        waiting.spawn(async move { lock.acquire().await.map(drop) });
    }
    let all_hear = async {
        while let Some(outcome) = waiting.join_next().await {
            let error = outcome.expect("no panic").expect_err("it is held");
            assert!(matches!(error, AcquireError::Contended(_)), "{error}");
        }
    };
    beside_other_calls(client, all_hear).await;
    assert_eq!((busy.loss(), other.loss()), (None, None));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mass_cancellation_does_not_delay_other_locks() {
    let (_cluster, client, other) = scene().await;
    let _busy = take(&client, "busy").await;
    let mut waiting = JoinSet::new();
    for _ in 0..tasks() {
        let lock = client.lock("busy").wait_forever();
        waiting.spawn(async move { lock.acquire().await.map(drop) });
    }
    tokio::time::sleep(500 * MS).await;
    beside_other_calls(client, waiting.shutdown()).await;
    assert_eq!(other.loss(), None);
}

/// Repeatedly takes an unrelated lock while the future `crowd_ends` runs, and asserts that each acquire is fast. The
/// calls continue for another second, because the client may still be cleaning up.
async fn beside_other_calls(client: Client, crowd_ends: impl Future<Output = ()>) {
    let (going_on, is_over) = mpsc::channel::<()>();
    // The calls run on their own thread, because the runtime is busy ending thousands of tasks.
    let calls = std::thread::spawn(move || {
        let mut took = Vec::new();
        while is_over.recv_timeout(2 * MS) == Err(RecvTimeoutError::Timeout) || took.is_empty() {
            let one = Instant::now();
            let third = block_on(client.lock("third").try_acquire());
            drop(third.unwrap_or_else(|error| panic!("{error}")));
            took.push(one.elapsed());
        }
        took.sort_unstable();
        took
    });
    crowd_ends.await;
    tokio::time::sleep(1000 * MS).await;
    drop(going_on);
    let took = calls.join().expect("no panic");
    let (p99, longest) = (took[took.len() * 99 / 100], took[took.len() - 1]);
    println!(
        "{} other calls: p99 {p99:?}, longest {longest:?}",
        took.len()
    );
    assert!(longest < 500 * MS + SLACK, "{longest:?}");
    // The p99 is checked only in the full tier, which has the machine to itself.
    assert!(!full() || p99 < 50 * MS, "{p99:?}");
}
