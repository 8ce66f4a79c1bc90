//! Real Redis deployments whose primaries change: a Sentinel service, and a cluster.

use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use crate::ports::ReservedPort;
use crate::{Probe, Proxy, Reply, Server, ServerBuilder, eventually, server_version};

/// How long a deployment may take to reach a state, on the busiest of machines.
const LIMIT: Duration = Duration::from_secs(120);

/// The bounds of the pause between two polls of a deployment.
const MIN_PAUSE: Duration = Duration::from_millis(20);
const MAX_PAUSE: Duration = Duration::from_millis(200);

/// The name under which the sentinels monitor the primary.
const SERVICE: &str = "main";

#[track_caller]
fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let started = Instant::now();
    let reached = eventually(LIMIT, || {
        let holds = condition();
        // Each poll opens a connection to each server, so back off during a long wait.
        if !holds {
            std::thread::sleep((started.elapsed() / 8).clamp(MIN_PAUSE, MAX_PAUSE));
        }
        holds
    });
    assert!(reached, "timed out waiting until {what}");
}

#[track_caller]
fn run(probe: &mut Probe, command: &str) -> Reply {
    let reply = probe.command(&command.split(' ').collect::<Vec<_>>());
    assert_eq!(reply.error(), None, "{command}");
    reply
}

/// Whether `INFO replication` has this line. Sentinel closes all connections of a server that changes its role,
/// so there may be no reply.
fn reports(server: &Server, line: &str) -> bool {
    let info = server.patient_probe().try_command(&["INFO", "replication"]);
    (info.ok().and_then(|info| info.text())).is_some_and(|info| info.contains(line))
}

fn is_primary(server: &Server) -> bool {
    server.pid().is_some() && reports(server, "role:master")
}

fn is_synced_replica(server: &Server) -> bool {
    reports(server, "master_link_status:up")
}

/// Options for a server that starts to sync a new replica without the default delay. It is not flushed, because a
/// flushed primary does not pass for new.
fn data_server(base: &ServerBuilder) -> ServerBuilder {
    let server = base.clone().untouched();
    server.args(["--repl-diskless-sync-delay", "0"])
}

/// Starts a primary and one replica that is in sync with it.
pub fn primary_and_replica() -> [Server; 2] {
    let servers = [(); 2].map(|()| data_server(&Server::builder()).start());
    replicate(&servers[1], servers[0].port());
    servers
}

/// Makes `replica` copy the server on `port`, and returns when it has done so.
pub fn replicate(replica: &Server, port: u16) {
    run(
        &mut replica.patient_probe(),
        &format!("REPLICAOF 127.0.0.1 {port}"),
    );
    wait_until("the replica is in sync", || is_synced_replica(replica));
}

/// Breaks replication from `primary` to `replica`. Sentinels and clients do not notice that at once.
pub fn cut_replication(primary: &Server, replica: &Server) {
    run(
        &mut replica.patient_probe(),
        "CONFIG SET masteruser nobody masterauth wrong",
    );
    run(&mut primary.patient_probe(), "CLIENT KILL TYPE replica");
}

/// A primary, a replica and three sentinels.
///
/// The first server and the first sentinel are known to the others by the port of a proxy, so that they can
/// be cut off.
pub struct SentinelService {
    pub servers: [Server; 2],
    pub sentinels: Vec<Server>,
    before_first_server: Proxy,
    before_first_sentinel: Proxy,
}

impl SentinelService {
    /// Starts the service. Its sentinels fail over when the primary has not answered for `down_after`.
    pub fn start(base: &ServerBuilder, down_after: Duration) -> Self {
        let servers = [(); 2].map(|()| data_server(base).start());
        let before_first_server = Proxy::in_front_of(servers[0].public_port());
        let announced = before_first_server.port();
        run(
            &mut servers[0].patient_probe(),
            &format!("CONFIG SET replica-announce-port {announced}"),
        );
        replicate(&servers[1], announced);

        let ports = [(); 3].map(|()| ReservedPort::any().expect("a port for a sentinel"));
        let before_first_sentinel = Proxy::in_front_of(ports[0].number());
        let known_as = [
            before_first_sentinel.port(),
            ports[1].number(),
            ports[2].number(),
        ];
        let id = |index: usize| index.to_string().repeat(40);
        let sentinel = |index: usize| {
            for server in &servers {
                run(
                    &mut server.patient_probe(),
                    &format!("ACL SETUSER s{index} on >pw ~* &* +@all"),
                );
            }
            let mut config = format!(
                "sentinel myid {}\nsentinel announce-port {}\n\
                 sentinel monitor {SERVICE} 127.0.0.1 {announced} 2\n\
                 sentinel auth-user {SERVICE} s{index}\nsentinel auth-pass {SERVICE} pw\n\
                 sentinel down-after-milliseconds {SERVICE} {}\nsentinel failover-timeout {SERVICE} 3000\n",
                id(index),
                known_as[index],
                down_after.as_millis(),
            );
            // List the other sentinels in the configuration, which saves the up to two seconds that discovering them
            // would take.
            for other in (0..3).filter(|other| *other != index) {
                let (port, id) = (known_as[other], id(other));
                config += &format!("sentinel known-sentinel {SERVICE} 127.0.0.1 {port} {id}\n");
            }
            let sentinel = Server::builder()
                .sentinel(config)
                .port(ports[index].number());
            if base.is_tls() {
                sentinel.tls()
            } else {
                sentinel
            }
            .start()
        };
        let sentinels = (0..3).map(sentinel).collect();
        SentinelService {
            servers,
            sentinels,
            before_first_server,
            before_first_sentinel,
        }
    }

