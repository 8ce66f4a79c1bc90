//! Runs the recipe `fail_open_until_sigterm` on healthy nodes and in outages.

use std::future::pending;
use std::time::Duration;

use futures::future::join_all;
use quorumlock::Client;
use quorumlock::testing::{Cluster, Node};
use tokio::time::{Instant, sleep};

use super::TTL;
use super::fail_open_until_sigterm::fail_open_until_sigterm;
use super::serve::serve;

const SIGTERM: Duration = Duration::from_secs(3);
const WORK: Duration = Duration::from_secs(5);

/// Serves one request for each of `names`, and shuts down. Returns for each request whether its work had the lock
/// to the end, if it ran, and after how many whole seconds the request ended.
async fn shut_down(client: &Client, names: &[&str]) -> Vec<(Option<bool>, u64)> {
    let begin = Instant::now();
    let requests = names.iter().map(|name| {
        let lock = client.lock(name).fail_open();
        tokio::spawn(async move {
            let call = fail_open_until_sigterm(lock, sleep(SIGTERM), async |held| {
                sleep(WORK).await;
                held.is_some_and(|held| held.is_held())
            });
            (call.await.unwrap(), begin.elapsed().as_secs())
        })
    });
    let (requests, (report, outcomes)) = (join_all(requests), tokio::sync::oneshot::channel());
    let server = tokio::spawn(async { report.send(requests.await).unwrap() });
    serve(client, server, sleep(SIGTERM)).await.unwrap();
    let outcomes = outcomes.await.unwrap();
    outcomes.into_iter().map(Result::unwrap).collect()
}

#[tokio::test(start_paused = true)]
async fn waiters_leave_and_locked_work_finishes() {
    let cluster = Cluster::with_tokio_clock(3);
    let _elsewhere = cluster.client().lock("busy").await.unwrap();
    let outcomes = shut_down(&cluster.client(), &["job", "job", "busy"]).await;
    assert_eq!(outcomes, [(Some(true), 5), (None, 3), (None, 3)]);
    assert_eq!(cluster.copies("job"), 0);
}

/// The second request waits for the first, which works without the lock.
#[tokio::test(start_paused = true)]
async fn waiters_leave_and_unlocked_work_finishes() {
    for fault in [Node::kill, Node::hang, Node::restart_empty] {
        let cluster = Cluster::with_tokio_clock(3);
        let client = cluster.client();
        client.lock("job").run(async |_held| ()).await.unwrap();
        sleep(2 * TTL).await;
        cluster.nodes().iter().for_each(fault);
        let outcomes = shut_down(&client, &["job", "job"]).await;
        // Hung nodes delay the start of the work by up to two node timeouts.
        std::assert_matches!(outcomes[..], [(Some(false), 5..=6), (None, 3)]);
    }
}

#[tokio::test(start_paused = true)]
async fn work_starts_only_before_sigterm() {
    let cluster = Cluster::with_tokio_clock(3);
    let lock = cluster.client().lock("job").fail_open();
    let before = fail_open_until_sigterm(lock.clone(), pending(), async |_held| 7);
    assert_eq!(before.await.unwrap(), Some(7));
    let after = fail_open_until_sigterm(lock, async {}, async |_held| 7);
    assert_eq!(after.await.unwrap(), None);
}
