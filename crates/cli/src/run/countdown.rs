//! Decides when a job gets SIGTERM because its lease is running out. This module does no I/O.
//!
//! Normally the lease shrinks to the grace only after extensions have failed for a while. But a pause of this process, or
//! a step of the nodes' clocks, takes a part of the lease in which no extension could be tried. SIGTERM then waits for
//! as long as was skipped, up to the time that one extension may take.

use std::time::{Duration, Instant};

pub(super) struct Countdown {
    grace: Duration,
    extension_timeout: Duration,
    /// When the last update was made, and how long it was then until SIGKILL.
    updated: Instant,
    until_kill: Duration,
    /// SIGTERM is not due before this time.
    not_before: Instant,
}

impl Countdown {
    pub(super) fn new(
        grace: Duration,
        extension_timeout: Duration,
        until_kill: Duration,
        now: Instant,
    ) -> Self {
        Countdown {
            grace,
            extension_timeout,
            updated: now,
            until_kill,
            not_before: now,
        }
    }

    /// Records the time until SIGKILL, after a sleep that was meant to last at most `planned`.
    pub(super) fn update(&mut self, until_kill: Duration, planned: Duration, now: Instant) {
        // A wait that has begun inside the grace is not renewed.
        if self.until_kill > self.grace {
            let slept = planned.min(now - self.updated);
            let skipped = self.until_kill.saturating_sub(slept + until_kill);
            // If the extension fails, the job must still have time to act on SIGTERM.
            let wait = skipped.min(self.extension_timeout).min(until_kill / 2);
            self.not_before = self.not_before.max(now + wait);
        }
        (self.updated, self.until_kill) = (now, until_kill);
    }

    /// The time from the last update until SIGTERM, unless the lease is extended.
    pub(super) fn until_term(&self) -> Duration {
        let wait = self.not_before.saturating_duration_since(self.updated);
        self.until_kill
            .saturating_sub(self.grace)
            .max(wait)
            .min(self.until_kill)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Starts 4 s before SIGKILL with a grace of 3 s, and plans sleeps of 1 s. Each step has the milliseconds that have
    /// passed, and those that are then left until SIGKILL.
    fn until_term(steps: &[(u64, u64)]) -> u128 {
        let (ms, mut now) = (Duration::from_millis, Instant::now());
        let mut countdown = Countdown::new(ms(3_000), ms(500), ms(4_000), now);
        for &(passed, until_kill) in steps {
            now += ms(passed);
            countdown.update(ms(until_kill), ms(1_000), now);
        }
        countdown.until_term().as_millis()
    }

    #[test]
    fn outage_leaves_the_whole_grace() {
        assert_eq!(until_term(&[(400, 3_600)]), 600);
        assert_eq!(until_term(&[(1_000, 3_000)]), 0);
    }

    #[test]
    fn pause_or_cut_waits_for_one_extension() {
        for jump in [(2_000, 2_000), (10, 2_000), (10, 3_001)] {
            assert_eq!(until_term(&[jump]), 500);
            assert_eq!(until_term(&[jump, (500, jump.1 - 500)]), 0);
            assert_eq!(until_term(&[jump, (500, 9_000)]), 6_000);
        }
    }

    #[test]
    fn second_cut_does_not_renew_the_wait() {
        assert_eq!(until_term(&[(10, 2_900), (400, 1_500)]), 100);
    }

    #[test]
    fn wait_ends_before_the_kill() {
        assert_eq!(until_term(&[(3_800, 200)]), 100);
        assert_eq!(until_term(&[(10, 2_000), (10, 0)]), 0);
    }
}
