//! A simulated server's wall clock, which can drift and can be stepped forward or back.

use std::time::Duration;

use crate::clock::Instant;

/// The wall clock of a server, in nanoseconds since 1970, as a function of the true time.
#[derive(Clone, Debug)]
pub(crate) struct WallClock {
    /// The true time at which the clock was last adjusted.
    since: Instant,
    /// The clock's reading at `since`.
    shown: u64,
    /// The clock's drift after `since`, in parts per million.
    fast: i64,
}

/// The initial time, an arbitrary date in late 2026.
const START: u64 = 1_795_000_000_000_000_000;

/// The Unix time on a simulated clock that has neither drifted nor been stepped.
pub(super) fn true_time(now: Instant) -> Duration {
    Duration::from_nanos(START) + now.since(super::Clock::START)
}

impl WallClock {
    pub(crate) fn new(now: Instant) -> Self {
        WallClock {
            since: now,
            shown: START,
            fast: 0,
        }
    }

    /// The clock's reading at the true time `now`, in nanoseconds since 1970.
    pub(crate) fn at(&self, now: Instant) -> u64 {
        let passed = now.as_nanos().saturating_sub(self.since.as_nanos());
        let gained = i128::from(passed) * i128::from(self.fast) / 1_000_000;
        let shown = i128::from(self.shown) + i128::from(passed) + gained;
        u64::try_from(shown).unwrap_or(0)
    }

    /// Sets the drift from `now` on to `fast` parts per million. A negative value slows the clock.
    pub(crate) fn run_fast(&mut self, fast: i64, now: Instant) {
        self.shown = self.at(now);
        self.since = now;
        self.fast = fast;
    }

    /// Steps the clock forward or back by `by`.
    pub(crate) fn step(&mut self, by: Duration, forward: bool) {
        let by = u64::try_from(by.as_nanos()).unwrap_or(u64::MAX);
        self.shown = match forward {
            true => self.shown.saturating_add(by),
            false => self.shown.saturating_sub(by),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wall_clock_drifts_and_steps() {
        let at = |millis: u64| Instant::from_nanos(millis * 1_000_000);
        let mut wall_clock = WallClock::new(at(1000));
        let first = wall_clock.at(at(1000));
        let shown = |wall_clock: &WallClock, now| (wall_clock.at(at(now)) - first) / 1_000_000;
        assert_eq!(shown(&wall_clock, 2000), 1000);
        wall_clock.run_fast(10_000, at(2000));
        assert_eq!(shown(&wall_clock, 3000), 2010);
        wall_clock.run_fast(-10_000, at(3000));
        assert_eq!(shown(&wall_clock, 4000), 3000);
        wall_clock.step(Duration::from_millis(500), true);
        assert_eq!(shown(&wall_clock, 4000), 3500);
        wall_clock.step(Duration::from_millis(700), false);
        assert_eq!(shown(&wall_clock, 4000), 2800);
    }
}
