//! The blocking lock.

use std::time::Duration;

use super::{Guard, wait};
use crate::api::guard::Held;
use crate::api::lock;
use crate::error::{AcquireError, ConfigError, RunError};

/// Describes what to lock: [`quorumlock::Lock`](crate::Lock) with calls that block. Holds nothing
/// by itself.
///
/// ```
/// # #[cfg(feature = "test-util")] {
/// # (|| {
/// use std::time::Duration;
/// use quorumlock::{AcquireError, blocking::Client};
///
/// let lock = Client::in_memory(5).lock("seat/12a").ttl(Duration::from_secs(5));
/// let guard = lock.acquire()?;
/// assert!(matches!(lock.try_acquire(), Err(AcquireError::Contended(_))));
/// drop(guard); // Releases the lock.
/// assert!(lock.acquire().is_ok());
/// # Ok::<(), Box<dyn std::error::Error>>(()) })().unwrap();
/// # }
/// ```
#[derive(Clone, Debug)]
#[must_use = "a `Lock` holds nothing until `acquire` or `run` is called on it"]
pub struct Lock {
    pub(super) lock: lock::Lock,
}

impl Lock {
    /// Blocks until the lock is acquired, and returns the guard that holds it. The wait is limited
    /// by [`Lock::wait`] or the setting `wait`, 30 seconds by default, and by `retry.attempts`. Threads and tasks of one
    /// client are served in order of arrival.
    ///
    /// For a single try see [`Lock::try_acquire`]; for work that is one closure see [`Lock::run`].
    ///
    /// # Errors
    /// Those of [`Lock::acquire`](crate::Lock::acquire), including [`AcquireError::Closed`] if another thread closes
    /// the client during the call. Nothing is held after an error, and partial grants are released.
    ///
    /// # Guarantee
    /// As for [the async call](crate::Lock::acquire): check [`Guard::is_held`] before each step that matters.
    ///
    /// # Examples
    ///
    /// ```
    /// # #[cfg(feature = "test-util")] {
    /// # (|| {
    /// use quorumlock::blocking::Client;
    ///
    /// let guard = Client::in_memory(5).lock("nightly").acquire()?;
    /// assert!(guard.is_held());
    /// # Ok::<(), quorumlock::AcquireError>(()) })().unwrap();
    /// # }
    /// ```
    pub fn acquire(&self) -> Result<Guard, AcquireError> {
        wait(self.lock.acquire()).map(Guard::from)
    }

    /// Tries once, regardless of the setting `wait`, and returns the guard if the lock was free.
    ///
    /// # Errors
    /// The same errors as [`Lock::acquire`], within the time limit of [the async call](crate::Lock::try_acquire).
    ///
    /// # Examples
    ///
    /// ```
    /// # #[cfg(feature = "test-util")] {
    /// use quorumlock::{AcquireError, blocking::Client};
    ///
    /// let lock = Client::in_memory(5).lock("nightly");
    /// let guard = lock.try_acquire().unwrap();
    /// assert!(matches!(lock.try_acquire(), Err(AcquireError::Contended(_))));
    /// # drop(guard);
    /// # }
    /// ```
    pub fn try_acquire(&self) -> Result<Guard, AcquireError> {
        wait(self.lock.try_acquire()).map(Guard::from)
    }

    /// Acquires the lock, runs `work` under it on this thread, releases it, and returns what `work`
    /// returned. The lock is also released if `work` panics.
    ///
    /// `work` is not interrupted when the lock is lost, so it must check [`Held::is_held`] before each step that
    /// matters.
    ///
    /// # Errors
    /// As for [the async call](crate::Lock::run). After [`RunError::Lost`] the result of the work is discarded.
    ///
    /// # Examples
    ///
    /// ```
    /// # #[cfg(feature = "test-util")] {
    /// use quorumlock::blocking::Client;
    ///
    /// let pages = Client::in_memory(5).lock("report").run(|held| {
    ///     (1..=12).take_while(|_page| held.is_held()).count()
    /// });
    /// assert_eq!(pages.unwrap(), 12);
    /// # }
    /// ```
    pub fn run<T, F>(&self, work: F) -> Result<T, RunError>
    where
        F: FnOnce(Held) -> T,
    {
        wait(self.lock.run(async |held| work(held)))
    }

