//! What the nodes that are far behind mean for new rounds (P41).
//!
//! Each connection measures its own node's lag. This module decides which of those nodes a quorum can do without, and
//! lets rounds start only as the others have room.

use std::cmp::Reverse;
use std::time::Duration;

use crate::quorum::{NodeSet, Quorum};

/// How many rounds [`Engine::begin`](super::Engine::begin) may start. While a quorum needs a node that is far behind,
/// they start only as its window has room. Any more would time out, and their rollbacks would keep the node behind.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Admission {
    Unlimited,
    OneRound,
    NoRound,
}

/// The nodes that are far behind.
pub(crate) struct SlowNodes {
    /// The nodes that a quorum can do without. They are skipped while their windows are full.
    pub(crate) spare: NodeSet,
    needed: NodeSet,
    has_healthy_quorum: bool,
}

impl SlowNodes {
    /// Divides the nodes that have a lag into spare ones, slowest first, and needed ones. `lags` has an item for each
    /// node.
    pub(crate) fn divide(
        lags: impl Iterator<Item = Option<Duration>>,
        healthy: NodeSet,
        quorum: Quorum,
    ) -> Self {
        let by_lag = |(node, lag): (usize, Option<Duration>)| Some((Reverse(lag?), node));
        let mut behind: Vec<_> = lags.enumerate().filter_map(by_lag).collect();
        behind.sort_unstable();
        let mut others = healthy;
        let (mut spare, mut needed) = (NodeSet::EMPTY, NodeSet::EMPTY);
        for (_, node) in behind {
            let mut rest = others;
            rest.remove(node);
            if quorum.reached_by(rest) {
                others = rest;
                spare.insert(node);
            } else {
                needed.insert(node);
            }
        }
        SlowNodes {
            spare,
            needed,
            has_healthy_quorum: quorum.reached_by(healthy),
        }
    }

    pub(crate) fn all(&self) -> NodeSet {
        self.spare.or(self.needed)
    }

    /// `is_full` says whether a node's window is full.
    pub(crate) fn admission(&self, is_full: impl Fn(usize) -> bool) -> Admission {
        // Without a healthy quorum no room may ever come, and only rounds show that a failing node has recovered.
        if self.needed.is_empty() || !self.has_healthy_quorum {
            Admission::Unlimited
        } else if self.needed.iter().any(is_full) {
            Admission::NoRound
        } else {
            Admission::OneRound
        }
    }
}
