//! The last attempt to connect that can still save a lease.
//!
//! Pauses between attempts protect the servers, and know nothing of deadlines. So a lease that is about to end without
//! a quorum gets one more attempt on each missing node, as late as possible: every outage that the lease can survive
//! is over by then.

use std::time::Duration;

use super::spec::Terms;
use crate::clock::Instant;

#[derive(Default)]
pub(super) struct LastChance {
    /// The result of the next [`LastChance::take`].
    due: Option<Instant>,
    /// The time of the latest attempt for a lease that is extended automatically, and its TTL.
    automatic: Option<(Instant, Duration)>,
    /// The same for other leases. One of those may end early in an outage, when an attempt is of no use to the rest.
    manual: Option<(Instant, Duration)>,
}

/// The round trips of a connection with TLS and a login, and of one extension.
const ROUND_TRIPS: u32 = 6;

impl LastChance {
    /// How long before a lease's deadline the attempt starts. Within the holder's grace it would be too late.
    pub(super) fn lead(terms: &Terms, rtt: Duration) -> Duration {
        let ttl = terms.timing.ttl();
        terms.grace + rtt.saturating_mul(ROUND_TRIPS).clamp(ttl / 20, ttl / 4)
    }

    /// Asks for the attempt. The leases of one outage end within an extension period of each other, and share the
    /// attempt of the first, so that a client with many costs the servers no more.
    pub(super) fn request(&mut self, terms: &Terms, now: Instant) {
        let ttl = terms.timing.ttl();
        let latest = if terms.extend_every.is_some() {
            &mut self.automatic
        } else {
            &mut self.manual
        };
        let is_shared = |(at, other)| ttl <= other && now.since(at) < ttl / 3;
        if !latest.is_some_and(is_shared) {
            (self.due, *latest) = (Some(now.before(ttl / 3)), Some((now, ttl)));
        }
    }

    /// Returns `Some` once for each attempt. A connection that has answered since the returned time is left alone: it
    /// leads to a server that is only slow, and the handshakes of all its holders would make that worse.
    pub(super) fn take(&mut self) -> Option<Instant> {
        self.due.take()
    }
}
