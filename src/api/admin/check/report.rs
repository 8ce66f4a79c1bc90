//! The result of a health check.

use std::cmp::Reverse;
use std::time::Duration;

#[cfg(feature = "serde")]
use crate::api::admin::json;
use crate::proto::{Fault, NodeState};
use crate::store::StoreKind;

pub use crate::proto::Severity;

/// The result of [`Client::check`](crate::Client::check): the state of each node and of the whole set, and the findings
/// for an operator.
///
/// `Display` prints it for people. With the feature `serde` it can be serialised: durations are whole
/// numbers whose names end in `_us` (microseconds) or `_ms`, and unknown values are `null`.
#[derive(Clone, Debug, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct Report {
    /// The version of the JSON format, which is 1. Fields may be added, but are never changed or removed.
    pub format: u32,
    /// Whether no action is needed: no finding is more severe than a note.
    pub good: bool,
    /// The number of nodes that must grant a lock: a majority of the configured nodes.
    pub quorum: usize,
    /// How many nodes have a vote now, which means that their grants count.
    pub votes: usize,
    /// How many of the voting nodes can fail while a quorum remains.
    pub may_fail: usize,
    /// The answer of [`Client::check_restart`](crate::Client::check_restart): whether any one node may be restarted now.
    #[cfg_attr(feature = "serde", serde(skip_serializing_if = "Option::is_none"))]
    pub may_restart: Option<bool>,
    /// Whether every node has a vote, answers in time, and can agree on a fencing token.
    #[cfg_attr(feature = "serde", serde(skip))]
    pub(crate) all_serve: bool,
    /// A lower bound on the largest difference between two nodes' clocks.
    #[cfg_attr(
        feature = "serde",
        serde(rename = "clock_spread_us", serialize_with = "json::micros")
    )]
    pub clock_spread: Option<Duration>,
    /// The nodes, in the order of the configuration.
    pub nodes: Vec<NodeReport>,
    /// The findings, the most severe first.
    pub findings: Vec<Finding>,
    /// The kind of store, or `None` for Redis.
    #[cfg_attr(feature = "serde", serde(skip))]
    pub(crate) store: Option<StoreKind>,
}

impl Report {
    pub(super) fn add(&mut self, findings: impl IntoIterator<Item = Finding>) {
        self.findings.extend(findings);
        self.findings.sort_by_key(|found| Reverse(found.severity));
        self.good = self.findings.iter().all(|it| it.severity == Severity::Note);
    }
}

