//! Runs the soak's workload and checker while Sentinel and a cluster replace primaries and move slots.
//!
//! The full tier has 50 faults of each kind. The standard tier has one partition and one moved slot.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::thread::JoinHandle;
use std::time::Duration;

use quorumlock::Config;
use support::helpers::*;
use support::{
    SentinelService, Server, ServerBuilder, ShardedCluster, boot_nanos, eventually, pick,
};

use super::exclusive::Book;
use super::history::{History, Notes};
use super::linearizability::{Promise, check};
use super::worker::{MAX_TTL, NAME, TTL, hold, look, token};

/// Sentinels and cluster members replace a primary that has been silent for this long.
const DOWN_AFTER: Duration = Duration::from_millis(1000);

/// The failure timeout between injected faults. It is long, so that a busy machine causes no failover.
const PATIENT: Duration = Duration::from_secs(60);

/// The minimum hold time. A second holder is easiest to detect when the lock is nearly always held, and long holds also
/// leave the CPU to the servers.
const MIN_HOLD: Duration = Duration::from_millis(50);

/// Clients that take one lock again and again, each on a thread of its own.
struct Load {
    book: Book,
    stop: Arc<AtomicBool>,
    grants: Arc<AtomicUsize>,
    clients: Vec<JoinHandle<()>>,
}

fn config(url: String) -> Config {
    patient([url], TTL).max_ttl(MAX_TTL).wait(TTL)
}

impl Load {
    fn start(configs: impl IntoIterator<Item = Config>) -> Load {
        let (book, stop) = (Book::new(), Arc::new(AtomicBool::new(false)));
        let grants = Arc::new(AtomicUsize::new(0));
        let client = |config| {
            let (path, stop, grants): (PathBuf, _, _) = (book.path(), stop.clone(), grants.clone());
            std::thread::spawn(move || block_on(contend(config, &path, &stop, &grants)))
        };
        let clients = configs.into_iter().map(client).collect();
        let load = Load {
            book,
            stop,
            grants,
            clients,
        };
        load.await_grants();
        load
    }

    fn of(url: &str) -> Load {
        Load::start([(); 3].map(|()| config(url.to_owned())))
    }

    #[track_caller]
    fn await_grants(&self) {
        let enough = self.grants.load(SeqCst) + 10;
        let granted = eventually(EVENTS_LIMIT, || self.grants.load(SeqCst) >= enough);
        assert!(granted, "locks are no longer granted");
    }

    /// Lets the clients run until the new primary may grant locks, and then until it has granted some more.
    fn outlast_the_failover(&self) {
        // Clients need up to two seconds to learn of the new primary. Then follow two seconds of switchover and three
        // of `restart_delay`.
        std::thread::sleep(7_000 * MS);
        self.await_grants();
    }

    fn check(mut self) {
        self.stop.store(true, SeqCst);
        for client in self.clients.drain(..) {
            client.join().expect("no panic");
        }
        let history = History::read(&self.book.path()).expect("a history");
        eprintln!(
            "{} grants, which ended {:?}",
            self.grants.load(SeqCst),
            history.ends
        );
        if let Err(violation) = check(&history.ops, Promise::Lock) {
            panic!("{violation}");
        }
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.stop.store(true, SeqCst);
    }
}

async fn contend(config: Config, path: &Path, stop: &AtomicBool, grants: &AtomicUsize) {
    let (lock, notes) = (open(config).lock(NAME), Notes::open(path).expect("a file"));
    let mut dice = Dice::new();
    while !stop.load(SeqCst) {
        let asked = boot_nanos();
        match lock.acquire().await {
            Ok(guard) => {
                notes.grant(token(&guard), asked, boot_nanos());
                grants.fetch_add(1, SeqCst);
                look(&guard, &notes);
                tokio::time::sleep(MIN_HOLD).await;
                hold(guard, &notes, &mut dice).await;
            }
            Err(_) => tokio::time::sleep(MIN_HOLD).await,
        }
    }
}

/// Divides `faults` among up to `set_ups` deployments that run concurrently, because a failover consists mostly of
/// waiting. Each call of `set_up` gets the number of faults that it must inject.
fn side_by_side(faults: usize, set_ups: usize, set_up: impl Fn(usize) + Sync) {
    let set_ups = set_ups.min(faults);
    std::thread::scope(|scope| {
        for index in 0..set_ups {
            let (share, set_up) = ((faults + index) / set_ups, &set_up);
            scope.spawn(move || set_up(share));
        }
    });
}

/// How many faults each test injects.
fn faults() -> usize {
    pick(1, 50)
}

/// The old primary is cut off together with one client and one sentinel. The history must stay linearizable.
#[test]
fn sentinel_is_linearizable_with_a_partitioned_primary() {
    side_by_side(faults(), 3, |share| {
        (0..share).for_each(|_| partition_a_service())
    });
}

