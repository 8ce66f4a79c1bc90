//! The cheap reads with which a queued client tests, between two rounds, whether the lock is free (P32).
//!
//! A release wakes only the first two clients of the queue. If both have stopped, nothing tells the others. Because
//! peeks find a free lock, rounds only have to repair a lost place in the queue, and can become rare.

use std::time::Duration;

use crate::clock::Instant;
use crate::proto::queue::{PEEK_INTERVAL, TURN};
use crate::quorum::{NodeSet, Quorum};

/// How often a client that is not first in the queue checks its place with a round, at the start of its wait. The Redis
/// scripts use the same interval.
pub(super) const BACKUP_CHECK: Duration = Duration::from_secs(2);

/// The longest time between two rounds, and so for which a client can be overtaken after the nodes have lost its place.
const MAX_CHECK: Duration = Duration::from_secs(60);

/// A client peeks at no more locks of one pool than this in each [`PEEK_INTERVAL`], which bounds what an idle waiter
/// costs the nodes. A larger pool gets a longer interval.
const MAX_POOL_PEEKS: u32 = 100;

/// The facts that decide how rarely a queued client starts a round.
#[derive(Clone, Copy, Default)]
pub(crate) struct Standby {
    /// The number of locks of which the caller would accept any one. It waits in the queue of each.
    pub(crate) choices: u32,
    pub(crate) waited: Duration,
    /// Whether a peek shows when the lock expires, which the first client of the queue must know.
    pub(crate) sees_expiry: bool,
}

impl Standby {
    /// The least time between two rounds with `ahead` clients before this one. It doubles with each round. In a pool it
    /// is long from the start, since a lost place matters less the further back it is.
    pub(crate) fn check_interval(self, ahead: u32) -> Duration {
        let in_pool = match ahead.min(self.choices) {
            0 | 1 => Duration::ZERO,
            depth => BACKUP_CHECK * depth.min(15),
        };
        let peeks_suffice = ahead > 0 || self.sees_expiry && self.choices <= MAX_POOL_PEEKS;
        if peeks_suffice && self.waited > BACKUP_CHECK {
            self.waited.clamp(in_pool, MAX_CHECK)
        } else {
            in_pool
        }
    }
}

#[derive(Clone, Copy, Hash)]
pub(super) struct Peeks {
    next: Instant,
    interval: Duration,
    next_round: Instant,
    /// The nodes on which the latest peek found the lock free.
    free_on: NodeSet,
    /// For the first client of the queue: the nodes on which the lock is free by the next peek, and from when on.
    expiring: Option<(NodeSet, Instant)>,
}

impl Peeks {
    /// The peeks at one lock from `now` until `next_round`, for a caller that accepts any of `choices` locks.
    pub(super) fn new(choices: u32, is_first: bool, next_round: Instant, now: Instant) -> Self {
        let interval = PEEK_INTERVAL * choices.div_ceil(MAX_POOL_PEEKS).max(1);
        Peeks {
            next: now.after(interval),
            interval,
            next_round,
            free_on: NodeSet::EMPTY,
            expiring: is_first.then_some((NodeSet::EMPTY, now)),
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
            self.expiring = self.expiring.map(|_| (NodeSet::EMPTY, now));
        }
        is_due
    }

    /// Records that the key on `node` expires after `left`, or is absent. Returns the time for the next round, if the
    /// lock is free on a quorum or will be before the next peek.
    pub(super) fn on_reply(
        &mut self,
        node: usize,
        left: Option<Duration>,
        quorum: Quorum,
        now: Instant,
    ) -> Option<Instant> {
        if left.is_none() {
            self.free_on.insert(node);
            if quorum.reached_by(self.free_on) {
                return Some(now);
            }
        }
        // Keys expire at whole milliseconds.
        let free_at = now.after(left.unwrap_or_default() + Duration::from_millis(1));
        let (nodes, latest) = self
            .expiring
            .as_mut()
            .filter(|_| free_at < self.next.after(TURN))?;
        nodes.insert(node);
        *latest = free_at.max(*latest);
        quorum.reached_by(*nodes).then_some(*latest)
    }
}
