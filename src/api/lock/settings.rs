//! The usual settings of a lock, which override those of its client.

use std::time::Duration;

use super::{Lock, Target, set};
use crate::config::whole_millis;
use crate::quorum::Wait;

impl Lock {
    /// Sets how long the lock lasts unless it is extended, overriding the client's `ttl`. The value is rounded up to
    /// whole milliseconds. Above `max_ttl`, a guard may hold the lock by shorter leases: see [`Lock::long_leases`].
    #[doc(alias("lease", "expiry"))]
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.overrides.ttl = Some(whole_millis(ttl));
        self
    }

    /// Sets how long [`Lock::acquire`] waits, overriding the client's `wait`. The limit is independent of the TTL.
    /// Zero makes a single try, as [`Lock::try_acquire`] does.
    ///
    /// **In a request handler, keep the wait plus the work below the request's timeout.** The lock goes to the caller
    /// that has waited longest, by default up to 30 s. If requests time out after 5 s and a backlog forms, each caller
    /// gets the lock just before its timeout, and is cancelled during its work. No request then succeeds until the
    /// traffic stops.
    ///
    /// The call may take one `node_timeout` longer than the wait, to complete its last request or to replace an idle
    /// connection that a proxy has dropped.
    ///
    /// A wait below `node_timeout` counts as a single try. While the client is connecting, or when most nodes begin to
    /// hang, the call can therefore take 2 s or twice `node_timeout`, whichever is longer.
    #[doc(alias("timeout"))]
    pub fn wait(mut self, limit: Duration) -> Self {
        self.overrides.wait = Some(Wait::For(limit));
        self
    }

    /// Makes [`Lock::acquire`] wait for the lock without a time limit. If the client sets `retry.attempts`, that still
    /// ends the call, unless the lock has [`Lock::unlimited_attempts`].
    pub fn wait_forever(mut self) -> Self {
        self.overrides.wait = Some(Wait::Forever);
        self
    }

    /// Sets whether the guard extends the lock automatically, overriding the client's `auto_extend`.
    #[doc(alias("watchdog", "keep_alive", "heartbeat"))]
    pub fn auto_extend(mut self, yes: bool) -> Self {
        self.overrides.auto_extend = Some(yes);
        self
    }

    /// Sets the longest time for which the guard may hold the lock, overriding the client's `max_hold`. The limit
    /// ends at [`Guard::detach`](crate::Guard::detach), since a ticket does not carry it.
    ///
    /// The limit counts from the grant, or from that of a set's last lock, even if the call is polled later. One exception concerns a
    /// [semaphore](crate::Client::semaphore) or [`Lock::any`]: while a client's first two waiting calls are not polled, a grant
    /// may have the limit of another of them, which is longer, but less than twice as long.
    pub fn max_hold(mut self, limit: Duration) -> Self {
        self.overrides.max_hold = Some(limit);
        self
    }

    /// For the command, which stops its job `grace` before the lease ends. The lease is extended more often, unless
    /// `extend_every` is set, and its last attempt to reconnect comes before the grace.
    #[cfg(feature = "_command")]
    #[doc(hidden)]
    pub fn with_grace(mut self, grace: Duration) -> Self {
        self.overrides.grace_millis = u32::try_from(grace.as_millis()).unwrap_or(u32::MAX);
        self
    }

    /// Acquires the lock in shared mode: any number of shared holders may hold it at once. An
    /// exclusive caller waits until the last of them has released it.
    ///
    /// This is the cross-process equivalent of `tokio::sync::RwLock::read`, and a lock without `shared` is the
    /// equivalent of `write`. The library does not restrict what shared holders do.
    ///
    /// A waiting writer blocks new readers. So a task that holds a shared lock must not acquire it
    /// again: it may wait for itself until `wait` ends. A shared lock cannot become exclusive:
    /// release it first. For the other direction see [`Guard::downgrade`](crate::Guard::downgrade).
    ///
    /// Only Redis and Valkey support shared locks. On other stores the acquisition fails with
    /// [`AcquireError::Invalid`](crate::AcquireError::Invalid).
    ///
    /// Shared holders have fencing tokens of their own kind: see [`fence`](crate::fence).
    ///
    /// ```
    /// # #[cfg(feature = "test-util")] {
    /// # futures::executor::block_on(async {
    /// use quorumlock::{AcquireError, Client};
    ///
    /// let client = Client::in_memory(5);
    /// let schema = client.lock("schema");
    /// let (one, other) = (schema.clone().shared().acquire().await?, schema.clone().shared().acquire().await?);
    /// assert!(one.is_held() && other.is_held());
    /// assert!(matches!(schema.try_acquire().await, Err(AcquireError::Contended(_))));
    /// drop((one, other));
    /// let migration = schema.acquire().await?;
    /// assert!(schema.clone().shared().try_acquire().await.is_err());
    /// # drop(migration);
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// # }
    /// ```
    #[doc(alias("read", "reader"))]
    pub fn shared(mut self) -> Self {
        if let Target::Any(_) = self.target {
            self.target = Target::Invalid(set::shared_choice());
        }
        self.overrides.shared = true;
        self
    }
}
