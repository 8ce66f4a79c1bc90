//! `Lock`: describes one resource, a set or a pool, with the settings for acquiring it.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use tracing::{Instrument, warn};

use crate::api::core::Core;
use crate::api::guard::{Guard, Held};
use crate::api::overrides::Overrides;
use crate::config::whole_millis;
use crate::error::{AcquireError, ConfigError, Printable, ReleaseError, RunError};
use crate::quorum::Wait;

mod acquire;
mod all;
mod any;
mod attach;
mod attempts;
mod call;
mod long;
mod options;
mod part;
mod set;
mod skip;
mod votes;

use any::Pool;
use options::HoldOptions;
pub(crate) use options::Resource;
use part::Part;

/// Describes what to lock, and with which settings. **It holds nothing:** keeping a `Lock` in a
/// variable excludes no one. [`Lock::acquire`] returns the [`Guard`] that holds the lock, and `lock.await` is short for
/// that call.
///
/// [`Client::lock`](crate::Client::lock) creates a `Lock` for one resource,
/// [`Client::lock_all`](crate::Client::lock_all) for several at once, and
/// [`Client::semaphore`](crate::Client::semaphore) for one of several permits.
///
/// ```
/// # #[cfg(feature = "test-util")] {
/// # futures::executor::block_on(async {
/// use std::time::Duration;
/// use quorumlock::{AcquireError, Client};
///
/// let client = Client::in_memory(5);
/// let lock = client.lock("seat/12a").ttl(Duration::from_secs(5));
/// let guard = lock.acquire().await?;
/// assert!(matches!(lock.try_acquire().await, Err(AcquireError::Contended(_))));
/// guard.release().await?;
/// assert!(lock.try_acquire().await.is_ok());
/// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
/// # }
/// ```
///
/// ```
/// # #[cfg(feature = "test-util")] {
/// # futures::executor::block_on(async {
/// use std::time::Duration;
/// use quorumlock::{Client, Loss};
///
/// let lock = Client::in_memory(5).lock("job").ttl(Duration::from_secs(2)).auto_extend(false);
/// assert_eq!(lock.resource(), b"job");
/// let patient = lock.clone().wait_forever();
/// let hasty = lock.wait(Duration::from_millis(500)).max_hold(Duration::from_millis(1500));
/// let guard = hasty.acquire().await?;
/// assert!(hasty.acquire().await.is_err());
/// assert_eq!(guard.lost().await, Loss::MaxHold);
/// assert!(patient.acquire().await?.is_held());
/// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
/// # }
/// ```
#[derive(Clone)]
#[doc(alias("Mutex", "Redlock", "RwLock"))]
#[must_use = "a `Lock` holds nothing until `acquire` or `run` is called on it"]
pub struct Lock {
    target: Target,
    overrides: Overrides,
    options: Option<Arc<HoldOptions>>,
}

#[derive(Clone)]
enum Target {
    One(Part),
    /// A set of locks that are all required, sorted by key.
    All(Arc<[Part]>),
    Any(Arc<Pool>),
    /// An invalid set. The error is reported by the first acquisition.
    Invalid(ConfigError),
}

impl Lock {
    pub(crate) fn new(core: Arc<Core>, resource: &[u8]) -> Self {
        Lock::of(Target::One(Part {
            core,
            resource: resource.into(),
            overrides: None,
        }))
    }

    fn of(target: Target) -> Self {
        let overrides = Overrides::default();
        Lock {
            target,
            overrides,
            options: None,
        }
    }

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
    /// A round that is in flight at the end of the wait is completed, so the call may take one `node_timeout`
    /// longer. While the client is still connecting, a wait shorter than `node_timeout` may take as long as a single
    /// try: 2 s or twice `node_timeout`, whichever is longer.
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

