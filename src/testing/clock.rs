//! A manual clock for tests.

use std::time::Duration;

use crate::clock::{self, Instant, ManualClock};

/// The clock of a [`Cluster`](super::Cluster), its clients and its nodes. Clones share the same time.
///
/// ```
/// # futures::executor::block_on(async {
/// use std::time::Duration;
/// use quorumlock::testing::{Clock, Cluster};
///
/// let clock = Clock::new();
/// let client = Cluster::with_clock(5, &clock).client();
/// let guard = client.lock("job").auto_extend(false).acquire().await.unwrap();
/// clock.advance(guard.remaining() - Duration::from_nanos(1));
/// assert!(guard.is_held());
/// clock.advance(Duration::from_nanos(1));
/// assert!(!guard.is_held());
/// # });
/// ```
#[derive(Clone, Debug)]
pub struct Clock {
    pub(super) wall_clock: ManualClock,
}

impl Clock {
    pub(super) const START: Instant = Instant::TEST_START;

    /// Creates a clock that only [`Clock::advance`] moves.
    ///
    /// ```
    /// use std::time::Duration;
    /// use quorumlock::testing::Clock;
    ///
    /// let clock = Clock::new();
    /// clock.advance(Duration::from_secs(3));
    /// assert_eq!(clock.elapsed(), Duration::from_secs(3));
    /// ```
    #[must_use]
    pub fn new() -> Self {
        Clock {
            wall_clock: ManualClock::new(Clock::START),
        }
    }

    /// Advances the clock by `by` in one jump. Timers that expire within the jump fire late, as after a system suspend.
    ///
    /// To let the client send its extensions on time, advance in small steps. After each step, await a call on the
    /// client, such as [`Client::nodes`](crate::Client::nodes). The client runs on its own thread, and has seen the new
    /// time when that call returns.
    ///
    /// Fencing tokens also follow this clock, so a resource that outlives the test may refuse the next test's smaller
    /// tokens.
    pub fn advance(&self, by: Duration) {
        self.wall_clock.advance(by);
    }

    pub(super) fn handle(&self) -> clock::Clock {
        clock::Clock::Manual(self.wall_clock.clone())
    }

    /// The total time by which the clock has been advanced.
    ///
    /// ```
    /// use std::time::Duration;
    /// let clock = quorumlock::testing::Clock::new();
    /// clock.advance(Duration::from_secs(2));
    /// assert_eq!(clock.elapsed(), Duration::from_secs(2));
    /// ```
    #[must_use]
    pub fn elapsed(&self) -> Duration {
        self.wall_clock.now().since(Clock::START)
    }
}

impl Default for Clock {
    fn default() -> Self {
        Clock::new()
    }
}