    pub fn url(&self) -> String {
        format!("{}/{SERVICE}", url("sentinel", &self.sentinels))
    }

    /// The port under which the sentinels know a server.
    pub fn announced_port(&self, server: usize) -> u16 {
        [
            self.before_first_server.port(),
            self.servers[1].public_port(),
        ][server]
    }

    /// The server that this sentinel names as the primary.
    pub fn named_by(&self, sentinel: usize) -> usize {
        let question = format!("SENTINEL GET-MASTER-ADDR-BY-NAME {SERVICE}");
        let address = run(&mut self.sentinels[sentinel].patient_probe(), &question);
        let port = address.items().and_then(|parts| parts[1].text());
        usize::from(port != Some(self.announced_port(0).to_string()))
    }

    /// Waits until the last two sentinels, which are a majority, report `server` as the primary.
    pub fn await_primary(&self, server: usize) {
        wait_until("the sentinels name the new primary", || {
            (1..3).all(|sentinel| self.named_by(sentinel) == server)
        });
    }

    /// The shortest time for which any sentinel has reported its current primary.
    pub fn tenure(&self) -> Duration {
        let tenure = |sentinel: &Server| {
            let record = run(
                &mut sentinel.patient_probe(),
                &format!("SENTINEL MASTER {SERVICE}"),
            );
            let fields = record.items().unwrap_or_default().iter();
            let mut fields = fields.filter_map(Reply::text);
            fields.find(|field| field == "role-reported-time")?;
            fields.next()?.parse().ok().map(Duration::from_millis)
        };
        (self.sentinels.iter().map(tenure).min().flatten()).expect("a time")
    }

    /// Lets the sentinels read `INFO` twice a second, and not every ten seconds. They still take eight seconds
    /// to demote a replaced primary.
    pub fn refresh_often(&self) {
        for sentinel in &self.sentinels {
            run(
                &mut sentinel.patient_probe(),
                "SENTINEL DEBUG INFO-PERIOD 500",
            );
        }
    }

    /// Sets the sentinels' `down-after-milliseconds`. A short value from the start would cause spurious failovers on a
    /// busy machine.
    fn set_down_after(&self, down_after: Duration) {
        let millis = down_after.as_millis();
        for sentinel in &self.sentinels {
            run(
                &mut sentinel.patient_probe(),
                &format!("SENTINEL SET {SERVICE} down-after-milliseconds {millis}"),
            );
        }
    }

    /// Waits until every sentinel could promote the replica, and returns the index of the primary.
    pub fn await_healthy(&self) -> usize {
        let knows_replica = |sentinel: &Server| {
            let replicas = run(
                &mut sentinel.patient_probe(),
                &format!("SENTINEL REPLICAS {SERVICE}"),
            );
            replicas.items().unwrap_or_default().iter().any(|replica| {
                let fields = replica.items().unwrap_or_default().iter();
                let fields: Vec<_> = fields.filter_map(Reply::text).collect();
                let has = |name, value| fields.chunks(2).any(|pair| pair == [name, value]);
                has("flags", "slave") && has("master-link-status", "ok")
            })
        };
        wait_until("the service is healthy", || {
            let primary = self.named_by(0);
            (1..3).all(|sentinel| self.named_by(sentinel) == primary)
                && is_synced_replica(&self.servers[1 - primary])
                && self.sentinels.iter().all(knows_replica)
        });
        self.named_by(0)
    }

