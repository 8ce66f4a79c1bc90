//! The result of `Client::status`.

use std::time::{Duration, SystemTime};

use super::ClientInfo;
use crate::api::jobs::LastRun;
use crate::api::verdict::{LockState, is_reserved};
use crate::proto::{Fault, KeyState};

/// The state of one lock, both as a quorum sees it and for each node. Returned by
/// [`Client::status`](crate::Client::status).
///
/// With the feature `serde` it can be serialised, times as whole milliseconds.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct Status {
    /// The resource, byte for byte.
    #[cfg_attr(
        feature = "serde",
        serde(flatten, serialize_with = "super::json::resource")
    )]
    pub resource: Vec<u8>,
    /// The state of the lock, as a quorum of nodes reports it.
    #[cfg_attr(feature = "serde", serde(flatten))]
    pub state: LockState,
    /// The holder's label: see [`Client::label`](crate::Client::label). It is not authenticated: anyone who may write
    /// keys can write a label.
    pub label: Option<String>,
    /// The process that holds the lock exclusively, once it has done so for three to six seconds. A detached lease may
    /// still show an earlier holder. On PostgreSQL, etcd and ZooKeeper, a label takes its place.
    #[cfg_attr(feature = "serde", serde(skip_serializing_if = "Option::is_none"))]
    pub holder: Option<ClientInfo>,
    /// The clients that have extended a shared hold of the lock, with the limits of [`Status::waiters`].
    #[cfg_attr(feature = "serde", serde(skip_serializing_if = "Vec::is_empty"))]
    pub readers: Vec<ClientInfo>,
    /// On Redis, the clients that have waited ten seconds for a held lock, the earliest first. A node keeps eight
    /// clients for each lock, and a client reports eight locks. A client that has died stays for up to 40 s.
    #[cfg_attr(feature = "serde", serde(skip_serializing_if = "Vec::is_empty"))]
    pub waiters: Vec<ClientInfo>,
    /// The last successful run of a [`Job`](crate::Job) under this lock, if there has been one.
    #[cfg_attr(feature = "serde", serde(skip_serializing_if = "Option::is_none"))]
    pub last_run: Option<LastRun>,
    /// A later tick of that job whose run has started, and has failed or is still going. A job with
    /// [`mark_first`](crate::Job::mark_first) has none, because its tick is done once it starts.
    #[cfg_attr(
        feature = "serde",
        serde(
            rename = "unfinished_ms",
            serialize_with = "super::json::time",
            skip_serializing_if = "Option::is_none"
        )
    )]
    pub unfinished: Option<SystemTime>,
    /// How many clients wait for the lock in the nodes' queue. A client counts once, however many of its callers wait.
    /// `None` if the client uses no queue, or if no quorum reported the number. Reading it on Redis
    /// needs `+zcard`.
    #[cfg_attr(feature = "serde", serde(skip_serializing_if = "Option::is_none"))]
    pub waiting: Option<usize>,
    /// This client's `max_ttl`, if restarted nodes wait and the lease is longer. The holder then has `long_leases` or
    /// another `max_ttl`, and this client may count a restarted node before the lease has ended.
    #[cfg_attr(
        feature = "serde",
        serde(
            rename = "exceeded_max_ttl_ms",
            serialize_with = "super::json::millis",
            skip_serializing_if = "Option::is_none"
        )
    )]
    pub exceeded_max_ttl: Option<Duration>,
    /// How many nodes make a quorum.
    pub needed: usize,
    /// An eight-digit hash of the configured nodes, independent of their order. Services with different fingerprints
    /// may not exclude each other. `sort nodes.txt | sha1sum | cut -c1-8` computes it from a file with one `host:port`
    /// per line, spelled as in the configuration.
    ///
    /// This is not [`Config::fingerprint`](crate::Config::fingerprint), which is in `settings_fingerprint`.
    pub fingerprint: String,
    /// An eight-digit hash of all settings that clients must agree on, including the nodes and the
    /// prefix: see [`Config::fingerprint`](crate::Config::fingerprint).
    pub settings_fingerprint: String,
    /// Every node, in the order of the configuration.
    pub nodes: Vec<NodeKey>,
}

impl Status {
    /// Whether the lock has no holder, but is reserved for the first waiting client. Other clients are refused until
    /// that client takes the lock, or until the reservation expires after a fraction of a second.
    #[must_use]
    pub fn is_reserved(&self) -> bool {
        self.state == LockState::Free && is_reserved(self.nodes.iter().map(|node| &node.state))
    }
}

/// The state of a lock's key on one node.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct NodeKey {
    /// Host and port, or the socket's path.
    pub node: String,
    /// The state of the lock's key on that node.
    #[cfg_attr(feature = "serde", serde(flatten))]
    pub state: KeyState,
}

/// The name and the fault of each node that could not be read.
pub(super) fn faults(nodes: &[NodeKey]) -> impl Iterator<Item = (&str, &Fault)> {
    nodes.iter().filter_map(|node| match &node.state {
        KeyState::Failed(fault) => Some((&*node.node, fault)),
        _ => None,
    })
}

/// Describes each of the [`faults`] once.
pub(super) fn causes(nodes: &[NodeKey]) -> String {
    Fault::describe_alike(faults(nodes)).join("; ")
}
