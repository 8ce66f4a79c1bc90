//! Hundreds of clients on servers of finite capacity, where a handshake costs time even if it was abandoned.
//!
//! All clients react to a fault at the same moment, and their reaction can keep the servers down when the fault is long
//! over. So the invariant here is: after a fault, the load returns to what it was.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use quorumlock::testing::world::{ProcessId, Reset, Restart, Server, World};
use quorumlock::{Client, FaultKind};

use crate::common::{acquire, connected, ms, restart_delay, run};

const NODES: usize = 3;
/// The CPU time of a TLS handshake and of a command that arrives alone, on a server that is sized for 1,000 clients.
/// Servers are scaled to their fleet, which then needs about a quarter of their time.
const HANDSHAKE: Duration = Duration::from_micros(1_500);
const COMMAND: Duration = Duration::from_micros(90);
/// How long after a fault calls may still fail.
const RECOVERY: Duration = ms(10_000);
/// The time over which load is averaged. It covers two probes of each client.
const WINDOW: Duration = ms(30_000);

/// What the callers have seen.
#[derive(Debug, Default)]
struct Outcomes {
    held: u32,
    lost: u32,
    granted: u32,
    failed: u32,
    /// When the latest failed call returned, and its error.
    last_failure: Option<(Duration, String)>,
}

/// The load of the busiest server.
#[derive(Clone, Copy, Debug)]
struct Load {
    /// The share of its time.
    cpu: f64,
    /// New connections per client and minute.
    dials: f64,
}

/// Clients with default settings. Each holds a lock, and tries another about every 10 s.
struct Fleet {
    world: World,
    clients: u32,
    outcomes: Rc<RefCell<Outcomes>>,
}

impl Fleet {
    /// Starts the clients at random times within `ramp`.
    fn start(ramp: Duration) -> Self {
        let fleet = Fleet {
            world: World::new(1, NODES, false),
            clients: support::pick(200, 2_000),
            outcomes: Rc::default(),
        };
        for server in servers(&fleet.world) {
            server.latency(ms(1), ms(1));
            server.replicated(true);
            server.slow(COMMAND * 1_000 / fleet.clients);
            server.slow_handshakes(HANDSHAKE * 1_000 / fleet.clients);
        }
        for _ in 0..fleet.clients {
            let (id, client) = fleet.world.client(fleet.world.cluster().config()).unwrap();
            let delay = fleet.world.span(Duration::ZERO, ramp);
            fleet.spawn_holder(id, &client, delay);
            fleet.spawn_caller(id, &client, delay);
        }
        fleet
    }

    fn spawn_holder(&self, id: ProcessId, client: &Client, delay: Duration) {
        let lock = client.lock(format!("held/{id}")).wait_forever();
        let (start, outcomes) = (self.world.sleep(delay), Rc::clone(&self.outcomes));
        self.world.spawn(id, async move {
            start.await;
            loop {
                let guard = lock.acquire().await.unwrap();
                outcomes.borrow_mut().held += 1;
                guard.lost().await;
                outcomes.borrow_mut().held -= 1;
                outcomes.borrow_mut().lost += 1;
            }
        });
    }

    fn spawn_caller(&self, id: ProcessId, client: &Client, delay: Duration) {
        let (world, client, outcomes) = (
            self.world.clone(),
            client.clone(),
            Rc::clone(&self.outcomes),
        );
        self.world.spawn(id, async move {
            world.sleep(delay).await;
            for call in 0..u64::MAX {
                world.sleep(world.span(ms(1), ms(20_000))).await;
                let result = client.lock(format!("call/{id}/{call}")).try_acquire().await;
                let mut outcomes = outcomes.borrow_mut();
                if let Err(error) = result {
                    outcomes.failed += 1;
                    outcomes.last_failure = Some((world.elapsed(), error.to_string()));
                } else {
                    outcomes.granted += 1;
                }
            }
        });
    }

    /// A fleet that has started gradually, and its load.
    fn healthy() -> (Self, Load) {
        let fleet = Fleet::start(ms(15_000));
        run(&fleet.world, ms(16_000));
        let load = measure(&fleet.world, WINDOW);
        assert!(
            (0.18..0.32).contains(&load.cpu),
            "not about a quarter: {load:?}"
        );
        assert_eq!(fleet.outcomes.borrow().last_failure, None);
        (fleet, load)
    }

