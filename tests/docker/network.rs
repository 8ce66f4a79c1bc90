//! Nodes and workers in separate containers, under network partitions and node restarts. `scripts/network` builds the
//! images and runs this test.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use quorumlock::{Client, Config};

use crate::containers::{NODES, Network, WORKERS};
use crate::events::EventKind;
use crate::workers::Workers;

/// `TTL` and `MAX_TTL` match the settings in examples/nightly_job/worker.rs.
const TTL: Duration = Duration::from_secs(2);
const MAX_TTL: Duration = Duration::from_secs(3);

/// There is never a second holder, a holder learns of a loss in time, and all workers recover by themselves.
#[support::tier(full, "needs a Docker engine")]
#[test]
fn lock_is_safe_under_partitions_and_restarts() {
    let network = Network::start();
    let mut workers = Workers::start(&network);
    let holder = workers.winner();

    println!("two nodes are cut off: the holder stays, and the lock changes hands");
    network.cut(&NODES[..2]);
    workers.stays_at_work(holder, 2 * TTL);
    workers.complete(holder);
    let holder = workers.winner();
    workers.stays_at_work(holder, TTL);
    network.heal(&NODES[..2]);

    println!("three nodes are cut off: the holder is told in time, and everybody why");
    let cut = workers.now();
    network.cut(&NODES[..3]);
    lost(&workers, cut, holder);
    for worker in 0..WORKERS.len() {
        unavailable(&workers, cut, worker, "3 of 5 nodes fail");
    }
    assert_eq!(workers.at_work(), None, "there is no quorum");
    network.heal(&NODES[..3]);
    let holder = workers.winner();

    println!("the holder alone is cut off: it is told in time, and another takes over");
    let cut = workers.now();
    network.cut(&[WORKERS[holder]]);
    lost(&workers, cut, holder);
    let successor = workers.winner();
    unavailable(&workers, cut, holder, "5 of 5 nodes fail");
    network.heal(&[WORKERS[holder]]);

    println!("every node is restarted, one after the other, under load");
    let calm = workers.now();
    let grants = roll_a_restart_under_load(&network);
    assert!(!workers.heard(calm, |_, what| matches!(what, EventKind::Lost { .. })));
    workers.stays_at_work(successor, TTL);

    // The worker that was cut off must eventually win the job again.
    for _ in 0..50 {
        let worker = workers.winner();
        if worker == holder {
            println!(
                "{grants} locks under load, {} shifts, never two together",
                workers.verdict()
            );
            return;
        }
        workers.complete(worker);
    }
    panic!("worker {holder} never won again");
}

fn lost(workers: &Workers, from: usize, worker: usize) {
    workers.expect(from, "a loss", |who, what| {
        who == worker && matches!(what, EventKind::Lost { .. })
    });
}

fn unavailable(workers: &Workers, from: usize, worker: usize, reason: &str) {
    workers.expect(from, reason, |who, what| {
        who == worker
            && matches!(what, EventKind::Unavailable { why, .. } if why.starts_with(reason))
    });
}

/// Restarts the nodes one by one, as docs/operations.md prescribes, while tasks compete for eight locks. Returns the
/// number of grants. Panics if a lock is refused, lost or held twice.
#[tokio::main]
async fn roll_a_restart_under_load(network: &Network) -> usize {
    let config = Config::new(network.urls()).ttl(TTL).max_ttl(MAX_TTL);
    let client = Client::with_config(config).expect("good settings");
    let (over, grants) = (AtomicBool::new(false), AtomicUsize::new(0));
    let busy: [AtomicBool; 8] = Default::default();
    let compete = async |task: usize| {
        let (name, busy) = (format!("load/{}", task % 8), &busy[task % 8]);
        while !over.load(Ordering::Relaxed) {
            let guard = client.lock(&name).acquire().await.expect("a quorum");
            assert!(!busy.swap(true, Ordering::SeqCst), "{name} has two holders");
            tokio::time::sleep(Duration::from_millis(5)).await;
            busy.store(false, Ordering::SeqCst);
            assert!(guard.is_held(), "{name} was lost");
            grants.fetch_add(1, Ordering::Relaxed);
        }
    };
    let all_vote = async || {
        let end = Instant::now() + Duration::from_secs(20);
        while !client.nodes().await.iter().all(|node| node.votes()) {
            assert!(Instant::now() < end, "{:?}", client.nodes().await);
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    let restart = async {
        for node in NODES {
            all_vote().await;
            network.restart(node).await;
        }
        all_vote().await;
        over.store(true, Ordering::Relaxed);
    };
    tokio::join!(restart, futures::future::join_all((0..32).map(compete)));
    grants.into_inner()
}
