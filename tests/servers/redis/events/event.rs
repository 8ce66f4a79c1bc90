//! The events of the matrix. A cell calls the methods of its event in the order in which they are defined here.

use std::thread::sleep;
use std::time::Duration;

use quorumlock::RestartGuard;
use support::helpers::{EVENTS_LIMIT, MS};
use support::{Proxy, Server, ServerBuilder, cut_replication, eventually, replicate};

use super::clients::VOTE_DELAY;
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
}

/// How long a temporary condition lasts, such as an address that still leads to the old primary.
const INTERLUDE: Duration = Duration::from_secs(1);

impl Event {
    pub(super) const ALL: [Event; 20] = [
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
    ];

    /// The options of all data servers.
    pub(super) fn server(self) -> ServerBuilder {
        let options = match self {
            Event::RestartWithAof
            | Event::AllInTurn
            | Event::AllAtOnce
            | Event::AllInTurnTrusted
            | Event::AllAtOnceTrusted => return Server::builder().aof(true),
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
                    cut_replication(deployment.replica(), other);
                }
            }
            Event::OldFailover => {
                deployment.fail_over();
                sleep(VOTE_DELAY);
                if let Deployment::Sentinel(service) = deployment {
                    await_state(|| service.tenure() > VOTE_DELAY + 2 * INTERLUDE);
                }
            }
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
                std::thread::scope(|scope| {
                    for server in deployment.servers() {
                        scope.spawn(|| server.stop());
                    }
                });
                deployment.servers().iter().for_each(Server::restart);
            }
            Event::PlannedFailover => deployment.fail_over(),
            Event::Crash => deployment.crash(),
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
            Event::OperatorWithInfo | Event::OldFailover => {}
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
