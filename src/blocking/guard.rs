//! The blocking guard.

use std::time::Duration;

use super::wait::{wait, wait_for};
use crate::api::guard;
use crate::api::guard::Held;
use crate::api::ticket::LeaseTicket;
use crate::error::{DetachError, ExtendError, Loss, LossCause, ReleaseError, RunError};
use crate::quorum::FencingToken;

/// A held lock: [`quorumlock::Guard`](crate::Guard) with calls that block.
///
/// The client's thread extends the lock, regardless of what the guard's own thread does. Dropping the guard starts the
/// release, and [`Guard::release`] also waits for the result. A drop blocks only if the `Client` and all its `Lock`
/// values are already dropped: the last guard then waits up to half a second for the release to be sent.
///
/// ```
/// # #[cfg(feature = "test-util")] {
/// # (|| {
/// use std::time::Duration;
/// use quorumlock::blocking::Client;
///
/// let guard = Client::in_memory(5).lock("ledger").acquire()?;
/// assert!(guard.is_held() && guard.remaining() > Duration::from_secs(9));
/// drop(guard); // Releases the lock.
/// # Ok::<(), Box<dyn std::error::Error>>(()) })().unwrap();
/// # }
/// ```
#[derive(Debug)]
#[must_use = "dropping the guard releases the lock; write `let _guard =`, because `let _ =` drops it at once"]
pub struct Guard {
    guard: guard::Guard,
}

impl Guard {
    /// The locked resource, or the first of several. See [`Guard::resources`].
    ///
    /// ```
    /// # #[cfg(feature = "test-util")] {
    /// let guard = quorumlock::blocking::Client::in_memory(3).lock("job").acquire().unwrap();
    /// assert_eq!(guard.resource(), b"job");
    /// # }
    /// ```
    #[must_use]
    pub fn resource(&self) -> &[u8] {
        self.guard.resource()
    }

    /// Keeps the lock taken for `minimum` from now: [`Guard::keep_at_least`](crate::Guard::keep_at_least).
    ///
    /// # Errors
    /// As for the async call.
    pub fn keep_at_least(&self, minimum: Duration) -> Result<(), ExtendError> {
        wait(self.guard.keep_at_least(minimum))
    }

    /// The remaining minimum hold time: see [`Guard::minimum_left`](crate::Guard::minimum_left).
    #[must_use]
    pub fn minimum_left(&self) -> Duration {
        self.guard.minimum_left()
    }

    /// All locked resources: [`Guard::resources`](crate::Guard::resources).
    ///
    /// ```
    /// # #[cfg(feature = "test-util")] {
    /// let guard = quorumlock::blocking::Client::in_memory(3).lock("job").acquire().unwrap();
    /// assert_eq!(guard.resources(), [b"job"]);
    /// # }
    /// ```
    #[must_use]
    pub fn resources(&self) -> Vec<&[u8]> {
        self.guard.resources()
    }

    /// The fencing token of this hold. For its order among holders, see
    /// [`Guard::fencing_token`](crate::Guard::fencing_token). Does no I/O.
    ///
    /// ```
    /// # #[cfg(feature = "test-util")] {
    /// # (|| {
    /// use quorumlock::{blocking::Client, fence::Highest};
    ///
    /// let (lock, ledger) = (Client::in_memory(5).lock("ledger"), Highest::new());
    /// let stale = lock.acquire()?.fencing_token();
    /// let guard = lock.acquire()?;
    /// assert!(guard.fencing_token() > stale);
    /// assert!(ledger.write(guard.fencing_token(), || "ours").is_ok());
    /// assert!(ledger.write(stale, || "too late").is_err());
    /// # Ok::<(), quorumlock::AcquireError>(()) })().unwrap();
    /// # }
    /// ```
    #[must_use]
    pub fn fencing_token(&self) -> FencingToken {
        self.guard.fencing_token()
    }

