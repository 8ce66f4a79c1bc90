//! The description of one node. Its store fills in what the server reports, and `check` adds its measurements.

use std::time::Duration;

#[cfg(feature = "serde")]
use super::json;
use super::{Fault, Finding, NodeState, PendingVote, WitnessState};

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
    /// Whether a replica is still copying or loading the server's data, or is silent, or the last one has left.
    #[cfg_attr(feature = "serde", serde(skip))]
    pub(crate) awaits_replica: bool,
    /// Whether a client has recorded that the server had a replica, or was one.
    #[cfg_attr(feature = "serde", serde(skip))]
    pub(crate) has_origin: bool,
    /// How often the server has held writes back from its append-only file for two seconds.
    #[cfg_attr(feature = "serde", serde(skip))]
    pub(crate) delayed_fsyncs: u64,
    /// How many replicas the server needs to accept writes.
    #[cfg_attr(feature = "serde", serde(skip))]
    pub(crate) min_replicas: Option<usize>,
    /// The server's `cluster-node-timeout`.
    #[cfg_attr(feature = "serde", serde(skip))]
    pub(crate) cluster_node_timeout: Option<Duration>,
    /// For a Sentinel service or a cluster slot, the primary that a majority of the configured sentinels or cluster
    /// members reports.
    #[cfg_attr(feature = "serde", serde(skip_serializing_if = "Option::is_none"))]
    pub primary: Option<String>,
    #[cfg_attr(feature = "serde", serde(skip))]
    pub(crate) witnesses: Vec<WitnessState>,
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
    pub(crate) no_vote: Option<PendingVote>,
    /// The findings about this node alone, until `check` moves them into its report.
    #[cfg_attr(feature = "serde", serde(skip))]
    pub(crate) findings: Vec<Finding>,
}

impl NodeReport {
    /// Whether the trial grant showed that the server would grant a lock.
    pub(crate) fn grants(&self) -> bool {
        self.fault.is_none() && self.missing_permissions.is_empty()
    }
}

/// The offset of a node's clock from those of the other nodes.
#[derive(Clone, Copy, Debug, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct ClockReading {
    /// How many milliseconds the node's clock is ahead of the median of all nodes' clocks. This machine's wall clock
    /// matters only if those disagree too much for a quorum, and then breaks the tie as it does for fencing tokens.
    pub offset_ms: f64,
    /// The uncertainty of the offset, in either direction: half of the shortest round trip.
    pub offset_doubt_ms: f64,
}
