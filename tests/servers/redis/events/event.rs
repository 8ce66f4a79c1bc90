//! The events of the matrix. A cell calls the methods of its event in the order in which they are defined here.

use std::thread::sleep;
use std::time::Duration;

use quorumlock::{Config, RestartGuard};
use support::helpers::{EVENTS_LIMIT, MS, block_on, open, take};
use support::{Proxy, Server, ServerBuilder, cut_replication, eventually, replicate, turn_over};

use super::clients::{JOB, VOTE_DELAY};
use super::setup::{Deployment, command};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Event {
    /// A primary restarts with its append-only file, too quickly for a failover.
    RestartWithAof,
    /// A primary restarts without its data, too quickly for a failover.
    RestartEmpty,
    /// All servers restart with their append-only files, one after another and without waiting for their votes.
    AllInTurn,
    /// All servers stop, and then restart with their append-only files.
    AllAtOnce,
    /// The same two, with `restart_guard = "trust-aof"`.
    AllInTurnTrusted,
    AllAtOnceTrusted,
    /// The same two, without persistence.
    AllInTurnEmpty,
    AllAtOnceEmpty,
    /// A replica that is in sync is promoted. In the `OneAddress` set-up, the waiter stays connected to the old
    /// primary.
    PlannedFailover,
    /// A primary dies, and a replica that is in sync takes over, if there is one.
    Crash,
    /// A primary dies, and a replica that has missed the lock takes over.
    LossyFailover,
    /// `FLUSHALL` on a primary.
    FlushAll,
    /// A node's address starts to lead to a replica that accepts writes (`replica-read-only no`).
    WritableReplica,
    /// `FAILOVER` makes the primary a replica, and the clients' address switches to the new primary only a little
    /// later.
    AddressLags,
    /// The URL has a single address, and the cluster member behind that address is removed from the cluster.
    EndpointMemberRemoved,
    /// One member has restarted under a new IP address, and the primary of another shard dies.
    MemberHasNewAddress,
    /// An operator who may run `INFO` inspects the locks of an application whose user may not.
    OperatorWithInfo,
    /// An operator inspects the locks while the servers refuse writes.
    WritesRefused,
    /// A primary that was promoted earlier frees its replication backlog.
    BacklogExpiry,
    /// The first clients start long after a planned failover, so no client has seen the failover happen.
    OldFailover,
    /// The primaries are full caches, and turn over. They evict the marker of the idle client, which has a prefix of its
    /// own, and keep the holder's key.
    CacheTurnover,
    /// The primaries are full caches that were promoted long ago. They evict every origin, and the marker of the idle
    /// client if it does not read that.
    PromotedTurnover,
    /// The same, but the idle client exits after its first lock, and a new process makes its try.
    PromotedTurnoverExit,
    /// All servers are replaced by empty ones, which get their addresses three seconds after their start, as behind a
    /// readiness probe. A new client reaches them before the running ones.
    LateAddress,
    /// A client that lists only the first server runs before the others connect. Later that server dies.
    StrayList,
}

/// How long a temporary condition lasts, such as an address that still leads to the old primary.
const INTERLUDE: Duration = Duration::from_secs(1);

/// How long a replaced server runs before clients can reach it.
const READINESS_DELAY: Duration = Duration::from_secs(3);

/// The key from which clients with the usual prefix learn since when a server has had its data.
const MARKER: &str = "quorumlock:since";

impl Event {
    pub(super) const ALL: [Event; 25] = [
        Event::RestartWithAof,
        Event::RestartEmpty,
        Event::AllInTurn,
        Event::AllAtOnce,
        Event::AllInTurnTrusted,
        Event::AllAtOnceTrusted,
        Event::AllInTurnEmpty,
        Event::AllAtOnceEmpty,
        Event::PlannedFailover,
        Event::Crash,
        Event::LossyFailover,
        Event::FlushAll,
        Event::WritableReplica,
        Event::AddressLags,
        Event::EndpointMemberRemoved,
        Event::MemberHasNewAddress,
        Event::OperatorWithInfo,
        Event::WritesRefused,
        Event::BacklogExpiry,
        Event::OldFailover,
        Event::CacheTurnover,
        Event::PromotedTurnover,
        Event::PromotedTurnoverExit,
        Event::LateAddress,
        Event::StrayList,
    ];

    fn is_turnover(self) -> bool {
        use Event::{CacheTurnover, PromotedTurnover, PromotedTurnoverExit};
        matches!(
            self,
            CacheTurnover | PromotedTurnover | PromotedTurnoverExit
        )
    }

