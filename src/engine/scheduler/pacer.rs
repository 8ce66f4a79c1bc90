//! Spreads jobs evenly in time.
//!
//! A limit on the jobs in flight does not do that. Jobs that start together are answered together, and their successors
//! start together again. On a long route that is a burst of thousands in each round trip, and a queue at the nodes.

use std::time::Duration;

use crate::clock::Instant;

/// A leaky bucket.
#[derive(Debug)]
pub(super) struct Pacer {
    /// The jobs of this span may start together.
    quantum: Duration,
    /// The end of the time that the started jobs have used up.
    used_until: Instant,
}

impl Pacer {
    pub(super) fn new(quantum: Duration) -> Self {
        Pacer {
            quantum,
            used_until: Instant::from_nanos(0),
        }
    }

    /// When to ask again, if no job may start now.
    pub(super) fn blocked_until(&self, now: Instant) -> Option<Instant> {
        // Half a quantum is left, so that a late timer does not lower the rate.
        (self.used_until > now.after(self.quantum))
            .then(|| self.used_until.before(self.quantum / 2))
    }

    /// Records a job, of which one may start in each `interval`.
    pub(super) fn on_start(&mut self, interval: Duration, now: Instant) {
        self.used_until = self.used_until.max(now).after(interval);
    }
}
