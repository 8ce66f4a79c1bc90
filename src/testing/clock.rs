//! A clock that stands still until a test moves it.

use std::time::Duration;

use crate::clock::{self, Instant, ManualClock};

/// The clock of a [`Cluster`](super::Cluster), its clients and its nodes. Clones show one time.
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
    /// What it shows at first. Not zero, so that "before" has room.
    pub(super) const START: Instant = Instant::from_nanos(1_000_000_000);

    /// A clock that stands still.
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

    /// Moves it on. What falls due meanwhile happens late, as after a suspend.
    ///
    /// Where extensions are to be sent in time, move it in small steps, and await a call of the client after
    /// each, such as [`Client::nodes`](crate::Client::nodes): the client works on a thread of its own, which has seen
    /// the new time by then.
    ///
    /// Fencing tokens follow this clock, too. Data that outlives the test may refuse the smaller ones of the next.
    pub fn advance(&self, by: Duration) {
        self.wall_clock.advance(by);
    }

    pub(super) fn handle(&self) -> clock::Clock {
        clock::Clock::Manual(self.wall_clock.clone())
    }

    /// The time that it has been moved on by in all.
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
