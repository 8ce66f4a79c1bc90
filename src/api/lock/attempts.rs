//! A lock's own limit on the number of attempts.

use std::num::NonZeroU32;

use super::{Lock, Target};
use crate::api::overrides::Attempts;
use crate::error::{ConfigError, Origin};

impl Lock {
    /// Sets how many attempts [`Lock::acquire`] makes, overriding the client's `retry.attempts`. The first one counts,
    /// so 1 means no retry, and 0 makes the acquisition fail with [`AcquireError::Invalid`](crate::AcquireError::Invalid).
    ///
    /// The client's `retry.delay`, `retry.max_delay` and `retry.jitter` set the time between attempts. The call ends
    /// with its last attempt or at the end of [`Lock::wait`], whichever comes first. It makes no difference which task
    /// or process holds the lock, or how many others wait for it. Only the wait limits how long a caller that
    /// [fails open](Lock::fail_open) waits for its turn in an outage.
    ///
    /// ```
    /// # #[cfg(feature = "test-util")] {
    /// # futures::executor::block_on(async {
    /// use quorumlock::{Client, WaitLimit};
    ///
    /// let lock = Client::in_memory(3).lock("seat/12a").retry_attempts(3);
    /// let guard = lock.acquire().await?;
    /// let error = lock.acquire().await.unwrap_err();
    /// assert_eq!(error.attempt().unwrap().limit(), Some(WaitLimit::Attempts(3)));
    /// # drop(guard);
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// # }
    /// ```
    #[doc(alias("retry_count", "tries", "set_retry"))]
    pub fn retry_attempts(mut self, attempts: u32) -> Self {
        if let Some(most) = NonZeroU32::new(attempts) {
            self.overrides.attempts = Some(Attempts::AtMost(most));
        } else {
            let remedy = "pass 1 for no retry, or call `unlimited_attempts`";
            let error = ConfigError::new("an acquire makes at least one attempt", remedy);
            self.target = Target::Invalid(error.of("retry.attempts", "0", &Origin::Code));
        }
        self
    }

    /// Lifts the client's `retry.attempts` for this lock, so that only [`Lock::wait`] limits [`Lock::acquire`].
    pub fn unlimited_attempts(mut self) -> Self {
        self.overrides.attempts = Some(Attempts::Unlimited);
        self
    }

    /// Lifts the client's `retry.attempts`, but keeps a limit that was set on this lock.
    pub(crate) fn without_client_attempts(mut self) -> Self {
        self.overrides.attempts.get_or_insert(Attempts::Unlimited);
        self
    }
}