    /// Asserts that no lock was lost, and that calls succeed and the load is as `before` once [`RECOVERY`] has passed.
    #[track_caller]
    fn assert_recovers(&self, before: Load) {
        let fault_end = self.world.elapsed();
        run(&self.world, RECOVERY);
        let failed = self.outcomes.borrow().failed;
        self.outcomes.borrow_mut().granted = 0;
        let after = measure(&self.world, WINDOW);
        let outcomes = self.outcomes.borrow();
        let story = format!(
            "{before:.2?}, then a fault until {fault_end:?}, then {after:.2?}: {outcomes:?}"
        );
        println!("{story}");
        // A fault aligns the clients' timers, so a window may hold one more probe of many of them.
        assert!(after.cpu <= before.cpu * 1.33, "{story}");
        assert!(after.dials <= before.dials + 2.0, "{story}");
        assert_eq!((outcomes.held, outcomes.lost), (self.clients, 0), "{story}");
        assert!(
            outcomes.failed == failed && outcomes.granted > self.clients,
            "{story}"
        );
    }
}

impl Drop for Fleet {
    fn drop(&mut self) {
        self.world.end();
    }
}

fn servers(world: &World) -> impl Iterator<Item = Server> {
    (0..world.nodes()).map(|node| world.server(node))
}

/// Runs the world for `span`.
fn measure(world: &World, span: Duration) -> Load {
    let before: Vec<_> = servers(world)
        .map(|server| (server.cpu_time(), server.dials()))
        .collect();
    run(world, span);
    let (mut cpu, mut dials) = (Duration::ZERO, 0);
    for (server, (cpu_before, dials_before)) in servers(world).zip(before) {
        cpu = cpu.max(server.cpu_time() - cpu_before);
        dials = dials.max(server.dials() - dials_before);
    }
    Load {
        cpu: cpu.div_duration_f64(span),
        dials: dials as f64 * 60.0 / span.as_secs_f64() / world.processes() as f64,
    }
}

#[support::tier(full, "hundreds of clients")]
#[test]
fn short_stall_costs_no_lock() {
    let (fleet, load) = Fleet::healthy();
    for stalled in [2, NODES] {
        servers(&fleet.world)
            .take(stalled)
            .for_each(|server| server.hang());
        run(&fleet.world, ms(3_000));
        servers(&fleet.world).for_each(|server| server.resume());
        fleet.assert_recovers(load);
    }
}

/// The fleet needs almost half of the servers' time, so a second handshake of each client would keep them overloaded.
#[support::tier(standard, "hundreds of clients")]
#[test]
fn small_servers_recover_from_a_stall() {
    let fleet = Fleet::start(ms(15_000));
    run(&fleet.world, ms(20_000));
    for server in servers(&fleet.world) {
        server.slow(COMMAND * 1_700 / fleet.clients);
        server.slow_handshakes(HANDSHAKE * 1_700 / fleet.clients);
    }
    servers(&fleet.world)
        .take(2)
        .for_each(|server| server.hang());
    run(&fleet.world, ms(3_000));
    servers(&fleet.world).for_each(|server| server.resume());
    run(&fleet.world, ms(15_000));
    fleet.outcomes.borrow_mut().last_failure = None;
    run(&fleet.world, ms(5_000));
    let outcomes = fleet.outcomes.borrow();
    assert!(
        outcomes.lost == 0 && outcomes.last_failure.is_none(),
        "{outcomes:?}"
    );
}

/// All leases run out, and the servers resume to every handshake that was begun in the meantime.
#[support::tier(full, "hundreds of clients")]
#[test]
fn load_returns_after_long_stall() {
    let (fleet, load) = Fleet::healthy();
    servers(&fleet.world).for_each(|server| server.hang());
    run(&fleet.world, ms(30_000));
    servers(&fleet.world).for_each(|server| server.resume());
    // That backlog alone takes the servers several seconds.
    run(&fleet.world, RECOVERY);
    fleet.outcomes.borrow_mut().lost -= fleet.clients;
    fleet.assert_recovers(load);
}

#[support::tier(full, "hundreds of clients")]
#[test]
fn rolling_restart_costs_no_lock() {
    let (fleet, load) = Fleet::healthy();
    for server in servers(&fleet.world) {
        server.kill();
        run(&fleet.world, ms(2_000));
        server.restart(Restart::Empty);
        fleet.assert_recovers(load);
        run(&fleet.world, restart_delay(ms(60_000)) - WINDOW);
    }
    assert_eq!(fleet.outcomes.borrow().last_failure, None);
}