    /// Waits until the replica has all writes so far. Its link being up does not show that: after a diskless sync the
    /// primary holds writes back until the replica's first acknowledgement, which can take a second.
    pub fn await_replication(&self) {
        let primary = self.await_healthy();
        let offset = |server: usize| -> u64 {
            let info = self.servers[server].patient_probe().info("replication");
            info["master_repl_offset"].parse().expect("an offset")
        };
        let written = offset(primary);
        wait_until("the replica has caught up", || {
            offset(1 - primary) >= written
        });
    }

    /// Fails over with `SENTINEL FAILOVER`. Returns while the old primary still accepts writes.
    pub fn fail_over(&self) {
        self.fail_over_from(self.await_healthy());
    }

    /// Like `fail_over`, but does not wait for the replica to be in sync with the primary `old`.
    pub fn fail_over_from(&self, old: usize) {
        // Repeat the command, so that a failover that has timed out starts again. Sentinel refuses the command while a
        // failover is in progress, so repeating it is harmless.
        wait_until("a sentinel has promoted the replica", || {
            let promoted = is_primary(&self.servers[1 - old]) || self.named_by(1) != old;
            if !promoted {
                (self.sentinels[1].patient_probe()).command(&["SENTINEL", "FAILOVER", SERVICE]);
            }
            promoted
        });
        self.await_primary(1 - old);
    }

    /// Kills the primary, and returns when the sentinels have replaced it, `down_after` later at the earliest.
    pub fn crash_primary(&self, down_after: Duration) {
        let old = self.await_healthy();
        self.servers[old].kill();
        self.set_down_after(down_after);
        self.await_primary(1 - old);
    }

    /// Waits until `new` has replaced a primary that is down. Only one sentinel notices the failure, so that no split
    /// vote prolongs the outage.
    pub fn await_failover_by_one_sentinel(&self, new: usize) {
        run(
            &mut self.sentinels[1].patient_probe(),
            &format!("SENTINEL SET {SERVICE} quorum 1 down-after-milliseconds 2000"),
        );
        self.await_primary(new);
        self.set_down_after(LIMIT);
    }

    /// Cuts the first server and the first sentinel off from the others. Clients can still reach both, and the first
    /// sentinel keeps reporting the first server as the primary. The other sentinels declare that server down after
    /// `down_after`.
    pub fn partition(&self, down_after: Duration) {
        assert_eq!(
            self.await_healthy(),
            0,
            "only the first server can be cut off"
        );
        // The first sentinel can still reach the other sentinels. Give it an unreachable quorum, so that it never
        // starts a failover and wins their votes.
        run(
            &mut self.sentinels[0].patient_probe(),
            &format!("SENTINEL SET {SERVICE} quorum 9"),
        );
        // Cut the first sentinel off from the replica by revoking its permissions. If its account were deleted instead,
        // it would fall back to the default user.
        run(&mut self.servers[1].patient_probe(), "ACL SETUSER s0 -@all");
        run(&mut self.servers[1].patient_probe(), "CLIENT KILL USER s0");
        for proxy in [&self.before_first_server, &self.before_first_sentinel] {
            proxy.refuse();
            proxy.reset();
        }
        self.set_down_after(down_after);
    }
}

fn url(kind: &str, witnesses: &[Server]) -> String {
    let scheme = if witnesses[0].is_tls() {
        "rediss"
    } else {
        "redis"
    };
    let host = |server: &Server| format!("127.0.0.1:{}", server.public_port());
    let hosts: Vec<_> = witnesses.iter().map(host).collect();
    format!("{scheme}+{kind}://{}", hosts.join(","))
}

/// Starts a cluster member, and returns it with the port of its cluster bus.
fn start_member(member: ServerBuilder) -> (Server, ReservedPort) {
    /// Before Redis 7, the bus port is always the public port plus this number.
    const BUS_OFFSET: u16 = 10_000;
    /// Linux hands out free ports from this one upwards.
    const FIRST_EPHEMERAL: u16 = 32_768;

    let reserve = || ReservedPort::any().expect("a port for the cluster bus");
    if server_version().0 >= 7 {
        let bus = reserve();
        let member = member.args(["--cluster-port", &bus.number().to_string()]);
        return (member.start(), bus);
    }
    // No other test is handed a port below the ephemeral range, so reserving the bus port reserves the public one too.
    let pair = |bus: ReservedPort| {
        let port = bus.number().checked_sub(BUS_OFFSET)?;
        (port < FIRST_EPHEMERAL && ReservedPort::exactly(port).is_ok()).then_some((port, bus))
    };
    let found = std::iter::repeat_with(reserve).take(100).find_map(pair);
    let (port, bus) = found.expect("two free ports that are 10,000 apart");
    (member.port(port).start(), bus)
}

