//! What the roster knows of one node: its last reading, and its wait for the vote.

use std::time::Duration;

use super::{Exposure, NoVote, NodeIdentity, Reason};
use crate::clock::Instant;

/// What is known of one node.
#[derive(Clone, Debug)]
#[cfg_attr(test, derive(Hash))]
pub(super) struct Entry {
    /// The node's last reading. After a trusted restart, its `marker` is the one that the founding record lists.
    pub(super) data: NodeIdentity,
    pub(super) read_at: Instant,
    /// `restart_delay` after the set was founded, according to this node's data.
    pub(super) new_until: Instant,
    pub(super) wait: Wait,
    /// When this client sent the last request that the process is known to have answered.
    pub(super) heard_at: Instant,
    /// The value of `heard_at` when the process last reported a lease. A server that only answers reads may have been
    /// replaced long ago.
    pub(super) used_at: Instant,
    /// This client has seen the node's data lost or replaced, or has seen a restart that it does not trust.
    pub(super) has_ever_lost_data: bool,
    pub(super) exposure: Exposure,
    /// Whether the marker has changed, and the client is reading the new one.
    pub(super) is_being_reread: bool,
}

/// The node's wait for its vote.
#[derive(Clone, Debug)]
#[cfg_attr(test, derive(Hash))]
pub(super) struct Wait {
    pub(super) decision: Decision,
    /// The end of the node's wait after a jump of its clock. Unlike the wait of `decision`, it can be called off.
    pub(super) jump_wait_until: Instant,
    pub(super) is_in_new_majority: bool,
    /// Whether the wait is dated by a restart with the node's own data, instead of by its marker.
    pub(super) is_reloaded: bool,
    /// What would have let the node vote at once, if its reloaded data is older than `restart_delay` or is listed in a
    /// founding record. Only messages use this.
    pub(super) advice: Option<NoVote>,
}

/// When a node's current data gets its vote. The decision is made once, and stands until that data is lost.
#[derive(Clone, Copy, Debug)]
#[cfg_attr(test, derive(Hash))]
pub(super) struct Decision {
    /// The time by which every lease that the node may have forgotten has ended.
    pub(super) safe_from: Instant,
    /// Since when the node has had a vote despite `safe_from`, because it belongs to a new set.
    pub(super) new_from: Option<Instant>,
    /// When the node's vote begins if it is in a new majority.
    pub(super) short_wait_until: Instant,
    /// When a client may begin to use the node as a member of a new set.
    pub(super) settles_at: Instant,
    pub(super) reason: Reason,
}

impl Entry {
    /// Whether `reading` shows another process or another marker.
    pub(super) fn differs_from(&self, reading: &NodeIdentity) -> bool {
        self.data.run_id != reading.run_id || self.data.since != reading.since
    }

    pub(super) fn is_same_process(&self, reading: &NodeIdentity) -> bool {
        self.data.run_id.is_some() && self.data.run_id == reading.run_id
    }

    /// How much of `age`, the age of the data that has replaced this entry's, counts towards the wait.
    ///
    /// A client that notices a change late believes the age as a new client does, so that all agree on the end of the
    /// wait. But if the new data is older than this client's last use of the old, the two have existed side by side. A
    /// short overlap is what a moved name causes until the next probe, and is taken off the time since that use. After
    /// a long one the new data may be from another set, so its age says nothing.
    pub(super) fn credible_age(
        &self,
        age: Duration,
        is_same_process: bool,
        delay: Duration,
        now: Instant,
    ) -> Duration {
        // A process goes on answering after it has lost its data.
        let (absence, longest_overlap) = if is_same_process {
            (now.since(self.read_at), Duration::ZERO)
        } else {
            (now.since(self.used_at), delay / 2)
        };
        // The two times are measured by different clocks, so a slight excess is no overlap.
        let overlap = age.saturating_sub(absence + absence / 50);
        if overlap > longest_overlap || now < self.wait.jump_wait_until {
            return Duration::ZERO;
        }
        age.min(absence).saturating_sub(overlap)
    }

    pub(super) fn counts_from(&self) -> Instant {
        let decision = &self.wait.decision;
        let in_majority = self
            .wait
            .is_in_new_majority
            .then_some(decision.short_wait_until);
        let earlier = decision.new_from.into_iter().chain(in_majority);
        earlier
            .fold(decision.safe_from, Instant::min)
            .max(self.wait.jump_wait_until)
    }
}
