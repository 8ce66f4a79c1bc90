//! "Callers that lock rarely" in docs/restarts.md: the nodes are flushed an hour before the next call.

use std::time::Duration;

use quorumlock::Lock;
use quorumlock::testing::{Cluster, Node};
use tokio::time::{Instant, sleep};

const HOUR: Duration = Duration::from_hours(1);

/// The numbers of nodes, each with the whole seconds for which its flushed nodes have no vote.
const WAITS: [(usize, u64); 3] = [(1, 11), (3, 62), (5, 62)];

/// The lock of a client that has been idle since before a flush, which no other client has seen either.
async fn after_an_unseen_flush(nodes: usize) -> (Cluster, Lock) {
    let cluster = Cluster::with_tokio_clock(nodes);
    let lock = cluster.client().lock("report");
    lock.try_run(async |_held| ()).await.unwrap().unwrap();
    sleep(HOUR / 60).await;
    cluster.nodes().iter().for_each(Node::wipe);
    sleep(HOUR).await;
    (cluster, lock)
}

#[tokio::test(start_paused = true)]
async fn one_try_fails_and_the_next_period_runs() {
    for (nodes, _) in WAITS {
        let (_cluster, lock) = after_an_unseen_flush(nodes).await;
        let error = lock.try_run(async |_held| ()).await.unwrap_err();
        assert!(error.is_retryable() && !error.is_contended(), "{error}");
        sleep(HOUR).await;
        assert_eq!(lock.try_run(async |_held| ()).await.unwrap(), Some(()));
    }
}

#[tokio::test(start_paused = true)]
async fn try_waits_for_the_votes_on_request() {
    for (nodes, wait) in WAITS {
        let (_cluster, lock) = after_an_unseen_flush(nodes).await;
        let (lock, begin) = (lock.wait_for_votes(Duration::from_mins(2)), Instant::now());
        let waited = lock.try_run(async |_held| begin.elapsed().as_secs());
        assert_eq!(waited.await.unwrap(), Some(wait), "{nodes} nodes");
    }
}

#[tokio::test(start_paused = true)]
async fn job_outlasts_the_pause_with_either_option() {
    for (nodes, wait) in WAITS {
        for option in [Lock::wait, Lock::wait_for_votes] {
            let (_cluster, lock) = after_an_unseen_flush(nodes).await;
            let (job, begin) = (option(lock, HOUR / 30).once_per(HOUR), Instant::now());
            let waited = job.run(async |_held| anyhow::Ok(begin.elapsed().as_secs()));
            let waited = waited.await.unwrap().unwrap();
            assert_eq!(waited, Some(wait), "{nodes} nodes");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn fail_open_try_runs_at_once() {
    for (nodes, _) in WAITS {
        let (_cluster, lock) = after_an_unseen_flush(nodes).await;
        let (lock, begin) = (lock.fail_open(), Instant::now());
        let run = lock.try_run(async |held| (held.is_some(), begin.elapsed().as_secs()));
        assert_eq!(run.await.unwrap(), Some((false, 0)), "{nodes} nodes");
    }
}
