//! A rolling restart under load: the nodes restart empty, one `restart_delay` apart, while workers acquire, hold and
//! release locks.
//!
//! By default two nodes restart, with 12 resources and 6 workers. In the full tier five do, with 50 resources and 20
//! workers.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use quorumlock::{Client, Config, Guard, Loss, ReleaseError};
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

/// The end of the guard's validity on the boot clock, or `None` if the lock is lost.
fn valid_until(guard: &Guard) -> Option<u64> {
    let (now, left) = (boot_nanos(), guard.remaining());
    (!left.is_zero()).then(|| now + u64::try_from(left.as_nanos()).expect("a short time"))
}

/// An extension is due 1.25 s before the deadline. A pause of this length can cost the lock beside a restart, and
/// shorter ones have cost none.
const FATAL_PAUSE: Duration = Duration::from_millis(700);

/// Measures the pauses of this process, which a busy machine causes. It does not rely on the library's own measurement.
struct Pauses {
    /// When the measuring thread last ran, and when it last woke from a [`FATAL_PAUSE`].
    times: Mutex<(Instant, Option<Instant>)>,
}

impl Pauses {
    /// Measures until the returned value is dropped.
    fn measure() -> Arc<Pauses> {
        let times = Mutex::new((Instant::now(), None));
        let pauses = Arc::new(Pauses { times });
        let weak = Arc::downgrade(&pauses);
        std::thread::spawn(move || {
            while let Some(pauses) = weak.upgrade() {
                pauses.latest();
                std::thread::sleep(Duration::from_millis(20));
            }
        });
        pauses
    }

    /// When the latest fatal pause ended. A worker may wake before the measuring thread, so this measures too.
    fn latest(&self) -> Option<Instant> {
        let (seen, latest) = &mut *self.times.lock().expect("no panic here");
        let now = Instant::now();
        if now - std::mem::replace(seen, now) >= FATAL_PAUSE {
            *latest = Some(now);
        }
        *latest
    }

    /// Whether `loss` is an expiry, and a fatal pause has ended within the last lease.
    fn excuse(&self, loss: Loss) -> bool {
        loss == Loss::Expired && self.latest().is_some_and(|ended| ended.elapsed() < TTL)
    }
}

/// Each worker continues after the restarts until it has held at least this many locks.
const MIN_HOLDS: usize = 4;

/// Repeatedly acquires, holds and releases a lock. Returns the number of holds, and how many of them a pause has ended.
async fn work(
    worker: usize,
    client: Client,
    resources: Arc<Vec<Resource>>,
    done: Arc<AtomicBool>,
    pauses: Arc<Pauses>,
) -> (usize, usize) {
    let (mut holds, mut excused) = (0, 0);
    // Each worker visits the resources in a different order.
    let mut next = worker * 7;
    while !done.load(Ordering::SeqCst) || holds < MIN_HOLDS {
        next += 3 + worker % 5;
        let resource = &resources[next % resources.len()];
        let lock = client.lock(&resource.name);
        let guard = lock.acquire().await;
        let guard = guard.unwrap_or_else(|error| panic!("beyond its wait: {error}"));
        let Some(until) = valid_until(&guard) else {
            let loss = guard.loss().expect("it is lost");
            assert!(pauses.excuse(loss), "{}: {loss}", resource.name);
            continue;
        };
        let token = u64::from(guard.fencing_token());
        resource.tokens.lock().expect("no panic here").push(token);
        let (witness, token) = (&resource.witness, token.to_string());
        witness.enter(&token, until).expect("noted");
        // About one hold in five lasts for several extensions.
        let ticks = if next.is_multiple_of(5) { 30 } else { next % 4 };
        for _ in 0..ticks {
            sleep(Duration::from_millis(100)).await;
            let Some(until) = valid_until(&guard) else {
                break;
            };
            witness.extend(&token, until).expect("noted");
        }
        // A lost hold does not leave, and so ends at the validity that was noted last.
        if let Some(until) = valid_until(&guard) {
            witness.leave(&token, until).expect("noted");
        }
        let held = guard.held();
        match guard.release().await {
            Ok(()) => {}
            Err(ReleaseError::Lost(loss)) if pauses.excuse(loss) => excused += 1,
            Err(error) => panic!("{}: {error}: {:?}", resource.name, held.loss_cause().await),
        }
        holds += 1;
    }
    (holds, excused)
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
    let (begin, pauses) = (Instant::now(), Pauses::measure());
    let workers: Vec<_> = (0..workers)
        .map(|worker| {
            let client = clients[worker % CLIENTS].clone();
            let (resources, done) = (Arc::clone(&resources), Arc::clone(&done));
            tokio::spawn(work(worker, client, resources, done, Arc::clone(&pauses)))
        })
        .collect();
    roll(Arc::clone(&cluster), nodes).await;
    done.store(true, Ordering::SeqCst);
    let (mut holds, mut excused) = (0, 0);
    for worker in workers {
        let counts = worker.await.expect("no holder lost, no acquire failed");
        (holds, excused) = (holds + counts.0, excused + counts.1);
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
        "{nodes} nodes restarted, {holds} holds in {:.1?}, {excused} lost in a pause",
        begin.elapsed()
    );
    assert_eq!(claims, holds);
}