/// A Redis Cluster of one shard, or of three shards with equal slot ranges. Server `i` starts as the primary of shard
/// `i`.
pub struct ShardedCluster {
    pub servers: Vec<Server>,
    shards: usize,
    _bus_ports: Vec<ReservedPort>,
}

impl ShardedCluster {
    /// The slots that a client uses by default.
    pub const SLOTS: [u16; 3] = [2730, 8192, 13_653];

    /// Three shards. With `replicas`, server `i + 3` is the replica of server `i`.
    pub fn start(base: &ServerBuilder, replicas: bool, node_timeout: Duration) -> Self {
        let ranges = [0..=5460, 5461..=10_922, 10_923..=16_383];
        Self::with_ranges(base, &ranges, if replicas { 6 } else { 3 }, node_timeout)
    }

    /// A primary with all slots, and two replicas.
    pub fn one_shard(base: &ServerBuilder, node_timeout: Duration) -> Self {
        Self::with_ranges(base, &[RangeInclusive::new(0, 16_383)], 3, node_timeout)
    }

    fn with_ranges(
        base: &ServerBuilder,
        ranges: &[RangeInclusive<u16>],
        count: usize,
        node_timeout: Duration,
    ) -> Self {
        let shards = ranges.len();
        // `cluster-allow-replica-migration` must stay on. In a new Valkey cluster a crashed primary may take its successor
        // for a member of another shard, and would then come back as an empty primary instead of a replica.
        let options = format!(
            "--cluster-enabled yes --cluster-node-timeout {} \
             --cluster-replica-validity-factor 0",
            node_timeout.as_millis()
        );
        let start = |_| start_member(data_server(base).args(options.split(' ')));
        let (servers, bus_ports): (Vec<_>, Vec<_>) = (0..count).map(start).unzip();
        for (index, range) in ranges.iter().enumerate() {
            let mut probe = servers[index].patient_probe();
            run(
                &mut probe,
                &format!("CLUSTER SET-CONFIG-EPOCH {}", index + 1),
            );
            // Redis 6.2 has no ADDSLOTSRANGE.
            let slots: Vec<_> = range.clone().map(|slot| slot.to_string()).collect();
            run(&mut probe, &format!("CLUSTER ADDSLOTS {}", slots.join(" ")));
        }
        for (index, server) in servers.iter().enumerate() {
            for (other, bus) in servers.iter().zip(&bus_ports).take(index) {
                let meet = format!(
                    "CLUSTER MEET 127.0.0.1 {} {}",
                    other.public_port(),
                    bus.number()
                );
                run(&mut server.patient_probe(), &meet);
            }
        }
        for (replica, primary) in servers[shards..]
            .iter()
            .zip(servers[..shards].iter().cycle())
        {
            wait_until("a replica knows its primary", || {
                let reply =
                    replica
                        .patient_probe()
                        .command(&["CLUSTER", "REPLICATE", &id(primary)]);
                reply.error().is_none()
            });
        }
        let cluster = ShardedCluster {
            servers,
            shards,
            _bus_ports: bus_ports,
        };
        cluster.await_healthy();
        if server_version().0 < 7 {
            // Older servers do not count the subcommands of CLUSTER, so a client cannot tell that the cluster is new,
            // and waits for the restart delay. This outlasts that of the contract suite, whose `max_ttl` is up to 5 s.
            std::thread::sleep(Duration::from_secs(8));
        }
        cluster
    }

    /// The cluster's URL. It lists the first three servers, which the client asks who the primary of each slot is.
    pub fn url(&self) -> String {
        url("cluster", &self.servers[..3])
    }

    pub fn shards(&self) -> usize {
        self.shards
    }

    /// The next server of the same shard.
    pub fn replica_of(&self, server: usize) -> usize {
        (server + self.shards) % self.servers.len()
    }

    /// Restarts a member with a wrong IP address in its own line of `nodes.conf`, as after the member has moved to a
    /// new address. The other members still have its correct address.
    pub fn restart_with_stale_own_address(&self, server: usize) {
        let member = &self.servers[server];
        member.stop();
        let file = member.directory().join("nodes.conf");
        let members = std::fs::read_to_string(&file).expect("the member's configuration");
        let port = format!(":{}@", member.port());
        let stale = members.replace(&format!("127.0.0.1{port}"), &format!("127.0.0.2{port}"));
        assert_ne!(stale, members);
        std::fs::write(&file, stale).expect("the member's configuration");
        member.restart();
        self.await_healthy();
    }

    /// Whether every running server says that the cluster is up.
    pub fn is_up(&self) -> bool {
        self.running().all(|server| {
            let info = run(&mut server.patient_probe(), "CLUSTER INFO").text();
            info.is_some_and(|info| info.contains("cluster_state:ok"))
        })
    }

