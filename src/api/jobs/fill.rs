//! Waits until a lock is free without acquiring it. `fill_once` uses that wait to let one caller fill a cache (P37).

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{Either, select};
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};

use super::observer::{Interest, Observation, Observer, not_awaited};
use crate::api::admin::LockState;
use crate::api::background;
use crate::api::broadcast::Broadcaster;
use crate::api::core::try_limit;
use crate::api::guard::Held;
use crate::api::lock::{Lock, Resource};
use crate::api::retries::Retries;
use crate::error::{AcquireError, Attempt, Headline, NodeVote, RunError, Vote};
use crate::proto::{FaultKind, KeyState};
use crate::quorum::{Jitter, Retry};

/// The pauses between attempts at a lock that looks free and cannot be acquired.
const RETRY: Retry = Retry::doubling(
    Duration::from_millis(4),
    Duration::from_millis(250),
    Jitter::Full,
);

/// The channel on which one waiting caller receives each newly read state of the lock.
type Waiter = UnboundedSender<Arc<Observation>>;

impl Lock {
    /// Waits until the lock has no holder, without acquiring it. All callers that wait are woken
    /// together, and those of one client share one subscription and one read.
    ///
    /// `Ok` means that the lock was free at some moment during the call. It may be held again by the
    /// time the call returns, and a lock that is handed from waiter to waiter may never be seen free.
    /// The wait is limited by [`Lock::wait`] or the setting `wait`, and not by a number of attempts.
    ///
    /// # Errors
    /// [`AcquireError::Contended`] or [`AcquireError::Unavailable`] at the end of the wait,
    /// [`AcquireError::Invalid`] for a set or a shared lock, and otherwise as for [`Lock::acquire`].
    ///
    /// # Cancel safety
    /// Dropping the future has no effect.
    ///
    /// # Examples
    ///
    /// ```
    /// # #[cfg(feature = "test-util")] {
    /// # futures::executor::block_on(async {
    /// # let client = quorumlock::Client::in_memory(5);
    /// // Start serving only when no migration is running.
    /// client.lock("migration").wait_until_free().await?;
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// # }
    /// ```
    #[doc(alias = "wait_for_unlock")]
    pub fn wait_until_free(&self) -> impl Future<Output = Result<(), AcquireError>> + use<> {
        let lock = self.clone();
        async move {
            let resource = lock.single("wait_until_free")?;
            wait_until_free(&resource, lock.wait_limit()).await
        }
    }

    /// Returns a value from your cache. On a miss, only one caller across all processes computes the value.
    ///
    /// `look` reads the cache. On a miss, one caller gets the lock, calls `look` again, and runs `fill`, which must
    /// store the value in the cache before returning it. The other callers wait until the lock is free, and then all
    /// call `look` again. If `fill` fails or its process dies, one of those callers takes over. The value itself never
    /// passes through the lock's store.
    ///
    /// A caller whose wait fails calls `look` once more before it gives up. With [`Lock::at_least`] the lock stays taken
    /// after the fill, so waiting callers get the value only when that time or their wait ends.
    ///
    /// The call ends in `await??`: the first `?` is for the lock, the second for the closures.
    ///
    /// # Errors
    /// [`RunError::Acquire`] as for [`Lock::wait_until_free`]; the limit `wait` applies to the whole call.
    /// [`RunError::Lost`] if the lock was lost while `fill` ran, which stops it as in [`Lock::run`].
    ///
    /// # Cancel safety
    /// Dropping the future drops `fill` and releases the lock, so that another caller takes over.
    ///
    /// # Round trips
    /// None on a hit.
    ///
    /// # Examples
    ///
    /// ```
    /// # #[cfg(feature = "test-util")] {
    /// # futures::executor::block_on(async {
    /// # let client = quorumlock::Client::in_memory(5);
    /// let cache = std::sync::OnceLock::new();
    /// let look = || async { std::io::Result::Ok(cache.get().copied()) };
    /// let fill = async |_held| Ok(*cache.get_or_init(|| 6 * 7));
    /// assert_eq!(client.lock("answer").fill_once(look, fill).await??, 42);
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// # }
    /// ```
    #[doc(alias("single_flight", "stampede", "get_or_insert_with"))]
    pub fn fill_once<T, E, L, LW, F, FW>(
        &self,
        mut look: L,
        fill: F,
    ) -> impl Future<Output = Result<Result<T, E>, RunError>> + use<T, E, L, LW, F, FW>
    where
        L: FnMut() -> LW,
        LW: Future<Output = Result<Option<T>, E>>,
        F: FnOnce(Held) -> FW,
        FW: Future<Output = Result<T, E>>,
    {
        let lock = self.clone();
        async move {
            let resource = lock.single("fill_once").map_err(AcquireError::from)?;
            let mut retries = Retries::new(&resource.core, RETRY, lock.wait_limit());
            let mut has_waited = false;
            let guard = loop {
                if let Some(found) = look().await.transpose() {
                    return Ok(found);
                }
                if has_waited {
                    // The lock became free but the cache is still empty. Either the caller that ran `fill` failed, or
                    // several callers tried the lock at once and none got it. A random pause lets one caller win.
                    retries.pause().await?;
                }
                let waited = match lock.try_acquire().await {
                    Ok(guard) => break guard,
                    Err(error) if error.is_retryable() && !retries.left().is_zero() => {
                        retries.note(&error);
                        wait_until_free(&resource, retries.left()).await
                    }
                    Err(error) => Err(error),
                };
                if let Err(error) = waited {
                    // The lock can outlast the fill: it may have `at_least`, or its release may have failed.
                    return look().await.transpose().ok_or(error.into());
                }
                has_waited = true;
            };
            let look_or_fill = |held| async move {
                // The previous holder may have filled the cache since this caller looked.
                if let Some(found) = look().await.transpose() {
                    return found;
                }
                fill(held).await
            };
            lock.run_with(guard, look_or_fill).await
        }
    }
}

