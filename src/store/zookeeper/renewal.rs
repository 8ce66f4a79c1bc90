//! Until when the leader is known to keep a session (P25).
//!
//! Only the leader expires sessions, one timeout after it last heard of them. A follower does not
//! forward a client's heartbeat. It notes it, and reports it in its answer to the leader's next ping,
//! which comes every half tick. So an answered heartbeat proves nothing by itself: the follower may
//! be cut off before it reports. A heartbeat is known to have reached the leader after these steps:
//!
//! 1. It was answered at least half a tick ago, so the leader has sent a ping since.
//! 2. A request that is sent after that passes through the leader and is answered. The leader's
//!    channel to the follower is FIFO, so the follower has answered that ping.
//! 3. A request that is sent after this answer passes through the leader and is answered. The channel
//!    back is FIFO too, so the leader has read the report.
//!
//! A session's timeout is longer than the TTL of its locks by enough for step 1, and the requests of
//! steps 2 and 3 are usually those of the grant or extension itself.

use std::collections::VecDeque;
use std::time::Duration;

use crate::clock::Instant;

/// The `minSessionTimeout` that is assumed until a server has revealed a longer one: two ticks of 6 s.
///
/// A server does not report its `tickTime`. But no session is shorter than two ticks, and the leader pings every half
/// tick. So a quarter of the shortest session is an upper bound of the interval between the leader's pings.
pub(super) const ASSUMED_MIN_TIMEOUT: Duration = Duration::from_secs(12);

/// The session timeout that locks with this TTL need. `min_timeout` is the server's, if it is known.
pub(super) fn timeout_for(ttl: Duration, min_timeout: Option<Duration>) -> Duration {
    let min_timeout = min_timeout.unwrap_or_default().max(ASSUMED_MIN_TIMEOUT);
    ttl.saturating_add((ttl / 2).min(min_timeout / 3))
}

/// Tracks which renewals of one session are known to have reached the leader. A renewal is dated by the time at which
/// the client sent it. That is safe, because the leader can only have seen it later.
pub(super) struct Renewals {
    timeout: Duration,
    /// An upper bound of the server's `minSessionTimeout`.
    min_timeout: Duration,
    /// The heartbeats that have not passed step 1 of the module's rule yet, oldest first, each with the times when it
    /// was sent and answered.
    heartbeats: VecDeque<(Instant, Instant)>,
    /// The send times of the latest heartbeats that have passed steps 1, 2 and 3 of the module's rule, respectively.
    pinged: Instant,
    reported: Instant,
    confirmed: Instant,
    /// A standalone server is its own leader, so every request renews the session at once.
    standalone: bool,
}

/// The renewal state at the time when a request through the leader was sent. The reply to that request advances these
/// heartbeats by one step.
#[derive(Clone, Copy)]
pub(super) struct Proof {
    sent: Instant,
    pinged: Instant,
    reported: Instant,
}

impl Renewals {
    /// Starts tracking a session that was requested at `requested`. The leader itself creates the session and starts
    /// its timer, so that time counts as a confirmed renewal.
    pub(super) fn new(timeout: Duration, requested: Instant) -> Self {
        Renewals {
            timeout,
            min_timeout: ASSUMED_MIN_TIMEOUT,
            heartbeats: VecDeque::new(),
            pinged: requested,
            reported: requested,
            confirmed: requested,
            standalone: false,
        }
    }

    /// Records the server's `minSessionTimeout`. A value below the assumed one is ignored, because it may have been
    /// configured to less than two ticks, and then does not bound the tick.
    pub(super) fn on_min_timeout(&mut self, min_timeout: Duration) {
        self.min_timeout = self.min_timeout.max(min_timeout);
    }

    /// An upper bound of the interval between the leader's pings, which is half a tick.
    fn ping_interval(&self) -> Duration {
        self.timeout.min(self.min_timeout) / 4
    }

    /// The interval between the client's heartbeats. [`timeout_for`] adds a margin to the TTL, and waiting for the
    /// leader's ping (step 1) uses three quarters of that margin. This interval is half of the last quarter. The other
    /// half is left for the heartbeat's round trip.
    pub(super) fn heartbeat_interval(&self) -> Duration {
        (self.ping_interval() / 6).max(Duration::from_millis(10))
    }

    pub(super) fn on_heartbeat(&mut self, sent: Instant, now: Instant) {
        self.heartbeats.push_back((sent, now));
        self.advance(now);
    }

    fn advance(&mut self, now: Instant) {
        while let Some(&(sent, answered)) = self.heartbeats.front()
            && now.since(answered) >= self.ping_interval()
        {
            self.pinged = sent;
            self.heartbeats.pop_front();
        }
    }

    /// Records that a request which passes through the leader is about to be sent. Pass the result to `on_reply`.
    pub(super) fn on_request(&mut self, now: Instant) -> Proof {
        self.advance(now);
        Proof {
            sent: now,
            pinged: self.pinged,
            reported: self.reported,
        }
    }

    /// Records that the request for which `proof` was taken has succeeded. `zxid` is the server's last transaction.
    pub(super) fn on_reply(&mut self, proof: Proof, zxid: i64) {
        // The upper half of a zxid counts the elections, of which a standalone server has none.
        self.standalone = zxid > 0 && zxid >> 32 == 0;
        let renewed = match self.standalone {
            true => proof.sent,
            false => proof.reported,
        };
        self.reported = self.reported.max(proof.pinged);
        self.confirmed = self.confirmed.max(renewed);
    }

    /// Whether the session is known to last until `deadline`.
    pub(super) fn lasts_until(&self, deadline: Instant) -> bool {
        self.confirmed.after(self.timeout) >= deadline
    }

    /// Whether the session can be confirmed to last until `deadline` with at most two more round trips through the
    /// leader.
    pub(super) fn can_last_until(&mut self, deadline: Instant, now: Instant) -> bool {
        self.advance(now);
        let renewed = if self.standalone { now } else { self.pinged };
        renewed.after(self.timeout) >= deadline
    }

    pub(super) fn is_standalone(&self) -> bool {
        self.standalone
    }
}

#[cfg(test)]
mod tests;
