//! A short scenario on the library's in-memory nodes, with three clients in this process as the workers.

use std::error::Error;
use std::time::Instant;

use quorumlock::AcquireError;
use quorumlock::testing::Cluster;
use tokio::time::{sleep, timeout};

use crate::rollback;
use crate::worker::{MAX_TTL, TTL};

/// Runs the scenario, and fails at the first step with an unexpected result.
pub async fn run() -> Result<(), Box<dyn Error>> {
    let began = Instant::now();
    let say = |text| crate::scenario::say(began, text);
    show_rollback(began).await?;

    let nodes = Cluster::new(5);
    say("Five nodes are up. Three workers start, and compete for one lock.");
    let worker = || nodes.client_with(nodes.config().ttl(TTL).max_ttl(MAX_TTL));
    let workers = [worker()?, worker()?, worker()?];
    let [first, second, third] = workers
        .each_ref()
        .map(|worker| worker.lock("nightly-report"));

    let crashed = first.acquire().await?;
    if !matches!(second.try_acquire().await, Err(AcquireError::Contended(_))) {
        return Err("worker 2 was not told that the lock is held".into());
    }
    say("Worker 1 gets the lock, and worker 2 is refused.");

    nodes.crash(&workers[0]);
    say("Worker 1 crashes.");
    let guard = second.acquire().await?;
    if guard.fencing_token() <= crashed.fencing_token() {
        return Err("the fencing token did not grow".into());
    }
    say("Worker 2 takes over, with a larger fencing token.");

    nodes.node(0).kill();
    nodes.node(1).kill();
    say("Nodes 1 and 2 are killed.");
    sleep(TTL + TTL / 2).await;
    if !guard.is_held() {
        return Err("worker 2 lost the lock although three nodes are up".into());
    }
    say("Worker 2 still runs the job, and extends its lock on the other three nodes.");

    nodes.node(2).kill();
    say("Node 3 is killed. The two remaining nodes are not a majority.");
    let lost = timeout(2 * TTL, guard.lost()).await;
    lost.map_err(|_| "worker 2 kept the lock without a majority")?;
    say("Worker 2 has lost the lock, and stops the job.");

    (0..3).for_each(|index| nodes.node(index).restart_empty());
    say("The three nodes come back empty. They do not count until all earlier locks have expired.");
    let _guard = third.acquire().await?;
    say("Worker 3 gets the lock, and finishes the job.");
    Ok(())
}

async fn show_rollback(began: Instant) -> Result<(), Box<dyn Error>> {
    let nodes = Cluster::new(5);
    let client = nodes.client_with(rollback::configure(nodes.config()))?;
    let freeze = async || {
        (0..3).for_each(|index| nodes.node(index).hang());
        Ok(())
    };
    let keys = || Ok(nodes.copies(rollback::NAME));
    Ok(rollback::show(began, &client, freeze, keys).await?)
}
