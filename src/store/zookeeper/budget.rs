//! The bound on the ephemeral nodes of one session.
//!
//! When a session ends, the leader writes the paths of all its ephemeral nodes into one transaction.
//! Nothing on the server limits that transaction, but no server can read it back if it exceeds
//! `jute.maxbuffer` (1 MiB) plus `jute.maxbuffer.extrasize`. The ensemble then stops, and does not
//! start again (ZOOKEEPER-4306). So the client has to keep each session small.
//!
//! A [`Budget`] is an upper bound of a session's size. It is charged before each creation is sent. It is never credited
//! for a deletion, because other sessions and other clients delete nodes too. When the budget runs low, the client
//! recounts: it asks the server which nodes the session really has.

use std::time::Duration;

use crate::clock::Instant;
use crate::proto::{Fault, FaultKind};

/// The most bytes that a session's paths take in its closing transaction: half of `jute.maxbuffer`.
pub(super) const SESSION_BYTES: usize = 512 << 10;

/// New locks may fill a session only up to this size. The remainder is reserved for nodes that must be in a particular
/// session: leaders' announcements and waiters' queue entries. The longest lock name fits, even if every character is a
/// `%`, which takes five bytes.
pub(super) const LOCK_BYTES: usize = 384 << 10;

/// Counting a session's nodes is expensive, because the reply lists all their paths. So a count is repeated only after
/// this many bytes were charged or this much time has passed. Otherwise a full session would be counted for every
/// request.
const RECOUNT_BYTES: usize = 64 << 10;
const RECOUNT_INTERVAL: Duration = Duration::from_secs(1);

/// The bytes that a path takes in the transaction that closes its session, including the length prefix.
pub(super) fn cost(path: &[u8]) -> usize {
    size_of::<i32>() + path.len()
}

/// The error for a node that no session has room for. The condition clears when locks are released.
pub(super) fn exhausted() -> Fault {
    let detail = format!(
        "this client's ZooKeeper sessions are full: each may own {} KiB of znode paths; hold fewer \
         locks, shorten their names, or use several clients",
        SESSION_BYTES >> 10
    );
    Fault::new(FaultKind::OutOfMemory, detail)
}

/// An upper bound of the [`cost`] of one session's ephemeral nodes.
pub(super) struct Budget {
    /// The result of the last count.
    counted: usize,
    counted_at: Instant,
    /// The cost of the creations that were sent after that count was requested.
    charged: usize,
}

/// A pending request to count a session's nodes. Its result includes the creations that were sent before the request.
pub(super) struct Count {
    covers: usize,
}

impl Budget {
    pub(super) fn new(now: Instant) -> Self {
        Budget {
            counted: 0,
            counted_at: now,
            charged: 0,
        }
    }

    /// Whether the session stays within `limit` with `bytes` more.
    pub(super) fn has_room(&self, bytes: usize, limit: usize) -> bool {
        bytes == 0 || self.counted + self.charged + bytes <= limit
    }

    /// Accounts for creations that are about to be sent.
    ///
    /// # Errors
    /// The creations could take the session beyond [`SESSION_BYTES`], and must not be sent.
    pub(super) fn charge(&mut self, bytes: usize) -> Result<(), Fault> {
        if !self.has_room(bytes, SESSION_BYTES) {
            return Err(exhausted());
        }
        self.charged += bytes;
        Ok(())
    }

    /// Starts a count, unless the last one is too recent. Only one may be under way.
    pub(super) fn start_count(&self, now: Instant) -> Option<Count> {
        let covers = self.charged;
        let is_due = covers >= RECOUNT_BYTES || now.since(self.counted_at) >= RECOUNT_INTERVAL;
        is_due.then_some(Count { covers })
    }

    /// Records the result of a count: the session's nodes cost `bytes`.
    pub(super) fn finish_count(&mut self, count: &Count, bytes: usize, now: Instant) {
        self.charged -= count.covers;
        (self.counted, self.counted_at) = (bytes, now);
    }
}

#[cfg(test)]
mod tests {
    use super::super::now;
    use super::*;

    #[test]
    fn recount_of_session_bytes_includes_bytes_added_during_the_recount() {
        let start = now();
        let mut budget = Budget::new(start);
        budget.charge(SESSION_BYTES - 100).unwrap();
        let count = budget.start_count(start).unwrap();
        budget.charge(100).unwrap();
        assert!(budget.charge(1).is_err());
        budget.finish_count(&count, 50, start);
        assert!(budget.has_room(SESSION_BYTES - 150, SESSION_BYTES));
        assert!(!budget.has_room(SESSION_BYTES - 149, SESSION_BYTES));
    }

    #[test]
    fn session_at_its_byte_limit_is_recounted_at_most_once_per_interval() {
        let start = now();
        let mut budget = Budget::new(start);
        budget.charge(SESSION_BYTES).unwrap();
        let count = budget.start_count(start).unwrap();
        budget.finish_count(&count, SESSION_BYTES, start);
        assert!(budget.start_count(start).is_none());
        assert!(budget.start_count(start.after(RECOUNT_INTERVAL)).is_some());
        // Deletions and extensions create nothing, and always pass.
        assert!(budget.charge(0).is_ok() && budget.has_room(0, LOCK_BYTES));
    }
}