#[support::tier(standard, "hundreds of clients")]
#[test]
fn simultaneous_start_settles() {
    let (_, load) = Fleet::healthy();
    Fleet::start(Duration::ZERO).assert_recovers(load);
}

/// A lost replica may have been promoted, so every client wants to know where the address leads.
#[support::tier(full, "hundreds of clients")]
#[test]
fn lost_replica_costs_no_lock() {
    let (fleet, load) = Fleet::healthy();
    servers(&fleet.world).for_each(|server| server.replicated(false));
    run(&fleet.world, ms(10_000));
    servers(&fleet.world).for_each(|server| server.replicated(true));
    fleet.assert_recovers(load);
}

#[support::tier(full, "hundreds of clients")]
#[test]
fn reset_of_all_connections_costs_no_lock() {
    let (fleet, load) = Fleet::healthy();
    for client in 0..fleet.world.processes() {
        (0..NODES).for_each(|node| fleet.world.link(client, node).reset(Reset::Before));
    }
    fleet.assert_recovers(load);
}

/// Each attempt costs the node a handshake, and then fails.
#[support::tier(full, "hundreds of clients")]
#[test]
fn load_returns_after_rejections() {
    let (fleet, load) = Fleet::healthy();
    let server = fleet.world.server(0);
    for fault in [FaultKind::Loading, FaultKind::ConnectionLost] {
        server.restart(Restart::WithData);
        server.fail_with(fault);
        println!("{fault}: {:.2?}", measure(&fleet.world, ms(20_000)));
        server.fail_next(fault, 0);
        fleet.assert_recovers(load);
    }
}

#[support::tier(full, "hundreds of clients")]
#[test]
fn moved_name_costs_no_lock() {
    let (fleet, load) = Fleet::healthy();
    fleet.world.server(0).move_name();
    // Each client finds the new server with its next probe.
    run(&fleet.world, ms(20_000));
    fleet.assert_recovers(load);
}

/// The connections per minute that one client opens to a node, in the hour after `begin`.
fn dials_in_an_hour<T>(
    nodes: usize,
    replicated: bool,
    ttl: Duration,
    begin: impl Fn(&World, &(ProcessId, Client)) -> T,
) -> (f64, T) {
    let world = World::new(1, nodes, false);
    for server in servers(&world) {
        server.latency(ms(1), ms(1));
        server.replicated(replicated);
    }
    let config = world.cluster().config().ttl(ttl);
    let client = connected(&world, config);
    let work = begin(&world, &client);
    (measure(&world, ms(3_600_000)).dials, work)
}

/// The number of nodes, whether they have replicas, and the TTL.
const DEPLOYMENTS: [(usize, bool, Duration); 6] = [
    (1, false, ms(60_000)),
    (1, true, ms(10_000)),
    (1, true, ms(60_000)),
    (3, false, ms(10_000)),
    (3, false, ms(60_000)),
    (3, true, ms(60_000)),
];

#[support::tier(standard, "is too slow for the quick tier")]
#[test]
fn holder_dials_five_times_a_minute() {
    for deployment @ (nodes, replicated, ttl) in DEPLOYMENTS {
        let (dials, guard) = dials_in_an_hour(nodes, replicated, ttl, acquire);
        assert!(dials <= 5.0 && guard.is_held(), "{deployment:?}: {dials}");
    }
}

#[support::tier(standard, "is too slow for the quick tier")]
#[test]
fn caller_dials_five_times_a_minute() {
    let call = |world: &World, (id, client): &(ProcessId, Client)| {
        let (inner, lock) = (world.clone(), client.lock("call"));
        world.spawn(*id, async move {
            loop {
                inner.sleep(inner.span(ms(10), ms(6_000))).await;
                lock.try_acquire().await.unwrap().release().await.unwrap();
            }
        })
    };
    for deployment @ (nodes, replicated, ttl) in DEPLOYMENTS {
        let (dials, _) = dials_in_an_hour(nodes, replicated, ttl, call);
        assert!(dials <= 5.0, "{deployment:?}: {dials}");
    }
}

#[test]
fn idle_client_never_dials() {
    for deployment @ (nodes, replicated, ttl) in DEPLOYMENTS {
        let (dials, ()) =
            dials_in_an_hour(nodes, replicated, ttl, |world, _| run(world, ms(60_000)));
        assert_eq!(dials, 0.0, "{deployment:?}");
    }
}
