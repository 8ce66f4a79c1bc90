//! Computes how long before its lock expires the child gets SIGTERM and SIGKILL. `run` sends the signals at these
//! times, and `check` includes them when it judges the settings.

use std::time::Duration;

/// The upper limit of the default for `--grace`.
const MAX_DEFAULT: Duration = Duration::from_secs(10);

/// The shutdown times that are derived from a lock's [`notice`](quorumlock::Lock::notice), which is the least validity
/// that remains when an extension is known to have failed.
pub(crate) struct Grace {
    /// SIGKILL is sent this long before the lock's validity ends.
    pub(crate) kill_margin: Duration,
    /// The grace period if `--grace` is not given.
    pub(crate) default: Duration,
}

impl Grace {
    pub(crate) fn new(notice: Duration, max_hold: Option<Duration>) -> Self {
        let kill_margin =
            (notice / 50).clamp(Duration::from_millis(20), Duration::from_millis(200));
        let longest = notice.saturating_sub(kill_margin);
        let half_hold = max_hold.map_or(MAX_DEFAULT, |most| most / 2);
        Grace {
            kill_margin,
            default: (longest / 2).min(MAX_DEFAULT).min(half_hold),
        }
    }
}
