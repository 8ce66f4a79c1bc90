//! Shortens a lease when the nodes' clocks gain on the client's (P5).

use std::time::Duration;

use super::Lease;
use crate::clock::Instant;
use crate::error::Loss;

impl Lease {
    pub(crate) fn relies_on(&self, node: usize, now: Instant) -> bool {
        self.presence.relies_on(node, now)
    }

    /// Records that the key on `node` expires up to `gain` earlier. Returns the span to pass to [`Lease::cut`].
    pub(crate) fn on_gain(&mut self, node: usize, gain: Duration) -> Duration {
        for extension in self
            .unconfirmed
            .iter_mut()
            .chain(self.extension.as_deref_mut())
        {
            extension.on_gain(node, gain);
        }
        self.presence
            .on_gain(node, gain, self.schedule.keys_needed_until())
    }

    /// Takes `span` off the validity. Returns a loss if that has used it up. The lease's timer wakes the callers of
    /// `expiring` and starts the extension, since both are due earlier now.
    pub(crate) fn cut(&mut self, span: Duration, now: Instant) -> Option<Loss> {
        // A lease that has already run out is ended by its timer, with the true reason.
        if self.deadline() <= now {
            return None;
        }
        self.measure_lateness(now);
        self.delays.on_cut(span);
        self.schedule.cut(span, self.hold.spec().terms.extend_every);
        if self.deadline() <= now {
            return Some(Loss::Frozen);
        }
        self.hold.shorten(self.deadline());
        None
    }
}
