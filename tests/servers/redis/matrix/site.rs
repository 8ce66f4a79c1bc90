//! Five servers, each behind a proxy, with methods to inject and heal faults.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use quorumlock::{Client, Config, RestartGuard};
use tokio::task::spawn_blocking;

use super::fault::Fault;
use support::{Cluster, ClusterProbe, Probe, Proxy, Reply, Server, ServerClock, eventually};

pub const NODES: usize = 5;

/// The clients' node timeout, which is long enough for a busy machine.
pub const NODE_TIMEOUT: Duration = Duration::from_secs(1);

/// The TTL in cells that wait for an expiry or use the restart guard.
pub const SHORT: Duration = Duration::from_secs(3);

/// The TTL in all other cells. It is so long that a key which disappears must have been deleted.
pub const LONG: Duration = Duration::from_secs(20);

/// The restart delay for a `max_ttl` of `SHORT`: ⌈3 s × 1.01⌉ + 1 s.
pub const RESTART_DELAY: Duration = Duration::from_secs(5);

/// The allowance that every time limit gets for a busy machine.
pub const SLACK: Duration = Duration::from_secs(3);

const OF_AGE: Duration = RESTART_DELAY.saturating_add(Duration::from_millis(200));

pub struct Site {
    cluster: Cluster,
    proxies: Vec<Proxy>,
    clocks: Vec<ServerClock>,
    /// The offset of a healthy clock from real time, in seconds.
    base: i64,
    /// Connections that were opened before any password change, and so stay authenticated.
    admins: Mutex<Vec<Probe>>,
    /// Whether a node has started or lost its data since the clocks were last advanced.
    is_young: bool,
}

impl Site {
    /// Starts the servers and takes a first lock. That lock writes each node's marker key, from which the restart guard
    /// computes the age of the node's data.
    pub async fn start() -> Site {
        let start = || {
            let clocks: Vec<_> = (0..NODES).map(|_| ServerClock::default()).collect();
            let cluster = Cluster::with(NODES, |node, server| clocks[node].of(server.aof(true)));
            (clocks, cluster)
        };
        let (clocks, cluster) = spawn_blocking(start).await.expect("servers");
        let site = Site {
            proxies: Proxy::in_front_of_all(cluster.ports()),
            admins: Mutex::new(cluster.iter().map(Server::probe).collect()),
            cluster,
            clocks,
            base: 0,
            is_young: true,
        };
        let first = Client::with_config(site.config(SHORT, RestartGuard::Off)).expect("settings");
        site.meets_all(&first, "first").await;
        site
    }

    pub fn config(&self, ttl: Duration, guard: RestartGuard) -> Config {
        Config::new(self.proxies.iter().map(Proxy::url))
            .ttl(ttl)
            .max_ttl(ttl)
            .node_timeout(NODE_TIMEOUT)
            .restart_guard(guard)
    }

    /// Makes every node old enough to vote under the restart guard, by advancing the clocks.
    pub async fn come_of_age(&mut self) {
        if std::mem::take(&mut self.is_young) {
            self.base += 2 * OF_AGE.as_secs().cast_signed();
            (0..NODES).for_each(|node| self.step(node, 0));
        }
    }

    /// Takes a lock on all five nodes, so that `client` is connected to each.
    pub async fn meets_all(&self, client: &Client, name: &str) {
        // This lock only prepares a cell, so the wait is generous. A node that an earlier cell has disturbed may get
        // its new marker key only now, and its grants then do not count until the restart delay has passed.
        let lock = client.lock(name).wait(OF_AGE + NODE_TIMEOUT + SLACK);
        let guard = lock.acquire().await.expect("five good nodes");
        let (probe, begin) = (self.probe(), Instant::now());
        // A node that connected late gets the key with the next extension.
        while stored(&probe, name).len() < NODES {
            assert!(begin.elapsed() < SLACK, "{:?}", client.nodes().await);
            guard.extend().await.expect("five good nodes");
        }
        guard.release().await.expect("five good nodes");
    }

    pub fn probe(&self) -> ClusterProbe {
        self.cluster.probe()
    }

