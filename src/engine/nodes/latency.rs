//! Tells nodes that answer slowly from nodes that hang.

use std::time::Duration;

use super::{ConnectionState, Nodes};
use crate::clock::Instant;
use crate::error::Vote;
use crate::proto::{Cause, Fault, FaultKind};
use crate::quorum::NodeSet;

impl Nodes {
    pub(in crate::engine) fn late(&self) -> NodeSet {
        self.late
    }

    pub(in crate::engine) fn set_late(&mut self, node: usize, is_late: bool, now: Instant) {
        if is_late {
            return self.late.insert(node);
        }
        self.late.remove(node);
        // For callers, the node has only now been silent for the node timeout.
        if let ConnectionState::Silent = self.nodes[node].link {
            self.nodes[node].since = now;
        }
    }

    pub(in crate::engine) fn set_latency(&mut self, node: usize, latency: Duration) {
        self.nodes[node].latency = latency;
    }

    pub(in crate::engine) fn latency(&self, node: usize) -> Duration {
        self.nodes[node].latency
    }

    /// Gives the node's latency as the cause of a timeout, if the two round trips that a grant may need exceed it.
    pub(in crate::engine) fn explain_timeout(
        &self,
        node: usize,
        fault: &mut Fault,
        timeout: Duration,
    ) {
        let latency = self.latency(node);
        if fault.kind() == FaultKind::Timeout
            && fault.known_cause().is_none()
            && latency > timeout / 2
        {
            *fault = fault.clone().caused_by(Cause::Latency(latency));
        }
    }

    /// [`Nodes::explain_timeout`] for each vote of a round. The replies that it missed may have arrived since.
    pub(in crate::engine) fn explain_timeouts(&self, votes: &mut [Vote], timeout: Duration) {
        for (node, vote) in votes.iter_mut().enumerate() {
            if let Vote::Failed(fault) = vote {
                self.explain_timeout(node, fault, timeout);
            }
        }
    }
}
