//! Decides whether another client can have counted a node since this client saw it lose its data (P7).
//!
//! The client that sees a loss makes the node wait. Another client need not: it may take the emptied nodes for a new
//! set, or its wait may be over before a holder with a long lease returns. Such a rival can take and release a lock
//! without leaving a key, so the holder must judge by what the rival could have done.

use super::{Continuity, Entry, NodeIdentity, RestartGuard, Roster};
use crate::clock::Instant;

/// What the last change of a node means for the keys that the node had before.
#[derive(Clone, Copy, Debug)]
#[cfg_attr(test, derive(Hash))]
pub(super) enum Exposure {
    /// The node has kept its keys, or the guard accepts their loss.
    None,
    /// The node has lost its data, and the client has yet to read the new marker.
    Unread,
    /// The node may have lost its keys. Other clients count it from this time on, unless it passes for new.
    After(Instant),
}

impl Roster {
    pub(super) fn exposure(
        &self,
        continuity: Continuity<'_>,
        reading: &NodeIdentity,
        now: Instant,
    ) -> Exposure {
        match continuity {
            Continuity::DataKept(old) if !old.differs_from(reading) => old.exposure,
            Continuity::First | Continuity::DataKept(_) => Exposure::None,
            // A rival that has not seen the old data believes the age that the node claims.
            Continuity::DataLost(_) => {
                Exposure::After(now.after(self.delay.saturating_sub(self.claimed_age(reading))))
            }
        }
    }

    /// Whether another client can have counted `node` between its last loss of data and `now`. The result is `None`
    /// until the node has been identified again.
    ///
    /// Without the guard, other clients count every node at once. All holders but the first to reconnect would then
    /// lose their locks in every restart, so the answer is no.
    pub(crate) fn may_have_voted(&self, node: usize, now: Instant) -> Option<bool> {
        let entry = self.entries.get(node).and_then(Option::as_ref);
        let Some(entry) = entry.filter(|_| self.mode != RestartGuard::Off) else {
            return Some(false);
        };
        match entry.exposure {
            Exposure::None => Some(false),
            Exposure::Unread => None,
            Exposure::After(wait) => Some(now >= wait || self.may_pass_for_new(entry, now)),
        }
    }

    /// Whether a client that has not seen the loss can be using the node of `entry` as a member of a new set (P27).
    ///
    /// A client that saw the loss records it in the marker, so only a marker from a new client is whole. And a node
    /// that has answered with the set's older data since that marker was written would have shown the new client its
    /// mistake.
    fn may_pass_for_new(&self, entry: &Entry, now: Instant) -> bool {
        let marked_at = entry.new_until.before(self.delay);
        let is_witness = |other: &&Entry| {
            !matches!(other.exposure, Exposure::Unread)
                && other.heard_at >= marked_at
                && self.predates(other, entry, now)
        };
        let witnesses = self.identified().filter(is_witness).count();
        self.mode.accepts_evidence()
            && entry.data.is_whole()
            && now >= entry.wait.decision.settles_at
            && self.quorum.nodes() - witnesses >= self.needed_to_found()
    }
}