    /// Sets the longest time for which the guard may hold the lock, overriding the client's `max_hold`.
    pub fn max_hold(mut self, limit: Duration) -> Self {
        self.overrides.max_hold = Some(limit);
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
    /// release it first. For the other direction see [`Guard::downgrade`].
    ///
    /// Only Redis and Valkey support shared locks. On other stores the acquisition fails with
    /// [`AcquireError::Invalid`].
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

    /// The resource to lock, or the first of several.
    #[must_use]
    pub fn resource(&self) -> &[u8] {
        let first = self.parts().first();
        first.map_or(&[], |part| &part.resource)
    }

    /// The minimum time between a failed automatic extension and the end of the lock's validity. Work that needs longer
    /// than this to stop cannot stop before the lock expires.
    ///
    /// It is the validity of a full TTL, minus `extend_every` and `node_timeout`. Without `auto_extend` it is the whole
    /// validity. For several locks it is the shortest of their values. Does no I/O.
    ///
    /// # Errors
    /// A setting of this lock is invalid.
    ///
    /// ```
    /// use std::time::Duration;
    /// use quorumlock::Client;
    ///
    /// let client = Client::open(["redis://127.0.0.1:1"])?;
    /// // 10 s − (1 % + 2 ms) − 3.333 s − 500 ms
    /// assert!(client.lock("job").notice()? > Duration::from_secs(6));
    /// # Ok::<(), quorumlock::ConfigError>(())
    /// ```
    pub fn notice(&self) -> Result<Duration, ConfigError> {
        if let Target::Invalid(error) = &self.target {
            return Err(error.clone());
        }
        self.check_options()?;
        let mut shortest = Duration::MAX;
        for part in self.parts() {
            let terms = part.spec(&part.overrides_or(&self.overrides))?.terms;
            let (timing, every) = (&terms.timing, terms.extend_every);
            let until_known = every.map_or(Duration::ZERO, |every| every + timing.node_timeout());
            shortest = shortest.min(timing.whole().saturating_sub(until_known));
        }
        Ok(shortest)
    }

    fn names(&self) -> Names<'_> {
        Names(self.parts())
    }

    fn parts(&self) -> &[Part] {
        match &self.target {
            Target::One(part) => std::slice::from_ref(part),
            Target::All(parts) => parts,
            Target::Any(pool) => &pool.parts,
            Target::Invalid(_) => &[],
        }
    }

    /// Waits for the lock and returns the guard that holds it. The wait is limited by [`Lock::wait`] or the setting
    /// `wait`, 30 seconds by default, and by [`Lock::retry_attempts`] or the setting `retry.attempts`, if one is given.
    /// Tasks of one client are served in order of arrival, and so are clients that
    /// wait in the store's queue. The lock is not reentrant: a task that acquires a lock it already holds waits for
    /// itself.
    ///
    /// For a single try see [`Lock::try_acquire`]; for work that must stop when the lock is lost see
    /// [`Lock::run`].
    ///
    /// # Errors
    /// - [`AcquireError::Contended`]: another holder had the lock for the whole wait.
    /// - [`AcquireError::Unavailable`]: too few nodes answered and had a vote.
    /// - [`AcquireError::Rejected`]: too many nodes refuse this client. Returned without waiting.
    /// - [`AcquireError::TooSlow`]: the lock was granted too late to be of use.
    /// - [`AcquireError::Invalid`]: a setting of this lock cannot be used.
    /// - [`AcquireError::Closed`]: the client was closed.
    /// - [`AcquireError::Thread`]: the operating system could not start the client's thread.
    ///
    /// Nothing is held after an error.
    ///
    /// # Cancel safety
    /// Dropping the future ends the acquisition, and releases any lock that was already granted.
    ///
    /// # Tests with a paused clock
    /// Under tokio's `start_paused = true`, a `tokio::time::timeout` around this call ends at once,
    /// although the lock is free: tokio moves its clock forward whenever it has nothing to do, and the
    /// client works on a thread of its own. Limit the time by [`Lock::wait`] instead, which uses the
    /// real clock.
    ///
    /// # Round trips
    /// One if the lock is free, occasionally two. None if another guard of this client hands the lock over. While
    /// another client holds the lock, the caller is woken by the release, and also reads the lock regularly.
    ///
    /// # Guarantee
    /// No other client holds the lock for [`Guard::remaining`], apart from the [documented
    /// exceptions](crate#guarantees). A process that is paused may wake up after that: check
    /// [`Guard::is_held`] before each step that matters.
    ///
    /// ```
    /// # #[cfg(feature = "test-util")] {
    /// # futures::executor::block_on(async {
    /// # let client = quorumlock::Client::in_memory(5);
    /// use std::time::Duration;
    ///
    /// let lock = client.lock("nightly").wait(Duration::from_secs(5));
    /// let guard = lock.acquire().await?;
    /// println!("working with token {}", guard.fencing_token());
    /// guard.release().await?;
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// # }
    /// ```
    #[doc(alias("lock", "write"))]
    pub async fn acquire(&self) -> Result<Guard, AcquireError> {
        self.claim(self.effective_wait(), None).await
    }

