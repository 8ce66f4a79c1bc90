//! A rolling restart under load: the nodes restart empty, one `restart_delay` apart, while workers acquire, hold and
//! release locks.
//!
//! By default two nodes restart, with 12 resources and 6 workers. In the full tier five do, with 50 resources and 20
//! workers.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use quorumlock::{Client, Config, Guard};
use tokio::time::sleep;

use super::site::stored;
use support::{Cluster, Witness, boot_nanos, check, eventually, pick};

const TTL: Duration = Duration::from_millis(1900);
/// The time between two restarts: the restart delay (⌈1.9 s × 1.01⌉ + 1 s), plus a margin because servers report uptime
/// in whole seconds.
const APART: Duration = Duration::from_millis(3000 + 1200);
const WAIT: Duration = Duration::from_secs(20);
const CLIENTS: usize = 4;

/// A resource that the workers lock. `witness` logs each hold so that overlaps can be detected, and `tokens` lists the
/// fencing tokens in order of grant.
struct Resource {
    name: String,
    notes: PathBuf,
    witness: Witness,
    tokens: Mutex<Vec<u64>>,
}

impl Resource {
    fn new(dir: &Path, number: usize) -> Resource {
        let notes = dir.join(number.to_string());
        Resource {
            name: format!("resource-{number}"),
            witness: Witness::open(&notes).expect("a file for notes"),
            notes,
            tokens: Mutex::default(),
        }
    }
}

fn client(cluster: &Cluster) -> Client {
    let config = Config::new(cluster.urls()).ttl(TTL).max_ttl(TTL);
    let config = config.node_timeout(Duration::from_millis(600)).wait(WAIT);
    Client::with_config(config).expect("usable settings")
}

fn valid_until(guard: &Guard) -> u64 {
    let now = boot_nanos();
    now + u64::try_from(guard.remaining().as_nanos()).expect("a short time")
}

/// Each worker continues after the restarts until it has held at least this many locks.
const MIN_HOLDS: usize = 4;

/// Repeatedly acquires, holds and releases a lock. Returns the number of holds.
async fn work(
    worker: usize,
    client: Client,
    resources: Arc<Vec<Resource>>,
    done: Arc<AtomicBool>,
) -> usize {
    let mut holds = 0;
    // Each worker visits the resources in a different order.
    let mut next = worker * 7;
    while !done.load(Ordering::SeqCst) || holds < MIN_HOLDS {
        next += 3 + worker % 5;
        let resource = &resources[next % resources.len()];
        let lock = client.lock(&resource.name);
        let guard = lock.acquire().await;
        let guard = guard.unwrap_or_else(|error| panic!("beyond its wait: {error}"));
        let token = u64::from(guard.fencing_token());
        resource.tokens.lock().expect("no panic here").push(token);
        let (witness, token) = (&resource.witness, token.to_string());
        witness.enter(&token, valid_until(&guard)).expect("noted");
        // About one hold in five lasts for several extensions.
        let ticks = if next.is_multiple_of(5) { 30 } else { next % 4 };
        for _ in 0..ticks {
            sleep(Duration::from_millis(100)).await;
            assert!(guard.is_held(), "{}: {:?}", resource.name, guard.loss());
            witness.extend(&token, valid_until(&guard)).expect("noted");
        }
        witness.leave(&token, valid_until(&guard)).expect("noted");
        let released = guard.release().await;
        assert_eq!(released, Ok(()), "{}", resource.name);
        holds += 1;
    }
    holds
}

/// Restarts one node after the other.
async fn roll(cluster: Arc<Cluster>, nodes: usize) {
    for node in 0..nodes {
        let cluster = Arc::clone(&cluster);
        let restart = tokio::task::spawn_blocking(move || cluster[node].restart_empty());
        restart.await.expect("a node that comes back");
        sleep(APART).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rolling_restart_keeps_locks_held_and_exclusive() {
    let (nodes, count, workers) = pick((2, 12, 6), (5, 50, 20));
    let cluster = Arc::new(Cluster::start(5));
    let clients: Vec<Client> = (0..CLIENTS).map(|_| client(&cluster)).collect();
    // Each client contacts all nodes before the first restart. It then recognizes them as newly started servers, and
    // counts their grants without waiting for the restart delay.
    for (number, client) in clients.iter().enumerate() {
        let name = format!("first-{number}");
        let guard = client.lock(&name).acquire().await;
        let _guard = guard.expect("a new set");
        let probe = cluster.probe();
        assert!(eventually(WAIT, || stored(&probe, &name).len() == 5));
    }
    let dir = tempfile::tempdir().expect("a directory");
    let resources = (0..count).map(|number| Resource::new(dir.path(), number));
    let resources = Arc::new(resources.collect::<Vec<_>>());
    let done = Arc::new(AtomicBool::new(false));
    let begin = Instant::now();
    let workers: Vec<_> = (0..workers)
        .map(|worker| {
            let client = clients[worker % CLIENTS].clone();
            let (resources, done) = (Arc::clone(&resources), Arc::clone(&done));
            tokio::spawn(work(worker, client, resources, done))
        })
        .collect();
    roll(Arc::clone(&cluster), nodes).await;
    done.store(true, Ordering::SeqCst);
    let mut holds = 0;
    for worker in workers {
        holds += worker.await.expect("no holder lost, no acquire failed");
    }
    let mut claims = 0;
    for resource in resources.iter() {
        let summary = check(&resource.notes).unwrap_or_else(|two| panic!("{two}"));
        assert_eq!(summary.overstayed, 0, "{}", resource.name);
        claims += summary.claims;
        let tokens = resource.tokens.lock().expect("no panic here");
        let grow = tokens.windows(2).all(|pair| pair[0] < pair[1]);
        assert!(grow, "{}: {tokens:?}", resource.name);
    }
    println!(
        "{nodes} nodes restarted, {holds} holds in {:.1?}",
        begin.elapsed()
    );
    assert_eq!(claims, holds);
}
