//! A short scenario on the library's in-memory nodes, with three clients in this process as the workers.

use std::error::Error;
use std::time::Instant;

use quorumlock::AcquireError;
use quorumlock::testing::Cluster;
use tokio::time::{sleep, timeout};

use crate::worker::{MAX_TTL, TTL};

/// Runs the scenario, and fails at the first step with an unexpected result.
pub async fn run() -> Result<(), Box<dyn Error>> {
    let began = Instant::now();
    let say = |text| crate::scenario::say(began, text);
    let nodes = Cluster::new(5);
    let worker = || nodes.client_with(nodes.config().ttl(TTL).max_ttl(MAX_TTL));
    let workers = [worker()?, worker()?, worker()?];
    let [first, second, third] = workers
        .each_ref()
        .map(|worker| worker.lock("nightly-report"));

    let crashed = first.acquire().await?;
    if !matches!(second.try_acquire().await, Err(AcquireError::Contended(_))) {
        return Err("worker 2 was not told that the lock is held".into());
    }
    say("worker 1 has the job, and worker 2 is refused");

    nodes.crash(&workers[0]);
    say("worker 1 crashes");
    let guard = second.acquire().await?;
    if guard.fencing_token() <= crashed.fencing_token() {
        return Err("the fencing token did not grow".into());
    }
    say("worker 2 takes over, with a larger fencing token");

    nodes.node(0).kill();
    nodes.node(1).kill();
    say("nodes 1 and 2 are killed");
    sleep(TTL + TTL / 2).await;
    if !guard.is_held() {
        return Err("worker 2 lost the lock although three nodes are up".into());
    }
    say("worker 2 is still at work, more than a lease later");

    nodes.node(2).kill();
    say("node 3 is killed, which leaves no majority");
    let lost = timeout(2 * TTL, guard.lost()).await;
    lost.map_err(|_| "worker 2 kept the lock without a majority")?;
    say("worker 2 has lost the lock, and stops");

    (0..3).for_each(|index| nodes.node(index).restart_empty());
    say("the three nodes come back empty, and must wait for their votes");
    third.acquire().await?.release().await?;
    say("worker 3 gets the job, and finishes it");
    Ok(())
}