fn partition_a_service() {
    let service = SentinelService::start(&Server::builder(), PATIENT);
    let (announced, primary) = (service.announced_port(0), service.servers[0].port());
    let sentinel = service.sentinels[0].port();
    // The isolated client reaches the other two sentinels and the replica through its own proxies, which go silent when
    // the partition begins.
    let others = [
        &service.sentinels[1],
        &service.sentinels[2],
        &service.servers[1],
    ];
    let proxies = support::Proxy::in_front_of_all(others.map(Server::port));
    let mut routes = vec![(announced, primary), (sentinel, sentinel)];
    routes.extend(
        others
            .iter()
            .zip(&proxies)
            .map(|(server, proxy)| (server.port(), proxy.port())),
    );
    let cut_off = config(service.url()).connect_with(async move |_, port| {
        let route = routes.iter().find(|route| route.0 == port);
        let (_, port) = route.ok_or(io::ErrorKind::NotFound)?;
        tokio::net::TcpStream::connect(("127.0.0.1", *port)).await
    });
    let load = Load::start([cut_off, config(service.url()), config(service.url())]);
    service.partition(DOWN_AFTER);
    proxies.iter().for_each(support::Proxy::blackhole);
    service.await_primary(1);
    // Wait until the lock changes owner on the new primary. The count of grants is not enough, because it would also
    // grow if the isolated client got all of them.
    let owner = || {
        std::thread::sleep(MIN_HOLD);
        let reply = service.servers[1]
            .patient_probe()
            .try_command(&["GET", &key(NAME)]);
        reply.ok().and_then(|reply| reply.text())
    };
    let before = owner();
    assert!(eventually(EVENTS_LIMIT, || owner()
        .is_some_and(|now| Some(now) != before)));
    load.await_grants();
    assert_eq!(service.named_by(0), 0, "the first sentinel was not cut off");
    load.check();
}

/// Runs planned failovers under load. Every second failover returns to the former primary, which has kept its `run_id`.
#[support::tier(full, "waits for failovers")]
#[test]
fn sentinel_is_linearizable_under_planned_failovers() {
    side_by_side(faults(), 4, |share| {
        let service = SentinelService::start(&Server::builder(), PATIENT);
        service.refresh_often();
        let load = Load::of(&service.url());
        for _ in 0..share {
            service.fail_over();
            load.outlast_the_failover();
        }
        load.check();
    });
}

#[support::tier(full, "waits for failovers")]
#[test]
fn sentinel_is_linearizable_under_primary_crashes() {
    side_by_side(faults(), 3, |share| {
        for _ in 0..share {
            let service = SentinelService::start(&Server::builder(), PATIENT);
            let load = Load::of(&service.url());
            service.crash_primary(DOWN_AFTER);
            load.await_grants();
            load.check();
        }
    });
}

/// Runs `fault` under load on each of the three slots in turn.
fn on_clusters(
    server: &ServerBuilder,
    node_timeout: Duration,
    fault: impl Fn(&ShardedCluster, u16) + Sync,
) {
    side_by_side(faults(), 2, |share| {
        let cluster = ShardedCluster::start(server, true, node_timeout);
        let load = Load::of(&cluster.url());
        for slot in ShardedCluster::SLOTS.into_iter().cycle().take(share) {
            fault(&cluster, slot);
            load.await_grants();
        }
        load.check();
    });
}

/// Each slot fails over and straight back. The second failover follows as soon as the cluster allows, well within
/// `restart_delay`.
#[support::tier(full, "waits for failovers")]
#[test]
fn cluster_is_linearizable_under_failover_and_failback() {
    // The cluster's primaries vote for a failover of the same shard only once in two node timeouts, so that timeout is
    // short here.
    on_clusters(&Server::builder(), 2 * DOWN_AFTER, |cluster, slot| {
        cluster.fail_over(slot);
        cluster.fail_over(slot);
    });
}

#[support::tier(full, "waits for failovers")]
#[test]
fn cluster_is_linearizable_under_primary_crashes() {
    on_clusters(&Server::builder().aof(true), PATIENT, |cluster, slot| {
        cluster.await_healthy();
        let old = cluster.owner(slot).expect("a primary");
        cluster.servers[old].kill();
        cluster.set_node_timeout(DOWN_AFTER);
        cluster.await_new_owner(slot, old);
        cluster.set_node_timeout(PATIENT);
        cluster.servers[old].restart_with_data();
    });
}

/// Migrates a slot under load. The clients use that slot as their only node, so no other node can mask a fault. The
/// full tier also runs with all three slots as nodes.
#[test]
fn cluster_is_linearizable_during_slot_migration() {
    let slot = ShardedCluster::SLOTS[0];
    for query in [format!("?slots={slot}"), String::new()]
        .iter()
        .take(pick(1, 2))
    {
        side_by_side(faults().div_ceil(2), 2, |share| {
            let cluster = ShardedCluster::start(&Server::builder(), false, PATIENT);
            let load = Load::of(&format!("{}{query}", cluster.url()));
            for target in (1..=share).map(|round| round % 3) {
                cluster.begin_migration(slot, target);
                cluster.finish_migration(slot, target, 50 * MS);
                load.await_grants();
            }
            load.check();
        });
    }
}