    /// As [`Lock::run`], but does not wait for a holder: it returns `None` without starting `work` if there is one.
    ///
    /// If the work returns a `Result`, end the call with `?.transpose()?`. A single `?` drops the work's error.
    ///
    /// # Errors
    /// As for [the async call](crate::Lock::try_run).
    ///
    /// # Examples
    ///
    /// ```
    /// # #[cfg(feature = "test-util")] {
    /// let lock = quorumlock::blocking::Client::in_memory(5).lock("refresh");
    /// let refresh = |_held| "7".parse::<u32>();
    /// assert_eq!(lock.try_run(refresh)?.transpose()?, Some(7));
    /// let _guard = lock.acquire()?;
    /// assert_eq!(lock.try_run(refresh)?.transpose()?, None);
    /// # }
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn try_run<T, F>(&self, work: F) -> Result<Option<T>, RunError>
    where
        F: FnOnce(Held) -> T,
    {
        wait(self.lock.try_run(async |held| work(held)))
    }

    /// Sets how long the lock lasts unless it is extended: see [`Lock::ttl`](crate::Lock::ttl).
    ///
    /// ```
    /// # #[cfg(feature = "test-util")] {
    /// use std::time::Duration;
    /// use quorumlock::blocking::Client;
    ///
    /// let lock = Client::in_memory(3).lock("job").ttl(Duration::from_secs(2));
    /// assert!(lock.acquire().unwrap().remaining() < Duration::from_secs(2));
    /// # }
    /// ```
    pub fn ttl(self, ttl: Duration) -> Self {
        self.lock.ttl(ttl).into()
    }

    /// How long [`Lock::acquire`] blocks, at most: [`Lock::wait`](crate::Lock::wait). Zero makes
    /// a single try, as [`Lock::try_acquire`] does.
    ///
    /// ```
    /// # #[cfg(feature = "test-util")] {
    /// use std::time::Duration;
    /// use quorumlock::{AcquireError, blocking::Client};
    ///
    /// let lock = Client::in_memory(3).lock("job").wait(Duration::from_millis(500));
    /// let guard = lock.acquire().unwrap();
    /// assert!(matches!(lock.acquire(), Err(AcquireError::Contended(_))));
    /// # drop(guard);
    /// # }
    /// ```
    pub fn wait(self, limit: Duration) -> Self {
        self.lock.wait(limit).into()
    }

    /// Makes [`Lock::acquire`] block without a time limit: see [`Lock::wait_forever`](crate::Lock::wait_forever).
    ///
    /// ```
    /// # #[cfg(feature = "test-util")] {
    /// use quorumlock::blocking::Client;
    ///
    /// let lock = Client::in_memory(3).lock("job").wait_forever();
    /// let guard = lock.acquire().unwrap();
    /// let next = std::thread::spawn(move || lock.acquire().unwrap());
    /// drop(guard);
    /// assert!(next.join().unwrap().is_held());
    /// # }
    /// ```
    pub fn wait_forever(self) -> Self {
        self.lock.wait_forever().into()
    }

    /// Sets how many attempts [`Lock::acquire`] makes: see [`Lock::retry_attempts`](crate::Lock::retry_attempts).
    ///
    /// ```
    /// # #[cfg(feature = "test-util")] {
    /// let lock = quorumlock::blocking::Client::in_memory(3).lock("job").retry_attempts(3);
    /// let guard = lock.acquire().unwrap();
    /// assert!(lock.acquire().unwrap_err().is_contended());
    /// # drop(guard);
    /// # }
    /// ```
    pub fn retry_attempts(self, attempts: u32) -> Self {
        self.lock.retry_attempts(attempts).into()
    }

    /// Lifts the client's `retry.attempts` for this lock, so that only [`Lock::wait`] limits [`Lock::acquire`].
    pub fn unlimited_attempts(self) -> Self {
        self.lock.unlimited_attempts().into()
    }

    /// Whether the guard extends itself: [`Lock::auto_extend`](crate::Lock::auto_extend).
    ///
    /// ```
    /// # #[cfg(feature = "test-util")] {
    /// use std::time::Duration;
    /// use quorumlock::{Loss, blocking::Client};
    ///
    /// let lock = Client::in_memory(3).lock("job").ttl(Duration::from_secs(1));
    /// let guard = lock.auto_extend(false).acquire().unwrap();
    /// assert_eq!(guard.wait_lost(Duration::from_secs(10)), Some(Loss::Expired));
    /// # }
    /// ```
    pub fn auto_extend(self, yes: bool) -> Self {
        self.lock.auto_extend(yes).into()
    }

    /// Sets whether leases may be longer than `max_ttl`: see [`Lock::long_leases`](crate::Lock::long_leases).
    pub fn long_leases(self, yes: bool) -> Self {
        self.lock.long_leases(yes).into()
    }