    fn effective_wait(&self) -> Wait {
        let usual = || self.parts().first().map(|part| part.core.settings().wait);
        self.overrides.wait.or_else(usual).unwrap_or(Wait::Forever)
    }

    /// How long [`Lock::acquire`] would wait.
    pub(crate) fn wait_limit(&self) -> Duration {
        match self.effective_wait() {
            Wait::For(limit) => limit,
            _ => Duration::MAX,
        }
    }

    /// Tries once, regardless of the setting `wait`, and returns the guard if the lock was free.
    ///
    /// If several clients try a free lock or set at the same moment, one of them gets it: they resolve a split
    /// vote within the time limit below. A node or a contender that hangs for that long can still make all of
    /// them fail.
    ///
    /// # Errors
    /// The same errors as [`Lock::acquire`], returned within `node_timeout`. While the client is still connecting, the
    /// limit is 2 s or twice `node_timeout`, whichever is longer. If the connections were idle and do not answer, a
    /// proxy may have dropped them, so the try is repeated over new connections, at most once for each node.
    ///
    /// # Cancel safety
    /// As for [`Lock::acquire`].
    ///
    /// # Round trips
    /// As for [`Lock::acquire`]. Under `fencing = false` it takes two if another client holds the lock, to learn its
    /// remaining time. A semaphore or [`Lock::any`] requests twice as many locks in each batch as in the previous one,
    /// which makes twenty round trips if all of a thousand permits are held. A set with some free locks and one held
    /// lock takes three.
    ///
    /// ```
    /// # #[cfg(feature = "test-util")] {
    /// # futures::executor::block_on(async {
    /// # let client = quorumlock::Client::in_memory(5);
    /// use quorumlock::AcquireError;
    ///
    /// match client.lock("nightly").try_acquire().await {
    ///     Ok(guard) => guard.release().await?,
    ///     Err(AcquireError::Contended(_)) => println!("another host is doing it"),
    ///     Err(error) => return Err(error.into()),
    /// }
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// # }
    /// ```
    #[doc(alias("try_lock"))]
    pub async fn try_acquire(&self) -> Result<Guard, AcquireError> {
        self.claim(Wait::For(Duration::ZERO), None).await
    }

