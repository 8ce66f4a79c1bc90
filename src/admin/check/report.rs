//! The result of a health check.

use std::cmp::Reverse;
use std::time::Duration;

#[cfg(feature = "serde")]
use crate::proto::json;
use crate::store::StoreKind;

pub use crate::proto::{ClockReading, Finding, NodeReport, Severity};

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
