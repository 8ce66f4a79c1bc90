//! What `check` advises for a node's fault, in each store's own terms.
//!
//! The server may hold other applications' data. So a remedy gives the step that touches only the locks, or else says
//! what its step does to the server's other users.

use crate::proto::{Cause, Fault, FaultKind, NodeReport, Source};
use crate::store::StoreKind::{self, Etcd, Postgres, Zookeeper};

/// Follows advice to start a server that may be a primary, because replicas copy whatever their primary comes back with.
pub(super) const FAILOVER_FIRST: &str = "If a primary has replicas and would return without all its data, keep it down until a replica has taken over";

/// Completes a remedy that changes the settings or users of a Redis server. Redis replicates neither, so a change on the
/// primary alone would end at the next failover.
pub(super) fn on_replicas_too(remedy: &str, node: &NodeReport) -> String {
    if may_have_replicas(node) {
        format!("{remedy}; make this change on the replicas too")
    } else {
        remedy.to_owned()
    }
}

/// A primary that refuses the inspection is known only from its fault, and its replicas are not known at all.
fn may_have_replicas(node: &NodeReport) -> bool {
    let failed = node.fault.as_ref().and_then(Fault::server);
    node.primary.is_some()
        || matches!(failed, Some(Source::Primary { .. }))
        || node.replicas.is_some_and(|count| count > 0)
}

/// Whether the remedy of [`for_redis`] is a lasting change of the server's settings or users.
pub(super) fn changes_server(fault: &Fault) -> bool {
    use Cause::{ProtectedMode, TooFewReplicas, TooManyClients};
    matches!(fault.kind(), FaultKind::Permission | FaultKind::OutOfMemory)
        || matches!(
            fault.known_cause(),
            Some(ProtectedMode | TooFewReplicas | TooManyClients)
        )
}

fn for_any(fault: &Fault) -> &'static str {
    match fault.kind() {
        _ if fault.is_slow_lookup() => "repair the name service, or write IP addresses in nodes",
        _ if fault.known_cause() == Some(&Cause::NoDescriptors) => {
            "raise `ulimit -n` for this process"
        }
        FaultKind::Unreachable => "correct its address in nodes, or this machine's route to it",
        FaultKind::Timeout => {
            "see whether the server runs, and whether a firewall drops packets. For a distant server \
             raise node_timeout: connecting may take twice that"
        }
        FaultKind::ConnectionRefused => "start the server, or correct its address in nodes",
        FaultKind::Unresolved => "correct the host name in nodes, or the name service",
        FaultKind::NotSetUp | FaultKind::Tls => "do as it says; locks work as soon as that is done",
        FaultKind::NotALock => "another program uses these keys: choose another prefix",
        _ => "look at the server and at its log",
    }
}

pub(super) fn for_redis(fault: &Fault) -> &'static str {
    if let Some(remedy) = fault.redis_remedy() {
        return remedy;
    }
    match fault.kind() {
        FaultKind::Auth => "correct the user name or the password of this node",
        FaultKind::Permission => "allow its user what a lock needs, by ACL SETUSER",
        FaultKind::Loading => "wait until it has loaded its data",
        FaultKind::NotServing => "list independent servers, no replicas and no Redis Cluster",
        FaultKind::Busy => {
            "wait for the script that keeps it busy. If it has not written yet, SCRIPT KILL or FUNCTION KILL ends it, which fails its caller"
        }
        FaultKind::OutOfMemory => {
            "raise maxmemory if the machine has memory to spare, or give the locks a server of their own"
        }
        FaultKind::Misconfigured => {
            "repair the disk or file that its log names. If only snapshots fail, CONFIG SET \
             stop-writes-on-bgsave-error no allows writes meanwhile, which a restart can lose"
        }
        FaultKind::WrongSlot => {
            "list a cluster as one redis+cluster:// URL, after stopping any clients that list it as redis://"
        }
        FaultKind::Protocol => "see that the address is that of a Redis or Valkey server",
        FaultKind::Duplicate => {
            "list each server once: two addresses of one server count as one node"
        }
        _ => for_any(fault),
    }
}

pub(super) fn for_store(store: StoreKind, fault: &Fault) -> String {
    let text = match (fault.kind(), store) {
        (FaultKind::Protocol, _) => return format!("see that the address is that of {store}"),

        (FaultKind::Auth, Postgres) => "correct the role or its password, or pg_hba.conf",
        (FaultKind::Permission, Postgres) => {
            "GRANT SELECT, INSERT, UPDATE, DELETE ON quorumlock_lease to the role, or what else is named"
        }
        (FaultKind::NotServing | FaultKind::ReadOnly, Postgres) => {
            "see that the URL leads to the primary, and that it takes writes"
        }
        (FaultKind::Loading, Postgres) => "wait until it has started or recovered",
        (FaultKind::Busy, Postgres) => {
            "let the transaction that locks quorumlock_lease finish, or end it (pg_locks, \
             pg_terminate_backend), which rolls its work back"
        }
        (FaultKind::Misconfigured, Postgres) if fault.known_cause() == Some(&Cause::NoStandby) => {
            Fault::NO_STANDBY_REMEDY
        }
        (FaultKind::Misconfigured, Postgres) => "free space on the disk of the table",

        (FaultKind::Auth, _) => "correct the user name or the password",
        (FaultKind::Permission, Etcd) => {
            "give the user's role readwrite on the prefix: etcdctl role grant-permission --prefix"
        }
        (FaultKind::Permission, Zookeeper) => {
            "give the user all rights on the znode quorumlock and below (setAcl -R), and keep the other users' \
             entries. If those users have clients running, restart them and repeat the command"
        }
        (FaultKind::NotServing | FaultKind::ReadOnly | FaultKind::Loading, _) => {
            "see that a majority of its members runs and has elected a leader"
        }
        (FaultKind::OutOfMemory | FaultKind::Misconfigured, Etcd) => {
            "see `etcdctl alarm list`: compact and defragment, then disarm the alarm. Compaction removes the history \
             of all keys, and a member serves nobody while it is defragmented"
        }
        (FaultKind::OutOfMemory, Zookeeper) => {
            "raise the quota of the locks' path (listquota, setquota)"
        }
        _ => for_any(fault),
    };
    text.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_disk_is_not_taken_for_a_missing_standby() {
        let fault = Fault::new(FaultKind::Misconfigured, "could not extend /standby/1");
        assert!(for_store(Postgres, &fault).starts_with("free space"));
        let fault = fault.caused_by(Cause::NoStandby);
        assert!(for_store(Postgres, &fault).contains("synchronous_standby_names"));
    }

    #[test]
    fn remedies_for_other_stores_do_not_mention_redis() {
        use FaultKind::*;
        let kinds = [
            Auth,
            Permission,
            ReadOnly,
            Loading,
            Busy,
            OutOfMemory,
            Misconfigured,
            Protocol,
        ];
        for store in [Postgres, Etcd, Zookeeper] {
            for kind in kinds {
                let text = for_store(store, &kind.into());
                let words = ["Redis", "SETUSER", "maxmemory", "script", "REPLICAOF"];
                assert!(!words.iter().any(|word| text.contains(word)), "{text}");
            }
        }
    }
}