    /// Acquires the lock, runs `work` under it, releases it, and returns what `work` returned.
    ///
    /// `work` receives a [`Held`], and is dropped at its next `await` when the lock is lost. That does not stop tasks
    /// that it has spawned, or blocking code. `work` may return any type. If it returns a `Result`, the call ends in
    /// `await??`, as with `tokio::time::timeout`: the first `?` is for the lock, the second one for the work. The
    /// future borrows the `Lock`: to spawn it,
    /// use [`Lock::run_owned`].
    ///
    /// # Errors
    /// [`RunError::Acquire`] if the lock was not acquired; the work never started.
    /// [`RunError::Lost`] if the lock was lost while the work ran; any result of the work is then discarded. A release
    /// that no quorum confirms is only logged, because the lock was held until the work ended.
    ///
    /// # Cancel safety
    /// Dropping the future drops the work and releases the lock.
    ///
    /// # Round trips
    /// Those of [`Lock::acquire`], and one for the release.
    ///
    /// ```
    /// # #[cfg(feature = "test-util")] {
    /// # futures::executor::block_on(async {
    /// use quorumlock::Client;
    ///
    /// let lock = Client::in_memory(5).lock("report");
    /// let pages = lock.run(async |held| {
    ///     assert!(held.is_held());
    ///     "12".parse::<u32>()
    /// });
    /// assert_eq!(pages.await??, 12);
    ///
    /// // With `?` in the work, Rust cannot infer the error type: name it in the last line.
    /// let doubled = lock.run(async |_held| {
    ///     let pages: u32 = "12".parse()?;
    ///     Ok::<_, std::num::ParseIntError>(2 * pages) // or `anyhow::Ok(..)`
    /// });
    /// assert_eq!(doubled.await??, 24);
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// # }
    /// ```
    #[doc(alias("with_lock", "using"))]
    pub async fn run<T, F, W>(&self, work: F) -> Result<T, RunError>
    where
        F: FnOnce(Held) -> W,
        W: Future<Output = T>,
    {
        let span = acquire::run_span(&self.names());
        let run = async { self.run_with(self.acquire().await?, work).await };
        let outcome = run.instrument(span.clone()).await;
        acquire::record_run(&span, outcome.as_ref().err());
        outcome
    }

    /// As [`Lock::run`], but the future owns the `Lock`, so it can be spawned.
    ///
    /// # Errors
    /// As for [`Lock::run`].
    ///
    /// # Cancel safety
    /// Dropping the future, or aborting its task, drops the work and releases the lock.
    ///
    /// ```
    /// # #[cfg(feature = "test-util")]
    /// # tokio::runtime::Runtime::new().unwrap().block_on(async {
    /// # let client = quorumlock::Client::in_memory(5);
    /// let task = tokio::spawn(client.lock("report").run_owned(async |_held| 12));
    /// assert_eq!(task.await??, 12);
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// ```
    #[doc(alias("spawn"))]
    pub async fn run_owned<T, F, W>(self, work: F) -> Result<T, RunError>
    where
        F: FnOnce(Held) -> W,
        W: Future<Output = T>,
    {
        self.run(work).await
    }

    /// The part of [`Lock::run`] that follows the acquisition.
    pub(crate) async fn run_with<T, F, W>(&self, guard: Guard, work: F) -> Result<T, RunError>
    where
        F: FnOnce(Held) -> W,
        W: Future<Output = T>,
    {
        let output = guard.until_lost(work(guard.held())).await;
        let output = output.map_err(RunError::Lost)?;
        match guard.release().await {
            Ok(()) => {}
            Err(ReleaseError::Lost(loss)) => return Err(RunError::Lost(loss)),
            Err(error @ ReleaseError::Unconfirmed { .. }) => {
                warn!(resource = %self.names(), %error, "released without a quorum");
            }
        }
        Ok(output)
    }
}

/// `lock.await` is [`Lock::acquire`].
impl IntoFuture for Lock {
    type Output = Result<Guard, AcquireError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { self.acquire().await })
    }
}

/// Displays the first few resources of a lock.
struct Names<'a>(&'a [Part]);

impl fmt::Display for Names<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const MAX_SHOWN: usize = 3;
        let mut before = "";
        for part in self.0.iter().take(MAX_SHOWN) {
            write!(f, "{before}{}", Printable(&part.resource))?;
            before = ", ";
        }
        match self.0.len().saturating_sub(MAX_SHOWN) {
            0 => Ok(()),
            more => write!(f, " and {more} more"),
        }
    }
}

impl fmt::Debug for Lock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match &self.target {
            Target::One(_) => "resource",
            Target::All(_) => "all",
            Target::Any(_) => "any",
            Target::Invalid(error) => return f.debug_tuple("Lock").field(error).finish(),
        };
        f.debug_struct("Lock")
            .field(kind, &format_args!("{}", self.names()))
            .finish_non_exhaustive()
    }
}
