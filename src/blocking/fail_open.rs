//! Efficiency locks with calls that block.

use std::future::ready;

use super::{Lock, wait};
use crate::api::fail_open;
use crate::api::guard::Held;
use crate::error::AcquireError;

impl Lock {
    /// Lets work go on without the lock while its servers fail: [`Lock::fail_open`](crate::Lock::fail_open).
    ///
    /// ```
    /// # #[cfg(feature = "test-util")] {
    /// # let client = quorumlock::blocking::Client::in_memory(5);
    /// let lock = client.lock("thumbnail:7").fail_open();
    /// assert_eq!(lock.try_run(|_held| 7).unwrap(), Some(7));
    /// # }
    /// ```
    pub fn fail_open(&self) -> FailOpen {
        FailOpen(self.lock.fail_open())
    }
}

/// A lock whose work goes on during an outage: [`quorumlock::FailOpen`](crate::FailOpen) with calls that block.
#[derive(Clone, Debug)]
#[must_use = "it does nothing until `run`, `try_run` or `fill_once` is called on it"]
pub struct FailOpen(fail_open::FailOpen);

impl FailOpen {
    /// Waits for the lock or for an outage, and runs `work` on this thread: [`FailOpen::run`](crate::FailOpen::run).
    ///
    /// # Errors
    /// As for the async call.
    pub fn run<T>(&self, work: impl FnOnce(Option<Held>) -> T) -> Result<T, AcquireError> {
        wait(self.0.run(async |held| work(held)))
    }

    /// Runs `work` unless another caller has the lock: [`FailOpen::try_run`](crate::FailOpen::try_run).
    ///
    /// If the work returns a `Result`, end the call with `?.transpose()?`. A single `?` drops the work's error.
    ///
    /// # Errors
    /// As for the async call.
    ///
    /// # Examples
    ///
    /// ```
    /// # #[cfg(feature = "test-util")] {
    /// # let client = quorumlock::blocking::Client::in_memory(5);
    /// let lock = client.lock("prices").at_least(std::time::Duration::from_secs(55)).fail_open();
    /// let refresh = |_held| "7".parse::<u32>();
    /// assert_eq!(lock.try_run(refresh)?.transpose()?, Some(7));
    /// // The lock stays taken, so further calls in this period skip the work.
    /// assert_eq!(lock.try_run(refresh)?.transpose()?, None);
    /// # }
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn try_run<T>(
        &self,
        work: impl FnOnce(Option<Held>) -> T,
    ) -> Result<Option<T>, AcquireError> {
        wait(self.0.try_run(async |held| work(held)))
    }

    /// Returns a cached value, or computes it: [`FailOpen::fill_once`](crate::FailOpen::fill_once).
    ///
    /// # Errors
    /// As for the async call.
    pub fn fill_once<T, E>(
        &self,
        mut look: impl FnMut() -> Result<Option<T>, E>,
        fill: impl FnOnce(Option<Held>) -> Result<T, E>,
    ) -> Result<Result<T, E>, AcquireError> {
        wait(self.0.fill_once(|| ready(look()), async |held| fill(held)))
    }
}
