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

/// The longest interval between a leader's pings that is allowed for: half of a `tickTime` of 6 s.
const MAX_PING_INTERVAL: Duration = Duration::from_secs(3);

/// The session timeout that locks with this TTL need.
pub(super) fn timeout_for(ttl: Duration) -> Duration {
    ttl.saturating_add((ttl / 2).min(MAX_PING_INTERVAL * 4 / 3))
}

/// What is known of one session's renewals. All instants are those at which the client sent something,
/// which is before the leader saw it.
pub(super) struct Renewals {
    timeout: Duration,
    /// When each heartbeat was sent and answered, oldest first, until it has passed step 1.
    heartbeats: VecDeque<(Instant, Instant)>,
    /// The latest heartbeats that have passed steps 1, 2 and 3.
    pinged: Instant,
    reported: Instant,
    confirmed: Instant,
    /// A standalone server is its own leader, so every request renews the session at once.
    standalone: bool,
}

/// What a request through the leader will prove when it is answered.
#[derive(Clone, Copy)]
pub(super) struct Proof {
    sent: Instant,
    pinged: Instant,
    reported: Instant,
}

impl Renewals {
    /// For a session that was requested at `requested`. The leader itself starts its timer.
    pub(super) fn new(timeout: Duration, requested: Instant) -> Self {
        Renewals {
            timeout,
            heartbeats: VecDeque::new(),
            pinged: requested,
            reported: requested,
            confirmed: requested,
            standalone: false,
        }
    }

    /// An upper bound of half a tick. A session lasts at least two ticks.
    fn ping_interval(&self) -> Duration {
        (self.timeout / 4).min(MAX_PING_INTERVAL)
    }

    /// Step 1 takes three quarters of the margin in [`timeout_for`]. This is half of the rest; the other
    /// half is for the heartbeat's round trip.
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

    /// A request that passes through the leader is about to be sent.
    pub(super) fn on_request(&mut self, now: Instant) -> Proof {
        self.advance(now);
        Proof {
            sent: now,
            pinged: self.pinged,
            reported: self.reported,
        }
    }

    /// That request has succeeded, with `zxid` as the server's last transaction.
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

    /// Whether that is known at the latest after two more round trips through the leader.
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
