//! Whether the client's thread spins for the next call, or goes to sleep.
//!
//! To sleep and be woken takes some 20 µs. That matters where calls follow each other closely: in a loop over
//! short tasks, or while a lock is handed from task to task. Elsewhere spinning only wastes processor time. So
//! the thread spins only if the last call came soon after the work before it, and at most once for each call.

use std::time::Duration;

use crate::clock::Instant;

/// Long enough for a task to wake up and call again.
const SPIN: Duration = Duration::from_micros(40);

/// A call within this time counts as quick. It is longer than [`SPIN`], because a sleeping thread notices a call
/// late. The price: a caller whose pauses lie between the two costs one useless spin for each call.
const SOON: Duration = Duration::from_micros(120);

pub(super) struct Lookout {
    /// With one core the caller could not run while the thread spins.
    has_cores: bool,
    expects_call: bool,
    worked: Instant,
}

impl Lookout {
    pub(super) fn new(cores: usize) -> Self {
        Lookout {
            has_cores: cores > 1,
            expects_call: false,
            worked: Instant::from_nanos(0),
        }
    }

    /// A call has arrived.
    pub(super) fn called(&mut self, now: Instant) {
        self.expects_call = self.has_cores && now.since(self.worked) < SOON;
    }

    /// The thread has done all there was to do.
    pub(super) fn worked(&mut self, now: Instant) {
        self.worked = now;
    }

    /// Whether the thread looks for a call once more.
    pub(super) fn spins(&mut self, now: Instant) -> bool {
        self.expects_call &= now.since(self.worked) < SPIN;
        self.expects_call
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(micros: u64) -> Instant {
        Instant::from_nanos(micros * 1_000)
    }

    /// A call comes `gap` µs after earlier work. Its nodes have answered at 2,000 µs.
    fn after_a_call(cores: usize, gap: u64) -> Lookout {
        let mut lookout = Lookout::new(cores);
        lookout.worked(at(1_000));
        lookout.called(at(1_000 + gap));
        lookout.worked(at(2_000));
        lookout
    }

    #[test]
    fn it_spins_once_for_a_caller_that_was_quick() {
        let mut lookout = after_a_call(2, 50);
        assert!(lookout.spins(at(2_039)));
        assert!(!lookout.spins(at(2_040)));
        // An extension, say.
        lookout.worked(at(3_000));
        assert!(!lookout.spins(at(3_000)));
    }

    #[test]
    fn it_does_not_spin_for_a_slow_caller_or_on_one_core() {
        assert!(!after_a_call(2, 500).spins(at(2_000)));
        assert!(!after_a_call(1, 50).spins(at(2_000)));
    }
}
