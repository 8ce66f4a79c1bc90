//! Waiters after the only node has restarted without its data (P12).
//!
//! Such a node grants locks at once (P10), and a holder restores its key only when it has reconnected (P7). A waiter that
//! reconnects first would take the lock from a running job, so it leaves the holder the time that reconnecting can take.

use std::time::Duration;

use super::LockContext;
use crate::clock::Instant;
use crate::quorum::check_interval;

/// The longest pause between a client's attempts to reach a node that is down or drops packets, with a
/// `node_timeout` of at most 1 s.
const RECONNECT_PAUSE: Duration = Duration::from_secs(2);

impl LockContext<'_> {
    /// Called when the client has reconnected to its only node, and has found that the node may have lost keys.
    ///
    /// `data_age` is the age of the node's new marker, which the first client to return has written. The holder has had
    /// that time to reconnect already, so all waiters resume together, however late each of them has reconnected.
    pub(in crate::engine) fn on_only_node_restarted(&mut self, data_age: Duration, now: Instant) {
        let Some(timing) = self.first_waiter().map(|first| first.spec.terms.timing) else {
            return;
        };
        // The waiter takes the holder's TTL to be its own. It hears from a running node once in each check interval, so
        // the outage began at most that long after the node's last reply.
        let longest_silence = check_interval(timing.ttl()) + timing.ttl();
        let has_served_within = |span| self.common.nodes.has_served_since(0, now.before(span));
        let may_be_held = has_served_within(longest_silence);
        let mut delay = (RECONNECT_PAUSE + timing.node_timeout()).min(timing.ttl());
        // A marker from before the outage does not date its end. The address has moved to a server that was in use.
        if !has_served_within(data_age) {
            delay = delay.saturating_sub(data_age);
        }
        if let Some(waiting) = self.waiting().filter(|_| may_be_held) {
            waiting.on_key_lost(now.after(delay));
        }
    }

    /// The time until which the next round must leave the lock to its holder, if any. A try is never delayed.
    pub(super) fn left_to_holder(&self, now: Instant) -> Option<Instant> {
        let until = self.entry.waiting.as_ref()?.restored_by();
        let can_wait = || {
            self.first_is(|first| first.is_patient(now) && !first.has_ticket())
                && !self.has_last_try(now)
        };
        (now < until && can_wait()).then_some(until)
    }
}