    /// Whether the lock is still held: [`Guard::is_held`](crate::Guard::is_held). Does no I/O and does not
    /// block.
    ///
    /// ```
    /// # #[cfg(feature = "test-util")] {
    /// use std::time::Duration;
    /// use quorumlock::testing::{Clock, Cluster};
    /// use quorumlock::blocking::Client;
    ///
    /// let clock = Clock::new();
    /// let client = Client::from(Cluster::with_clock(3, &clock).client());
    /// let guard = client.lock("job").auto_extend(false).acquire().unwrap();
    /// assert!(guard.is_held());
    /// clock.advance(Duration::from_secs(10));
    /// assert!(!guard.is_held());
    /// # }
    /// ```
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.guard.is_held()
    }

    /// The time left unless the lock is extended, or zero once the lock is lost. Does no I/O.
    ///
    /// ```
    /// # #[cfg(feature = "test-util")] {
    /// use std::time::Duration;
    /// use quorumlock::blocking::Client;
    ///
    /// let guard = Client::in_memory(3).lock("job").acquire().unwrap();
    /// // A TTL of 10 s, less 1 % and 2 ms.
    /// assert!(guard.remaining() <= Duration::from_millis(9_898));
    /// # }
    /// ```
    #[must_use]
    pub fn remaining(&self) -> Duration {
        self.guard.remaining()
    }

    /// Why the lock was lost, or `None` while it is held. Does no I/O and does not block.
    ///
    /// ```
    /// # #[cfg(feature = "test-util")] {
    /// use quorumlock::{Loss, blocking::Client};
    ///
    /// let client = Client::in_memory(3);
    /// let guard = client.lock("job").acquire().unwrap();
    /// assert_eq!(guard.loss(), None);
    /// client.close().unwrap();
    /// assert_eq!(guard.loss(), Some(Loss::Closed));
    /// # }
    /// ```
    #[must_use]
    pub fn loss(&self) -> Option<Loss> {
        self.guard.loss()
    }

    /// What the client saw when it lost the lock, or `None` while the lock is held: see
    /// [`Guard::loss_cause`](crate::Guard::loss_cause).
    ///
    /// ```
    /// # #[cfg(feature = "test-util")] {
    /// let guard = quorumlock::blocking::Client::in_memory(3).lock("job").acquire().unwrap();
    /// assert!(guard.loss_cause().is_none());
    /// # }
    /// ```
    #[must_use]
    pub fn loss_cause(&self) -> Option<LossCause> {
        wait(self.guard.loss_cause())
    }

    /// Blocks until the lock is lost and returns the reason, or returns `None` after `limit` on the boot-time clock.
    /// [`Duration::MAX`] means no limit. It returns no later than the end of validity, whether or not any node answers.
    ///
    /// ```
    /// # #[cfg(feature = "test-util")] {
    /// use std::time::Duration;
    /// use quorumlock::blocking::Client;
    ///
    /// let guard = Client::in_memory(3).lock("job").acquire().unwrap();
    /// assert_eq!(guard.wait_lost(Duration::from_millis(10)), None);
    /// # }
    /// ```
    #[must_use = "nothing is known of the lock unless it is looked at"]
    pub fn wait_lost(&self, limit: Duration) -> Option<Loss> {
        wait_for(self.guard.lost(), limit)
    }

    /// Returns a read-only view of this hold, which can be cloned and passed to other threads. The view does not delay
    /// the guard's release.
    ///
    /// ```
    /// # #[cfg(feature = "test-util")] {
    /// let guard = quorumlock::blocking::Client::in_memory(3).lock("job").acquire().unwrap();
    /// let held = guard.held();
    /// assert!(held.is_held());
    /// drop(guard);
    /// assert!(!held.is_held());
    /// # }
    /// ```
    #[must_use]
    pub fn held(&self) -> Held {
        self.guard.held()
    }

    /// Extends the lock to a full lease from now, and blocks until a quorum has confirmed it. Not needed while the guard
    /// extends the lock automatically.
    ///
    /// # Errors
    /// As for [`Guard::extend`](crate::Guard::extend).
    ///
    /// # Examples
    ///
    /// ```
    /// # #[cfg(feature = "test-util")] {
    /// # (|| {
    /// let guard = quorumlock::blocking::Client::in_memory(3).lock("job").acquire().unwrap();
    /// guard.extend()?;
    /// # Ok::<(), quorumlock::ExtendError>(()) })().unwrap();
    /// # }
    /// ```
    pub fn extend(&self) -> Result<(), ExtendError> {
        wait(self.guard.extend())
    }

    /// Like [`Guard::extend`], but with the given TTL. The lease is never shortened.
    ///
    /// # Errors
    /// As for [`Guard::extend`], and [`ExtendError::Invalid`] for a TTL that cannot be used.
    ///
    /// # Examples
    ///
    /// ```
    /// # #[cfg(feature = "test-util")] {
    /// # (|| {
    /// use std::time::Duration;
    /// use quorumlock::blocking::Client;
    ///
    /// let guard = Client::in_memory(3).lock("job").acquire().unwrap();
    /// guard.extend_to(Duration::from_secs(40))?;
    /// assert!(guard.remaining() > Duration::from_secs(38));
    /// # Ok::<(), quorumlock::ExtendError>(()) })().unwrap();
    /// # }
    /// ```
    pub fn extend_to(&self, ttl: Duration) -> Result<(), ExtendError> {
        wait(self.guard.extend_to(ttl))
    }

    /// Turns an exclusive lock into a shared one atomically: see [`Guard::downgrade`](crate::Guard::downgrade).
    ///
    /// # Errors
    /// As for the async call: [`ExtendError::Unconfirmed`], [`ExtendError::Lost`], [`ExtendError::Invalid`].
    ///
    /// # Examples
    ///
    /// ```
    /// # #[cfg(feature = "test-util")] {
    /// # (|| {
    /// use quorumlock::blocking::Client;
    ///
    /// let schema = Client::in_memory(3).lock("schema");
    /// let mut guard = schema.acquire().unwrap();
    /// guard.downgrade()?;
    /// assert!(schema.shared().try_acquire().is_ok());
    /// # Ok::<(), quorumlock::ExtendError>(()) })().unwrap();
    /// # }
    /// ```
    pub fn downgrade(&mut self) -> Result<(), ExtendError> {
        wait(self.guard.downgrade())
    }

    /// Gives up the guard without releasing the lock. The lock stays held for [`Guard::remaining`],
    /// and the ticket's owner can take it over with [`Client::attach`](super::Client::attach). Blocks for up to
    /// `node_timeout` while the fencing token is stored on the nodes.
    ///
    /// # Errors
    /// As for [`Guard::detach`](crate::Guard::detach).
    ///
    /// # Examples
    ///
    /// ```
    /// # #[cfg(feature = "test-util")] {
    /// let lock = quorumlock::blocking::Client::in_memory(3).lock("seat/12a");
    /// let ticket = lock.acquire().unwrap().detach().unwrap();
    /// assert_eq!(ticket.resource(), b"seat/12a");
    /// assert!(lock.try_acquire().is_err());
    /// # }
    /// ```
    pub fn detach(self) -> Result<LeaseTicket, DetachError> {
        wait(self.guard.detach())
    }

    /// Releases the lock on all nodes, and blocks until a quorum has confirmed it, or until so many
    /// nodes have failed that no quorum is possible. [`Guard::release`](crate::Guard::release) says what `Ok` means.
    ///
    /// # Errors
    /// As for [`Guard::release`](crate::Guard::release): the lock was lost earlier, or the release was not confirmed in
    /// time.
    ///
    /// # Examples
    ///
    /// ```
    /// # #[cfg(feature = "test-util")] {
    /// let guard = quorumlock::blocking::Client::in_memory(3).lock("job").acquire().unwrap();
    /// if let Err(quorumlock::ReleaseError::Lost(loss)) = guard.release() {
    ///     eprintln!("another holder may have worked meanwhile: {loss}");
    /// }
    /// # }
    /// ```
    pub fn release(self) -> Result<(), ReleaseError> {
        wait(self.guard.release())
    }

    /// Runs `work` under the lock on this thread, releases the lock, and returns what `work` returned. This is the part
    /// of [`Lock::run`](super::Lock::run) that follows the acquisition.
    ///
    /// `work` is not interrupted when the lock is lost, so it must check [`Held::is_held`] before each step that
    /// matters.
    ///
    /// # Errors
    /// As for [the async call](crate::Guard::run).
    ///
    /// # Examples
    ///
    /// ```
    /// # #[cfg(feature = "test-util")] {
    /// let guard = quorumlock::blocking::Client::in_memory(3).lock("report").acquire().unwrap();
    /// let pages = guard.run(|held| (1..=12).take_while(|_page| held.is_held()).count());
    /// assert_eq!(pages.unwrap(), 12);
    /// # }
    /// ```
    pub fn run<T, F>(self, work: F) -> Result<T, RunError>
    where
        F: FnOnce(Held) -> T,
    {
        wait(self.guard.run(async |held| work(held)))
    }

    /// The same guard with async calls.
    ///
    /// ```
    /// # #[cfg(feature = "test-util")] {
    /// use quorumlock::blocking::{Client, wait};
    ///
    /// let client = Client::in_memory(3);
    /// let guard = client.lock("job").acquire().unwrap();
    /// let label = wait(client.as_async().label(guard.as_async())).unwrap();
    /// assert!(wait(label.write("since noon")) >= 2);
    /// # }
    /// ```
    pub fn as_async(&self) -> &guard::Guard {
        &self.guard
    }
}

impl From<guard::Guard> for Guard {
    fn from(guard: guard::Guard) -> Self {
        Guard { guard }
    }
}

impl From<Guard> for guard::Guard {
    fn from(guard: Guard) -> Self {
        guard.guard
    }
}