/// One node, as a check found it. A field is `None` if the node does not report it, or this user may not read it.
#[derive(Clone, Debug, Default, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct NodeReport {
    /// Host and port, or the socket's path.
    pub name: String,
    /// Why the node could not be queried, or cannot serve locks.
    pub fault: Option<Fault>,
    /// The node's state in this client, as reported by [`Client::nodes`](crate::Client::nodes).
    #[cfg_attr(feature = "serde", serde(serialize_with = "json::state"))]
    pub state: NodeState,
    /// Whether the node's grants count towards a quorum.
    pub votes: bool,
    /// The remaining time until the node's grants count again, after a restart.
    #[cfg_attr(
        feature = "serde",
        serde(rename = "votes_in_ms", serialize_with = "json::millis")
    )]
    pub votes_in: Option<Duration>,
    /// The server's product: `Redis`, `Valkey`, `Garnet`, `PostgreSQL`, `etcd` or `ZooKeeper`.
    pub product: Option<String>,
    /// The server's version, such as `7.0.15`.
    pub version: Option<String>,
    /// The address of the server's primary, if the server is a replica.
    pub follows: Option<String>,
    /// The identifier of the server process, which changes with each restart.
    pub run_id: Option<String>,
    /// How long the server process has been running.
    #[cfg_attr(
        feature = "serde",
        serde(rename = "uptime_ms", serialize_with = "json::millis")
    )]
    pub uptime: Option<Duration>,
    /// Whether the server keeps an append-only file.
    pub aof: Option<bool>,
    /// When the append-only file is synced to disk: `always`, `everysec` or `no`. For PostgreSQL, the setting `fsync`.
    pub fsync: Option<String>,
    /// Whether the server takes snapshots.
    pub rdb: Option<bool>,
    /// The server's memory limit in bytes, or zero if it has none.
    pub max_memory: Option<u64>,
    /// The eviction policy that applies at the memory limit. `noeviction` means that no key is evicted.
    pub eviction_policy: Option<String>,
    /// Whether the server is part of a Redis Cluster.
    pub cluster: Option<bool>,
    /// How many replicas are connected to the server.
    #[cfg_attr(feature = "serde", serde(skip_serializing_if = "Option::is_none"))]
    pub replicas: Option<usize>,
    /// Whether a client has recorded that the server had a replica, or was one.
    #[cfg_attr(feature = "serde", serde(skip))]
    pub(crate) has_origin: bool,
    /// How often the server has held writes back from its append-only file for two seconds.
    #[cfg_attr(feature = "serde", serde(skip))]
    pub(crate) delayed_fsyncs: u64,
    /// How many replicas the server needs to accept writes.
    #[cfg_attr(feature = "serde", serde(skip))]
    pub(crate) min_replicas: Option<usize>,
    /// For a Sentinel service or a cluster slot, the primary that a majority of the configured sentinels or cluster
    /// members reports.
    #[cfg_attr(feature = "serde", serde(skip_serializing_if = "Option::is_none"))]
    pub primary: Option<String>,
    #[cfg_attr(feature = "serde", serde(skip))]
    pub(crate) witnesses: Vec<crate::proto::WitnessState>,
    /// The ACL rules that are missing for a lock, such as `+zadd`.
    pub missing_permissions: Vec<String>,
    /// How many round trips were measured.
    pub round_trips: usize,
    /// The median round trip.
    #[cfg_attr(
        feature = "serde",
        serde(rename = "p50_us", serialize_with = "json::micros")
    )]
    pub p50: Option<Duration>,
    /// The 99th percentile of the round-trip time.
    #[cfg_attr(
        feature = "serde",
        serde(rename = "p99_us", serialize_with = "json::micros")
    )]
    pub p99: Option<Duration>,
    /// The offset of the node's clock from those of the other nodes.
    pub clock: Option<ClockReading>,
    /// Why the node's grants do not count yet, if it is in its restart delay.
    #[cfg_attr(feature = "serde", serde(skip))]
    pub(crate) no_vote: Option<crate::proto::PendingVote>,
}

/// The offset of a node's clock from those of the other nodes.
#[derive(Clone, Copy, Debug, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct ClockReading {
    /// How many milliseconds the node's clock is ahead of the median of all nodes' clocks. This machine's wall clock
    /// does not affect the value, just as it does not affect the protocol.
    pub offset_ms: f64,
    /// The uncertainty of the offset, in either direction: half of the shortest round trip.
    pub offset_doubt_ms: f64,
}

/// One thing that an operator should know.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct Finding {
    /// How serious the finding is.
    pub severity: Severity,
    /// The node that the finding is about, or `None` if it is about the whole set.
    pub node: Option<String>,
    /// The observation that led to the finding.
    pub measured: String,
    /// The recommended action.
    pub remedy: String,
}

impl Finding {
    /// A warning about the set.
    pub(super) fn warning(measured: impl Into<String>, remedy: &str) -> Self {
        Finding::new(Severity::Warning, None, measured, remedy)
    }

    /// A finding about one node, or about the set.
    pub(super) fn new(
        severity: Severity,
        node: Option<&str>,
        measured: impl Into<String>,
        remedy: impl Into<String>,
    ) -> Self {
        Finding {
            severity,
            node: node.map(str::to_owned),
            measured: measured.into(),
            remedy: remedy.into(),
        }
    }
}
