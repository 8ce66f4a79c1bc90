//! Whether the client's thread spins for the next call, or goes to sleep.
//!
//! Sleeping and being woken takes about 20 µs. That delay matters where calls follow each other closely: in a loop over
//! short tasks, or while a lock is handed from task to task. Elsewhere spinning only wastes processor time. So the
//! thread spins only if the last call arrived soon after the thread had finished its previous work, and it spins at
//! most once for each call.
//!
//! On two cores, spinning about doubles the rate at which 16 tasks of one client pass a lock around.

use std::time::Duration;

use crate::clock::Instant;

/// How long the thread spins. This is long enough for a caller's task to wake up and make its next call.
const SPIN: Duration = Duration::from_micros(40);

/// A call that arrives within this time of the previous work makes the thread spin for the next call. It is longer than
/// [`SPIN`], because a sleeping thread notices a call late. As a result, a caller whose pauses are between the two
/// durations causes one useless spin for each call.
const QUICK_CALL: Duration = Duration::from_micros(120);

pub(super) struct SpinPolicy {
    /// With one core the caller could not run while the thread spins.
    is_multicore: bool,
    expects_call: bool,
    last_work: Instant,
}

impl SpinPolicy {
    pub(super) fn new(cores: usize) -> Self {
        SpinPolicy {
            is_multicore: cores > 1,
            expects_call: false,
            last_work: Instant::from_nanos(0),
        }
    }

    /// Records that a call has arrived.
    pub(super) fn on_call(&mut self, now: Instant) {
        self.expects_call = self.is_multicore && now.since(self.last_work) < QUICK_CALL;
    }

    /// Records that the thread has finished its work.
    pub(super) fn on_work_done(&mut self, now: Instant) {
        self.last_work = now;
    }

    /// Whether the thread should poll the queue once more.
    pub(super) fn should_spin(&mut self, now: Instant) -> bool {
        self.expects_call &= now.since(self.last_work) < SPIN;
        self.expects_call
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(micros: u64) -> Instant {
        Instant::from_nanos(micros * 1_000)
    }

    /// A policy that saw work end at 1,000 µs, a call arrive `gap` µs later, and the work for that call end at 2,000
    /// µs.
    fn after_a_call(cores: usize, gap: u64) -> SpinPolicy {
        let mut policy = SpinPolicy::new(cores);
        policy.on_work_done(at(1_000));
        policy.on_call(at(1_000 + gap));
        policy.on_work_done(at(2_000));
        policy
    }

    #[test]
    fn driver_busy_polls_briefly_after_a_quick_lock_call() {
        let mut policy = after_a_call(2, 50);
        assert!(policy.should_spin(at(2_039)));
        assert!(!policy.should_spin(at(2_040)));
        // Work without a call, such as an extension, causes no spin.
        policy.on_work_done(at(3_000));
        assert!(!policy.should_spin(at(3_000)));
    }

    #[test]
    fn driver_does_not_busy_poll_after_a_slow_call_or_on_one_core() {
        assert!(!after_a_call(2, 500).should_spin(at(2_000)));
        assert!(!after_a_call(1, 50).should_spin(at(2_000)));
    }
}