    fn running(&self) -> impl Iterator<Item = &Server> {
        self.servers.iter().filter(|server| server.pid().is_some())
    }

    /// Waits until the cluster is up, and all servers know every replica, which is in sync.
    pub fn await_healthy(&self) {
        let knows_all = |server: &Server| {
            let nodes = run(&mut server.patient_probe(), "CLUSTER NODES")
                .text()
                .unwrap_or_default();
            nodes.matches("slave").count() == self.servers.len() - self.shards
                && !nodes.contains("fail")
        };
        wait_until("the cluster is healthy", || {
            let ready =
                |server| knows_all(server) && (is_primary(server) || is_synced_replica(server));
            self.is_up() && self.servers.iter().all(ready)
        });
    }

    /// Sets `cluster-node-timeout` on all running members.
    pub fn set_node_timeout(&self, timeout: Duration) {
        for server in self.running() {
            run(
                &mut server.patient_probe(),
                &format!("CONFIG SET cluster-node-timeout {}", timeout.as_millis()),
            );
        }
    }

    /// The running primary that claims `slot`, if there is one.
    pub fn owner(&self, slot: u16) -> Option<usize> {
        let covers = |range: &str| {
            let (first, last) = range.split_once('-').unwrap_or((range, range));
            matches!((first.parse(), last.parse()), (Ok(first), Ok(last)) if (first..=last).contains(&slot))
        };
        self.servers.iter().position(|server| {
            is_primary(server) && {
                let nodes = run(&mut server.patient_probe(), "CLUSTER NODES")
                    .text()
                    .unwrap_or_default();
                let own = nodes.lines().find(|line| line.contains("myself"));
                own.is_some_and(|line| line.split(' ').skip(8).any(covers))
            }
        })
    }

    /// Waits until another server than `old` owns `slot` and the cluster is up.
    pub fn await_new_owner(&self, slot: u16, old: usize) {
        wait_until("the slot has a new primary", || {
            self.owner(slot).is_some_and(|owner| owner != old) && self.is_up()
        });
    }

    /// Fails the shard that owns `slot` over to its replica, with `CLUSTER FAILOVER`.
    pub fn fail_over(&self, slot: u16) {
        self.await_healthy();
        let old = self.owner(slot).expect("a primary");
        let replica = &self.servers[self.replica_of(old)];
        // Repeat the command, because a replica gives up after five seconds, for example if the primaries have just
        // voted in another failover of this shard.
        wait_until("the replica has taken over", || {
            replica.patient_probe().command(&["CLUSTER", "FAILOVER"]);
            eventually(Duration::from_secs(2), || {
                std::thread::sleep(MIN_PAUSE);
                is_primary(replica)
            })
        });
        // On a busy machine the cluster may already have failed back by itself, so accept either server as the only
        // primary.
        wait_until("the old primary has stepped down", || {
            !(is_primary(&self.servers[old]) && is_primary(replica)) && self.is_up()
        });
    }

    /// Marks `slot` as migrating to the primary `target`, and moves nothing yet.
    pub fn begin_migration(&self, slot: u16, target: usize) {
        let source = &self.servers[self.owner(slot).expect("a primary")];
        let target = &self.servers[target];
        run(
            &mut target.patient_probe(),
            &format!("CLUSTER SETSLOT {slot} IMPORTING {}", id(source)),
        );
        run(
            &mut source.patient_probe(),
            &format!("CLUSTER SETSLOT {slot} MIGRATING {}", id(target)),
        );
    }

    /// Moves the keys of `slot` one by one, with a pause after each, and then gives `target` the slot.
    pub fn finish_migration(&self, slot: u16, target: usize, pause: Duration) {
        let mut source = self.servers[self.owner(slot).expect("a primary")].patient_probe();
        let target = &self.servers[target];
        let port = target.port().to_string();
        loop {
            let keys = run(&mut source, &format!("CLUSTER GETKEYSINSLOT {slot} 1"));
            let Some(key) = keys.items().and_then(|keys| keys.first()?.text()) else {
                break;
            };
            let moved = source.command(&["MIGRATE", "127.0.0.1", &port, &key, "0", "5000"]);
            assert_eq!(moved.error(), None);
            std::thread::sleep(pause);
        }
        let assign = format!("CLUSTER SETSLOT {slot} NODE {}", id(target));
        run(&mut target.patient_probe(), &assign);
        run(&mut source, &assign);
    }
}

fn id(server: &Server) -> String {
    let id = run(&mut server.patient_probe(), "CLUSTER MYID").text();
    id.expect("the id of a member")
}
