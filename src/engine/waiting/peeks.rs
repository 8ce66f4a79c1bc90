//! The cheap reads with which a queued client tests, between two rounds, whether the lock is free (P32).
//!
//! A release wakes only the first two clients of the queue. If both have stopped, nothing tells the others.

use std::time::Duration;

use crate::clock::Instant;
use crate::proto::queue::{PEEK_INTERVAL, TURN};
use crate::quorum::NodeSet;

/// A client peeks at no more locks of one pool than this in each [`PEEK_INTERVAL`], which bounds what an idle waiter
/// costs the nodes. A larger pool gets a longer interval.
const MAX_POOL_PEEKS: u32 = 100;

#[derive(Clone, Copy, Hash)]
pub(super) struct Peeks {
    next: Instant,
    interval: Duration,
    next_round: Instant,
    /// The nodes on which the latest peek found the lock free.
    free_on: NodeSet,
}

impl Peeks {
    /// The peeks at one lock from `now` until `next_round`, for a caller that accepts any of `choices` locks.
    pub(super) fn new(choices: u32, next_round: Instant, now: Instant) -> Self {
        let interval = PEEK_INTERVAL * choices.div_ceil(MAX_POOL_PEEKS).max(1);
        Peeks {
            next: now.after(interval),
            interval,
            next_round,
            free_on: NodeSet::EMPTY,
        }
    }

    /// The time of the next peek, unless the round comes first or right after it.
    pub(super) fn due(self) -> Option<Instant> {
        (self.next.after(TURN / 2) < self.next_round).then_some(self.next)
    }

    /// Returns whether a peek must be sent now.
    pub(super) fn start(&mut self, now: Instant) -> bool {
        let is_due = self.due().is_some_and(|due| due <= now);
        if is_due {
            (self.next, self.free_on) = (now.after(self.interval), NodeSet::EMPTY);
        }
        is_due
    }

    /// Adds `node` to the nodes on which the lock is free, and returns them.
    pub(super) fn on_free(&mut self, node: usize) -> NodeSet {
        self.free_on.insert(node);
        self.free_on
    }
}
