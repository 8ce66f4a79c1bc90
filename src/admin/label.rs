//! The label of a guard, and locks that outlast their guard.

use std::time::Duration;

use crate::api::client::Client;
use crate::api::guard::{Await, Guard, Label};
use crate::error::{ExtendError, Loss};

/// Calls that take a guard: changing its label, and keeping its lock taken after the guard is gone.
impl Client {
    /// Returns a handle for changing the label of a lock while `guard` holds it. It writes nothing by
    /// itself. [`Client::status`] and [`Client::list`] show the label.
    ///
    /// | the text | use |
    /// |---|---|
    /// | is known before the lock is acquired | [`Lock::label`](crate::Lock::label) |
    /// | is a leader's, for its watchers | [`Lock::lead`](crate::Lock::lead), [`Leader::publish`](crate::Leader::publish) |
    /// | changes during the hold, such as progress | this call |
    ///
    /// Writing a label needs no permissions beyond those for a lock. Anyone who may read the keys can read the
    /// label: keep secrets out of it.
    ///
    /// # Errors
    /// The lock is already lost.
    ///
    /// # Cancel safety
    /// Dropping the future has no effect.
    ///
    /// # Examples
    ///
    /// ```
    /// # #[cfg(feature = "test-util")] {
    /// # futures::executor::block_on(async {
    /// use quorumlock::Client;
    ///
    /// let client = Client::in_memory(5);
    /// let guard = client.lock("nightly").acquire().await?;
    /// let label = client.label(&guard).await.unwrap();
    /// assert!(label.write("web-3, since noon").await >= 3);
    /// assert_eq!(client.status("nightly").await?.label.as_deref(), Some("web-3, since noon"));
    /// label.remove().await;
    /// assert_eq!(client.status("nightly").await?.label, None);
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// # }
    /// ```
    pub async fn label(&self, guard: &Guard) -> Result<Label, Loss> {
        guard.label().await
    }

    /// Gives up `guard`, but keeps its lock taken for the duration `left`. The keys expire after that time, even if
    /// this process ends, and have `text` as their label. A longer [minimum](Guard::keep_at_least) takes precedence.
    /// A reader keeps only its own share, and has no label. On ZooKeeper, a time above `maxSessionTimeout` lasts only if
    /// the client runs until the rest fits into that limit.
    ///
    /// Prefer [`Lock::at_least`](crate::Lock::at_least), which also works if the process dies during the
    /// work, or [`Lock::once_per`](crate::Lock::once_per) for a scheduled job. Use this call only if the
    /// time is not known until the work has ended.
    ///
    /// Returns the number of nodes that have confirmed the new expiry. On the other nodes, and on nodes where an extension
    /// was still in flight, the keys expire after a TTL.
    ///
    /// # Errors
    /// [`ExtendError::Invalid`] if `left` needs [`long_leases`](crate::Lock::long_leases).
    /// [`ExtendError::Lost`] if the lock is no longer
    /// held. [`ExtendError::Unconfirmed`] if no quorum has confirmed the new expiry: the keys then expire with the TTL
    /// at the latest.
    ///
    /// # Cancel safety
    /// If the future is dropped, the lock is released, or expires with its TTL, or expires after `left`.
    ///
    /// # Round trips
    /// One, plus an extension if `left` is longer than the remaining validity.
    ///
    /// # Guarantee
    /// No client gets the lock for the duration `left`, measured on the nodes' clocks, minus the drift allowance.
    ///
    /// # Examples
    ///
    /// ```
    /// # #[cfg(feature = "test-util")] {
    /// # futures::executor::block_on(async {
    /// use std::time::Duration;
    /// use quorumlock::Client;
    ///
    /// let client = Client::in_memory(5);
    /// let guard = client.lock("hourly").acquire().await?;
    /// client.leave(guard, Duration::from_secs(2), "done").await?;
    /// assert_eq!(client.status("hourly").await?.label.as_deref(), Some("done"));
    /// assert!(client.lock("hourly").try_acquire().await.is_err());
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// # }
    /// ```
    pub async fn leave(
        &self,
        guard: Guard,
        left: Duration,
        text: &str,
    ) -> Result<usize, ExtendError> {
        guard.keep_for(left, text, Await::All).await
    }
}