    /// Injects `fault` into the first `bad` nodes. If the fault is a restart and `back` is set, waits until the client
    /// has reconnected.
    pub fn inflict(&self, fault: Fault, bad: usize, back: bool) {
        std::thread::scope(|scope| {
            for node in 0..bad {
                scope.spawn(move || self.inflict_on(node, fault, back));
            }
        });
    }

    pub fn inflict_on(&self, node: usize, fault: Fault, back: bool) {
        let (server, proxy) = (&self.cluster[node], &self.proxies[node]);
        match fault {
            Fault::Refused => proxy.refuse(),
            Fault::Stopped => server.pause(),
            Fault::RestartedEmpty => server.restart_empty(),
            Fault::RestartedWithAof => server.restart_with_data(),
            Fault::Blackholed => proxy.blackhole(),
            Fault::Delayed20 | Fault::Delayed200 => {
                proxy.delay(fault.delay().unwrap_or_default() / 2)
            }
            Fault::ResetLost => proxy.reset_before_request(""),
            Fault::ResetRun => proxy.reset_after_request(""),
            Fault::WrongPassword => {
                self.tell(node, &["CONFIG", "SET", "requirepass", "changed"]);
                self.tell(node, &["CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes"]);
            }
            Fault::Replica => self.tell(node, &["REPLICAOF", "127.0.0.1", "1"]),
            Fault::Evicts => {
                self.tell(node, &["CONFIG", "SET", "maxmemory-policy", "volatile-ttl"]);
                self.tell(node, &["CONFIG", "SET", "maxmemory", "100kb"]);
                // Wait until the lock keys are evicted. The restart guard's marker key has no expiry, so this policy
                // keeps it.
                let keys = || server.probe().keys("*}").len();
                assert!(eventually(SLACK, || keys() == 0), "nothing was evicted");
            }
            Fault::Forward | Fault::Back => self.step(node, fault.step().unwrap_or(0)),
        }
        if fault.restarts() && back {
            let back = eventually(SLACK, || is_met(server));
            assert!(back, "no client came back to the restarted node");
        }
    }

    /// Sets the node's clock to this offset from the healthy time, in seconds.
    pub fn step(&self, node: usize, seconds: i64) {
        self.clocks[node].set(self.base + seconds);
    }

    fn tell(&self, node: usize, command: &[&str]) {
        let mut admins = self.admins.lock().expect("no panic in here");
        let reply = admins[node].command(command);
        assert!(!matches!(reply, Reply::Error(_)), "{command:?}: {reply:?}");
    }

    /// Heals `fault` on the first `bad` nodes.
    pub fn heal(&mut self, fault: Fault, bad: usize) {
        for node in 0..bad {
            match fault {
                Fault::Stopped => self.cluster[node].resume(),
                Fault::WrongPassword => self.tell(node, &["CONFIG", "SET", "requirepass", ""]),
                Fault::Replica => self.tell(node, &["REPLICAOF", "NO", "ONE"]),
                Fault::Evicts => self.tell(node, &["CONFIG", "SET", "maxmemory", "0"]),
                Fault::Forward | Fault::Back => self.step(node, 0),
                _ => self.proxies[node].heal(),
            }
        }
        if fault.restarts() {
            let probes = self.cluster.iter().map(Server::probe);
            *self.admins.lock().expect("no panic in here") = probes.collect();
            for server in self.cluster.iter() {
                assert!(eventually(SLACK, || is_met(server)), "no client came back");
            }
            self.is_young = true;
        }
    }
}

/// Whether a client has connected since the server started. If so, the restart guard's marker key contains the server's
/// current `run_id`.
fn is_met(server: &Server) -> bool {
    let mut probe = server.probe();
    let marker = probe.get("quorumlock:since").unwrap_or_default();
    let run_id = probe.info("server").remove("run_id").expect("a run_id");
    String::from_utf8_lossy(&marker).contains(&run_id)
}

/// The indices of the nodes that have a key for the lock `name`.
pub fn stored(probe: &ClusterProbe, name: &str) -> Vec<usize> {
    let owners = probe.owners(format!("quorumlock:{{{name}}}"));
    (0..owners.len())
        .filter(|&node| owners[node].is_some())
        .collect()
}