    /// The options of all data servers.
    pub(super) fn server(self) -> ServerBuilder {
        let options = match self {
            Event::RestartWithAof
            | Event::AllInTurn
            | Event::AllAtOnce
            | Event::AllInTurnTrusted
            | Event::AllAtOnceTrusted => return Server::builder().aof(true),
            _ if self.is_turnover() => return Server::builder().cache(),
            Event::WritableReplica => "--replica-read-only no --repl-diskless-sync-delay 0",
            Event::MemberHasNewAddress => "--cluster-require-full-coverage no",
            Event::OperatorWithInfo => "--user app on >secret ~* &* +@all -@dangerous",
            _ => return Server::builder(),
        };
        Server::builder().args(options.split(' '))
    }

    /// The setting of all clients.
    pub(super) fn guard(self) -> RestartGuard {
        match self {
            Event::AllInTurnTrusted | Event::AllAtOnceTrusted => RestartGuard::TrustAof,
            _ => RestartGuard::Auto,
        }
    }

    /// The user name and password in the application's URLs.
    pub(super) fn login(self) -> &'static str {
        match self {
            Event::OperatorWithInfo => "app:secret@",
            _ => "",
        }
    }

    /// The prefix of the idle client. The busy clients would keep a marker that it shares with them from being evicted.
    pub(super) fn idle_prefix(self) -> &'static str {
        if self.is_turnover() {
            "idle:"
        } else {
            "quorumlock:"
        }
    }

    /// Completes the set-up before any client has used it.
    pub(super) fn arrange(self, deployment: &mut Deployment) {
        match (self, deployment) {
            (Event::EndpointMemberRemoved, Deployment::Cluster(cluster, endpoint)) => {
                let replica = &cluster.servers[cluster.replica_of(0)];
                *endpoint = Some(Proxy::in_front_of(replica.port()));
            }
            (Event::MemberHasNewAddress, Deployment::Cluster(cluster, _)) => {
                cluster.restart_with_stale_own_address(0);
                // The restart guard ignores the grants of the restarted member for a while, so wait until they count
                // again.
                sleep(VOTE_DELAY);
            }
            (Event::LateAddress, deployment) => {
                if let Deployment::Independent(servers) = deployment {
                    let addresses = Proxy::in_front_of_all(servers.iter().map(Server::port));
                    *deployment = Deployment::Proxied(std::mem::take(servers), addresses);
                }
            }
            _ => {}
        }
    }

    /// Runs the steps that precede the event. It is called after the first lock, while no client is running.
    pub(super) fn prepare(self, deployment: &Deployment) {
        match self {
            Event::LossyFailover => cut_replication(deployment.primary(), deployment.replica()),
            Event::BacklogExpiry => {
                deployment.force_failover();
                // A primary keeps its backlog while it has a replica, so cut off all replicas of the promoted server.
                for other in &deployment.servers()[2..] {
                    // The cut would miss a replica that has logged in, but not yet asked for the data.
                    await_state(|| replication(deployment.replica(), "connected_slaves") == "1");
                    cut_replication(deployment.replica(), other);
                }
            }
            Event::OldFailover | Event::PromotedTurnover | Event::PromotedTurnoverExit => {
                deployment.fail_over();
                if self.is_turnover() {
                    deployment.fail_over_other_shards();
                }
                sleep(VOTE_DELAY);
                if let Deployment::Sentinel(service) = deployment {
                    await_state(|| service.tenure() > VOTE_DELAY + 2 * INTERLUDE);
                }
            }
            Event::StrayList => block_on(async {
                // With the default `max_ttl`, the record of this client's list outlasts the cell.
                let config = Config::new([deployment.primary().url()]);
                let stray = open(config.node_timeout(1_000 * MS));
                let guard = take(&stray, "stray").await;
                guard.release().await.expect("a release");
                stray.close().await.expect("nothing left to release");
            }),
            _ => {}
        }
    }

    /// Injects the event while the holder and the waiter run. Another client and the operator start after this returns.
    pub(super) fn strike(self, deployment: &Deployment) {
        let primary = deployment.primary();
        match self {
            Event::RestartWithAof | Event::RestartEmpty => primary.restart(),
            Event::AllInTurn | Event::AllInTurnEmpty => restart_in_turn(deployment, INTERLUDE),
            Event::AllInTurnTrusted => restart_in_turn(deployment, 5 * INTERLUDE),
            Event::AllAtOnce | Event::AllAtOnceTrusted | Event::AllAtOnceEmpty => {
                on_all_at_once(deployment, Server::stop);
                deployment.servers().iter().for_each(Server::restart);
            }
            Event::PlannedFailover => deployment.fail_over(),
            Event::Crash | Event::StrayList => deployment.crash(),
            Event::LossyFailover => deployment.force_failover(),
            Event::FlushAll => command(primary, "FLUSHALL"),
            Event::WritableReplica => match deployment {
                Deployment::Independent(servers) => replicate(primary, servers[1].port()),
                _ => deployment.address().lead_to(deployment.replica().port()),
            },
            Event::AddressLags => {
                command(primary, "FAILOVER");
                await_state(|| replication(deployment.replica(), "role") == "master");
            }
            Event::EndpointMemberRemoved => {
                deployment.address().lead_to(primary.port());
                command(deployment.replica(), "CLUSTER RESET");
            }
            Event::MemberHasNewAddress => deployment.servers()[1].kill(),
            Event::WritesRefused => require_replicas(deployment, 9),
            Event::BacklogExpiry => {
                // Freeing the backlog erases the evidence of a promotion. With a shorter backlog TTL, the client could
                // not rule out a recent promotion, and would be right to pause new locks.
                let seconds = 2 * VOTE_DELAY.as_secs();
                let promoted = deployment.replica();
                assert_eq!(replication(promoted, "repl_backlog_active"), "1");
                command(promoted, &format!("CONFIG SET repl-backlog-ttl {seconds}"));
                await_state(|| replication(promoted, "repl_backlog_active") == "0");
            }
            Event::CacheTurnover | Event::PromotedTurnover | Event::PromotedTurnoverExit => {
                let job = format!("*{{{JOB}}}");
                let evict =
                    |pattern: &str| turn_over(deployment.present_primaries(), pattern, &[&job]);
                // In a cluster, even an idle client reads its marker, to learn which member owns the slot. So the marker
                // stays in use there, and the origin beside it is evicted.
                let is_read = matches!(deployment, Deployment::Cluster(..))
                    && self != Event::PromotedTurnoverExit;
                let suffix = if is_read { "origin" } else { "" };
                evict(&format!("{}*{suffix}", self.idle_prefix()));
                if self != Event::CacheTurnover {
                    evict("*origin");
                }
            }
            Event::LateAddress => {
                deployment.addresses().iter().for_each(Proxy::refuse);
                on_all_at_once(deployment, Server::restart_empty);
                sleep(READINESS_DELAY);
            }
            Event::OperatorWithInfo | Event::OldFailover => {}
        }
    }

    /// The URLs of the client that starts after the event, if they differ from those of the running clients.
    pub(super) fn later_urls(self, deployment: &Deployment) -> Option<Vec<String>> {
        // Bypassing the proxies lets this client win the race for the new servers in every run.
        let direct = || deployment.servers().iter().map(Server::url).collect();
        (self == Event::LateAddress).then(direct)
    }

    /// Runs the steps that follow the start of that client.
    pub(super) fn follow_later_client(self, deployment: &Deployment) {
        if self == Event::LateAddress {
            for server in deployment.servers() {
                let mut probe = server.patient_probe();
                assert!(eventually(EVENTS_LIMIT, || probe.get(MARKER).is_some()));
            }
            deployment.addresses().iter().for_each(Proxy::reopen);
        }
    }

    /// Ends the event, if it is a temporary condition.
    pub(super) fn finish(self, deployment: &Deployment) {
        match self {
            Event::AddressLags => {
                sleep(INTERLUDE);
                deployment.address().lead_to(deployment.replica().port());
            }
            Event::WritesRefused => require_replicas(deployment, 0),
            _ => {}
        }
    }

    /// Whether every try of the client that runs throughout must succeed, even during the event.
    pub(super) fn costs_no_try(self) -> bool {
        self.is_turnover() || matches!(self, Event::AllInTurnTrusted | Event::StrayList)
    }
}

fn on_all_at_once(deployment: &Deployment, action: fn(&Server)) {
    std::thread::scope(|scope| {
        for server in deployment.servers() {
            scope.spawn(move || action(server));
        }
    });
}

fn restart_in_turn(deployment: &Deployment, apart: Duration) {
    for server in deployment.servers() {
        server.stop();
        server.restart();
        sleep(apart);
    }
}

fn require_replicas(deployment: &Deployment, count: usize) {
    for server in deployment.servers() {
        command(server, &format!("CONFIG SET min-replicas-to-write {count}"));
    }
}

fn replication(server: &Server, field: &str) -> String {
    server.patient_probe().info("replication")[field].clone()
}

#[track_caller]
fn await_state(mut is_reached: impl FnMut() -> bool) {
    assert!(eventually(EVENTS_LIMIT, || {
        sleep(100 * MS);
        is_reached()
    }));
}
