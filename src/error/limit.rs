//! The limit at which an acquisition gave up.

use std::fmt;
use std::time::Duration;

use super::AcquireError;

/// The setting that ended an acquisition, with its value: see [`Attempt::limit`](super::Attempt::limit).
///
/// ```
/// assert_eq!(quorumlock::WaitLimit::Attempts(3).to_string(), "retry.attempts = 3");
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum WaitLimit {
    /// The setting `wait`, or [`Lock::wait`](crate::Lock::wait).
    Time(Duration),
    /// The setting `retry.attempts`, or [`Lock::retry_attempts`](crate::Lock::retry_attempts).
    Attempts(u32),
    /// The TTL of the ticket that the call was to renew or attach.
    Lease(Duration),
}

impl fmt::Display for WaitLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            WaitLimit::Time(wait) => write!(f, "wait = {wait:?}"),
            WaitLimit::Attempts(attempts) => write!(f, "retry.attempts = {attempts}"),
            WaitLimit::Lease(ttl) => write!(f, "the ticket's ttl = {ttl:?}"),
        }
    }
}

impl AcquireError {
    /// Records that the call took `waited` in total, and ended at `limit`. A call that consists of several
    /// requests would otherwise report only its last one.
    pub(crate) fn ended_by(mut self, limit: Option<WaitLimit>, waited: Duration) -> Self {
        let limit = limit.filter(|_| self.is_retryable());
        if let AcquireError::Contended(attempt)
        | AcquireError::Unavailable(attempt)
        | AcquireError::Rejected(attempt)
        | AcquireError::TooSlow(attempt) = &mut self
        {
            attempt.waited = waited;
            attempt.limit = limit;
        }
        self
    }
}