    /// Sets the longest time for which the guard may hold the lock: see [`Lock::max_hold`](crate::Lock::max_hold).
    ///
    /// ```
    /// # #[cfg(feature = "test-util")] {
    /// use std::time::Duration;
    /// use quorumlock::{Loss, blocking::Client};
    ///
    /// let lock = Client::in_memory(3).lock("job").max_hold(Duration::from_secs(1));
    /// let guard = lock.acquire().unwrap();
    /// assert_eq!(guard.wait_lost(Duration::from_secs(10)), Some(Loss::MaxHold));
    /// # }
    /// ```
    pub fn max_hold(self, limit: Duration) -> Self {
        self.lock.max_hold(limit).into()
    }

    /// Acquires the lock in shared mode: [`Lock::shared`](crate::Lock::shared).
    ///
    /// ```
    /// # #[cfg(feature = "test-util")] {
    /// use quorumlock::blocking::Client;
    ///
    /// let schema = Client::in_memory(3).lock("schema");
    /// let (one, other) = (schema.clone().shared().acquire(), schema.clone().shared().acquire());
    /// assert!(one.is_ok() && other.is_ok() && schema.try_acquire().is_err());
    /// # }
    /// ```
    pub fn shared(self) -> Self {
        self.lock.shared().into()
    }

    /// The resource to lock, or the first of several.
    ///
    /// ```
    /// use quorumlock::blocking::Client;
    ///
    /// let client = Client::open(["redis://a"])?;
    /// assert_eq!(client.lock("job").resource(), b"job");
    /// # Ok::<(), quorumlock::ConfigError>(())
    /// ```
    #[must_use]
    pub fn resource(&self) -> &[u8] {
        self.lock.resource()
    }

    /// The minimum time between a failed automatic extension and the end of the lock's validity: see
    /// [`Lock::notice`](crate::Lock::notice). Work that checks [`Held::is_held`] at shorter intervals can stop in time.
    /// Does no I/O.
    ///
    /// # Errors
    /// A setting of this lock is invalid.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    /// use quorumlock::blocking::Client;
    ///
    /// let client = Client::open(["redis://127.0.0.1:1"])?;
    /// assert!(client.lock("job").notice()? > Duration::from_secs(6));
    /// # Ok::<(), quorumlock::ConfigError>(())
    /// ```
    pub fn notice(&self) -> Result<Duration, ConfigError> {
        self.lock.notice()
    }

    /// Like [`Lock::acquire`], but reports contention only if a quorum of nodes shows a holder: see
    /// [`Lock::acquire_unless_held`](crate::Lock::acquire_unless_held).
    ///
    /// # Errors
    /// As for the async call.
    pub fn acquire_unless_held(&self) -> Result<Guard, AcquireError> {
        wait(self.lock.acquire_unless_held()).map(Guard::from)
    }

    /// Waits up to `limit` for restarted nodes: [`Lock::wait_for_votes`](crate::Lock::wait_for_votes).
    pub fn wait_for_votes(self, limit: Duration) -> Self {
        self.lock.wait_for_votes(limit).into()
    }

    /// Combines several locks into a set that is held as a whole: see [`Lock::all`](crate::Lock::all).
    ///
    /// ```
    /// # #[cfg(feature = "test-util")] {
    /// use quorumlock::blocking::{Client, Lock};
    ///
    /// let (old, new) = (Client::in_memory(3), Client::in_memory(3));
    /// let guard = Lock::all([old.lock("job"), new.lock("job")]).acquire().unwrap();
    /// assert!(new.lock("job").try_acquire().is_err());
    /// # drop(guard);
    /// # }
    /// ```
    pub fn all(locks: impl IntoIterator<Item = Lock>) -> Lock {
        lock::Lock::all(locks.into_iter().map(|lock| lock.lock)).into()
    }

    /// Combines several locks into a pool, of which the caller gets any one: see [`Lock::any`](crate::Lock::any).
    ///
    /// ```
    /// # #[cfg(feature = "test-util")] {
    /// use quorumlock::blocking::{Client, Lock};
    ///
    /// let client = Client::in_memory(3);
    /// let gpu = Lock::any(["gpu/0", "gpu/1"].map(|name| client.lock(name)));
    /// println!("works on {:?}", gpu.acquire().unwrap().resource());
    /// # }
    /// ```
    pub fn any(locks: impl IntoIterator<Item = Lock>) -> Lock {
        lock::Lock::any(locks.into_iter().map(|lock| lock.lock)).into()
    }
}

impl From<lock::Lock> for Lock {
    fn from(lock: lock::Lock) -> Self {
        Lock { lock }
    }
}