async fn wait_until_free(resource: &Resource, limit: Duration) -> Result<(), AcquireError> {
    let nodes = Broadcaster::start(&resource.core)?;
    let started = nodes.now();
    let (waiter, mut observations) = mpsc::unbounded_channel();
    let group = join_group(resource)?;
    let _ = group.send(waiter);
    // The first read may outlast the wait by as much as a round of `acquire`, so that a zero wait still reads the lock.
    let first_limit = if limit < nodes.node_timeout {
        try_limit(nodes.node_timeout)
    } else {
        limit.saturating_add(nodes.node_timeout)
    };
    let mut next = match select(pin!(observations.recv()), pin!(nodes.sleep(first_limit))).await {
        Either::Left((received, _)) => received,
        Either::Right((slept, _)) => {
            slept?;
            Some(Arc::new(Observation::unanswered(&nodes).await))
        }
    };
    let mut timeout = pin!(nodes.sleep(limit.saturating_sub(nodes.now().since(started))));
    loop {
        let observation = next.filter(|_| !resource.core.is_closed());
        let observation = observation.ok_or(AcquireError::Closed)?;
        if observation.state == LockState::Free {
            return Ok(());
        }
        if !is_rejected(&nodes, &observation) {
            match select(timeout.as_mut(), pin!(observations.recv())).await {
                Either::Left((slept, _)) => slept?,
                Either::Right((received, _)) => {
                    next = received;
                    continue;
                }
            }
        }
        let waited = nodes.now().since(started);
        return Err(not_free(resource, &nodes, &observation, waited));
    }
}

/// Returns the channel on which callers register with the client's observer task for this lock, and starts that task if
/// none is running. The task ends when the last caller drops the channel.
fn join_group(resource: &Resource) -> Result<Arc<UnboundedSender<Waiter>>, AcquireError> {
    let engine = resource.core.engine()?;
    Ok(engine.shared(&resource.key, || {
        let (inlet, arrivals) = mpsc::unbounded_channel();
        let observer = Observer::start(resource, &engine, Interest::Release);
        background::spawn(observe(observer, arrivals));
        inlet
    }))
}

async fn observe(observer: Observer, mut arrivals: UnboundedReceiver<Waiter>) {
    let mut waiters = Vec::from_iter(arrivals.recv().await);
    while !arrivals.is_closed() {
        // Add new callers before the read starts. A caller must not receive a read that started before its call,
        // because that result may be stale.
        waiters.extend(std::iter::from_fn(|| arrivals.try_recv().ok()));
        let observation = Arc::new(observer.read().await);
        waiters.retain(|waiter| waiter.send(Arc::clone(&observation)).is_ok());
        let changed = observer.changed(&observation.state, Duration::MAX);
        match select(pin!(changed), pin!(arrivals.recv())).await {
            Either::Left((Ok(()), _)) => {}
            Either::Right((Some(waiter), _)) => waiters.push(waiter),
            Either::Left((Err(_), _)) | Either::Right((None, _)) => return,
        }
    }
}

/// Whether so many nodes refuse this client that waiting is pointless.
fn is_rejected(nodes: &Broadcaster, observation: &Observation) -> bool {
    let rejects = |key: &&KeyState| match key {
        KeyState::Failed(fault) => fault.is_permanent(),
        key => **key == KeyState::Foreign,
    };
    observation.keys.iter().filter(rejects).count() > nodes.quorum().spare()
}

fn not_free(
    resource: &Resource,
    nodes: &Broadcaster,
    observation: &Observation,
    waited: Duration,
) -> AcquireError {
    let vote = |(node, key): (&Arc<str>, &KeyState)| NodeVote {
        node: Arc::clone(node),
        vote: match key {
            KeyState::Lock { left, .. } => Vote::Held { left: *left },
            KeyState::Shared { left, .. } => Vote::Shared { left: *left },
            KeyState::Reserved { left } => Vote::Promised { left: *left },
            KeyState::Absent => Vote::Absent,
            KeyState::Foreign => Vote::Failed(FaultKind::NotALock.into()),
            KeyState::Failed(fault) if *fault == not_awaited() => Vote::NotWaitedFor,
            KeyState::Failed(fault) => Vote::Failed(fault.clone()),
        },
    };
    let votes = nodes.names.iter().zip(&observation.keys).map(vote);
    Attempt {
        headline: match observation.state {
            _ if is_rejected(nodes, observation) => Headline::Rejected,
            LockState::Unknown => Headline::Unavailable,
            _ => Headline::Contended,
        },
        resource: Arc::clone(&resource.name),
        votes: votes.collect(),
        needed: nodes.quorum().needed(),
        rounds: 0,
        waited,
        held_here: false,
        limit: None,
    }
    .into_error()
}
