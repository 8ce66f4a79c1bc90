//! Acquires any one lock of a pool, such as a permit of a semaphore (P22).
//!
//! ```text
//!     try one lock ─► sweep: the others, in batches ───► all refused: join the queue
//!         └───────────────────┴─────────────────────────────────┴──► the first grant wins
//! ```
//!
//! A sweep tries only its first few locks unseen. It reads the others, and tries those that are not taken. So a full pool
//! refuses in a few round trips, whatever its size.
//!
//! Callers of one client with equal settings share the work that involves every lock, so each costs a constant amount of
//! work and memory. Only a few of them at a time sweep the pool (try all of its locks), and the others reuse the result.
//! Their [`Queue`] keeps at most one pending request for each lock, however many callers wait.
//!
//! No node sees `max_hold`, so callers also share that work if their values of it are merely similar.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use futures::FutureExt;
use futures::future::{Either, Join, Ready, join, ready, select};
use futures::stream::{FuturesUnordered, StreamExt};
use thin_vec::ThinVec;
use tokio::sync::{Semaphore, oneshot};

use super::call::{Call, Deadline, alarm, send_all, unfinished};
use super::long::met_session_limit;
use crate::api::guard::Guard;
use crate::api::overrides::Overrides;
use crate::engine::{AcquireKind, Claim, Demand, Handle};
use crate::error::{AcquireError, ConfigError, Headline};
use crate::quorum::Wait;

mod pool;
mod queue;
mod reach;
#[cfg(all(test, feature = "test-util"))]
mod tests;

pub(super) use pool::Pool;
use queue::Queue;

/// How many callers of a client may sweep one pool (try all of its locks) at a time. This bounds the requests that many
/// concurrent callers can queue for the client's thread, which must also extend the held locks in time.
const MAX_SWEEPS: usize = 16;

/// The most locks that a sweep tries without reading them first. While many locks are free, a read would only delay it.
const MAX_UNREAD: usize = 5;

/// The factor by which the groups of a sweep grow. Reading a group that has a free lock costs a command for each of its
/// locks, so a sweep does not read a large pool at once. A try costs about this many times as much as a read.
const GROWTH: usize = 6;

/// The index of the lock that was granted, and the grant.
type Outcome = Result<(usize, Won), AcquireError>;

/// A granted lock. Dropping it releases the lock.
enum Won {
    Claim(Claim),
    /// The lock was granted with another caller's `max_hold`, and the engine is replacing that.
    Limiting(oneshot::Receiver<Claim>),
}

/// A request that resolves to the index of its lock and the engine's answer.
type IndexedCall = Join<Ready<usize>, Call>;

pub(super) async fn acquire(
    pool: &Arc<Pool>,
    overrides: &Overrides,
    wait: Wait,
) -> Result<Guard, AcquireError> {
    let mut limit = Deadline::new(&pool.parts[0], overrides, wait);
    let overrides = &overrides.for_members();
    pool.validate(overrides)?;
    let engine = pool.parts[0].core.engine()?;
    let search = Search::of(pool, overrides, &engine);
    let (index, won) = search
        .find(&mut limit, &engine)
        .await
        .map_err(|error| limit.explain(pool.explain(error)))?;
    let part = &pool.parts[index];
    let claim = match won {
        Won::Claim(claim) => claim,
        Won::Limiting(limited) => match limited.await {
            Ok(claim) => claim,
            Err(_) if part.core.is_closed() => return Err(AcquireError::Closed),
            Err(_) => return Err(unfinished(&part.resource, Headline::TooSlow)),
        },
    };
    search.request.pool.record_grant(index, &claim.hold);
    if let Some(queue) = search.current_queue() {
        queue.on_held_here(index);
    }
    Ok(Guard::new(part.held(claim), ThinVec::new()))
}

/// A pool, and the settings with which its locks are requested.
#[derive(Clone)]
struct Request {
    pool: Arc<Pool>,
    overrides: Overrides,
}

impl Request {
    /// Requests the locks with these indices, in one write to each node.
    fn send(
        &self,
        indices: &[usize],
        wait: Wait,
        limit: Option<&Deadline>,
        kind: &AcquireKind,
    ) -> Result<Vec<IndexedCall>, AcquireError> {
        let wanted = indices.iter().map(|&index| {
            let part = &self.pool.parts[index];
            Ok((part, part.spec(&part.overrides_or(&self.overrides))?))
        });
        let wanted = wanted.collect::<Result<_, ConfigError>>()?;
        let calls = indices.iter().zip(send_all(wanted, wait, limit, kind)?);
        Ok(calls.map(|(&at, call)| join(ready(at), call)).collect())
    }

    /// Tries each of these locks once, and returns the first grant. Any further grants are released.
    async fn try_any(&self, indices: &[usize], wait: Wait, limit: &Deadline) -> Outcome {
        let kind = AcquireKind::Any(Arc::new(Demand::new(1, indices.len(), limit.now())));
        let mut refusal = Refusal::default();
        let mut answers =
            FuturesUnordered::from_iter(self.send(indices, wait, Some(limit), &kind)?);
        while let Some((index, result)) = answers.next().await {
            match result {
                Ok(won) => return Ok((index, Won::Claim(won.claim))),
                Err(error) if self.shortens_lease(index, &error) => {
                    answers.extend(self.send(&[index], wait, Some(limit), &kind)?);
                }
                Err(error) => refusal.add(error)?,
            }
        }
        Err(refusal.into_error())
    }

    /// Whether ZooKeeper has rejected this lock for its TTL, and the next request asks for a lease within its limit. Such
    /// a lock may be free, so it is requested again. The refusal of a held lock would otherwise hide the rejection.
    fn shortens_lease(&self, index: usize, error: &AcquireError) -> bool {
        let (AcquireError::Rejected(attempt), part) = (error, &self.pool.parts[index]) else {
            return false;
        };
        met_session_limit(attempt)
            && part.session_limit().is_some_and(|limit| {
                let terms = part.terms(&part.overrides_or(&self.overrides));
                terms.is_ok_and(|terms| terms.timing.ttl() <= limit)
            })
    }
}

/// What the settings of callers must have in common for them to share a search.
///
/// The values of `max_hold` may differ by less than a factor of two, which bounds how long a stuck caller can keep a grant
/// that has another's value (see [`Queue`]). They must be equal if a lock of the pool has a value of its own, because the
/// queue would replace that.
fn search_key(pool: &Pool, overrides: &Overrides) -> (Overrides, Option<u32>) {
    let mut others = *overrides;
    let max_hold = others.max_hold.take_if(|_| !pool.has_own_max_hold());
    let magnitude = max_hold.and_then(|max_hold| max_hold.as_nanos().checked_ilog2());
    (others, magnitude)
}

/// One caller's search for a lock.
struct Search {
    request: Request,
    shared: Arc<SharedSearch>,
}

/// The state shared by the callers of one client that want a lock from the same pool, with the same [`search_key`].
struct SharedSearch {
    pool: Arc<Pool>,
    key: (Overrides, Option<u32>),
    sweep_slots: Semaphore,
    /// How many sweeps (passes over all locks of the pool) have begun.
    sweeps: AtomicU64,
    /// The sequence number and the error of the latest sweep that found no free lock.
    failed_sweep: Mutex<Option<(u64, AcquireError)>>,
    /// The queue of waiting callers. Only those callers hold strong references, so when the last one leaves, the queue
    /// is dropped and its pending requests are cancelled.
    queue: Mutex<Weak<Queue>>,
}

impl Search {
    fn of(pool: &Arc<Pool>, overrides: &Overrides, engine: &Handle) -> Self {
        let key = search_key(pool, overrides);
        let new = || SharedSearch {
            pool: Arc::clone(pool),
            key,
            sweep_slots: Semaphore::new(MAX_SWEEPS),
            sweeps: AtomicU64::new(0),
            failed_sweep: Mutex::default(),
            queue: Mutex::default(),
        };
        let mut hasher = DefaultHasher::new();
        (pool.id, key).hash(&mut hasher);
        let mut shared = engine.shared(&hasher.finish().to_be_bytes(), new);
        // The hash may collide, so use the shared search only if its locks and settings really match.
        if shared.key != key || !shared.pool.has_same_locks(pool) {
            shared = Arc::new(new());
        }
        let request = Request {
            pool: Arc::clone(&shared.pool),
            overrides: *overrides,
        };
        Search { request, shared }
    }

    async fn find(&self, limit: &mut Deadline, engine: &Handle) -> Outcome {
        // If callers of this client already wait, join the queue without a try, so as not to overtake them.
        if limit.has_passed() || !self.has_waiters() {
            match self.try_all(limit).await {
                Err(error) if error.is_retryable() && !limit.has_passed() => {}
                outcome => return outcome,
            }
        }
        limit.start_retrying();
        let (_, magnitude) = self.shared.key;
        let max_hold = magnitude.and(self.request.overrides.max_hold);
        let waiting = self.queue(engine).join(max_hold);
        let Some(at) = limit.deadline() else {
            return waiting.await;
        };
        let waiting = match select(waiting, alarm(engine, at)).await {
            Either::Left((outcome, _)) => return outcome,
            Either::Right((_, waiting)) => waiting,
        };
        if limit.ends_with_try() {
            // The caller leaves the queue, so that its try asks the nodes.
            if let Some(outcome) = waiting.now_or_never() {
                return outcome;
            }
            return self.try_all(limit).await;
        }
        // The deadline has passed. If the queue has been waiting for every lock, this asks for just one, to obtain the
        // error that explains why none was granted.
        match select(waiting, pin!(self.try_all(limit))).await {
            Either::Left((outcome, _)) | Either::Right((outcome, _)) => outcome,
        }
    }

    /// Tries the lock that is most likely free, and then all other locks in batches.
    async fn try_all(&self, limit: &Deadline) -> Outcome {
        let earlier_sweeps = self.shared.sweeps.load(Ordering::SeqCst);
        let (is_try, first) = (limit.has_passed(), self.request.pool.best_guess());
        let mut refusal = Refusal::default();
        match self.request.try_any(&[first], limit.once(), limit).await {
            Err(error) if self.is_outage(&error) => return Err(error),
            Err(error) => refusal.add(error)?,
            granted => return granted,
        }
        let _slot = self.shared.sweep_slots.acquire().await;
        // Other callers of this client are queued and will get the free locks, so a sweep would only overtake them. But a
        // caller that cannot join them must look at the locks that they have not asked for.
        if let Some(queue) = self.current_queue()
            && queue.is_listening(limit.now())
            && (!limit.has_passed() || queue.covers_the_pool())
            && refusal.is_retryable()
        {
            return Err(refusal.into_error());
        }
        // Another caller's sweep that began after this call has already tried every lock, so reuse its error.
        if let Some((number, error)) = &*lock(&self.shared.failed_sweep)
            && *number >= earlier_sweeps
        {
            return Err(error.clone());
        }
        let number = self.shared.sweeps.fetch_add(1, Ordering::SeqCst);
        let mut swept = self.sweep(limit, is_try, Some(first), &mut refusal).await?;
        // A single try sweeps a second time. Concurrent callers may have been granted several locks each, and have since
        // released all but one.
        if !matches!(swept, Swept::Granted(_)) && is_try && refusal.is_retryable() {
            swept = self.sweep(limit, true, None, &mut refusal).await?;
        }
        // A read shows a single moment. If rivals were still taking locks then, their surplus comes back later.
        if matches!(swept, Swept::Outrun) && limit.has_passed() && limit.ends_with_try() {
            swept = self.sweep(limit, true, None, &mut refusal).await?;
        }
        if let Swept::Granted(grant) = swept {
            return Ok(grant);
        }
        if !refusal.is_retryable() {
            // The nodes rejected every lock that the sweep tried. But the sweep skips locks that this client holds, and
            // those will be free later. Try all locks, so that a held one makes the error retryable.
            let all: Vec<usize> = (0..self.request.pool.parts.len()).collect();
            match self.request.try_any(&all, limit.once(), limit).await {
                Ok(grant) => return Ok(grant),
                Err(error) => refusal.add(error)?,
            }
        }
        let error = refusal.into_error();
        // Share the error only if it is also valid for a single try. A caller that can still wait skips the locks
        // that other clients are queued for, whereas a single try must request them.
        if is_try || !error.is_retryable() {
            *lock(&self.shared.failed_sweep) = Some((number, error.clone()));
        }
        Err(error)
    }

    /// Goes through the locks in growing groups, in random order so that clients rarely collide. It tries a group's locks
    /// that may be free in doubling batches.
    ///
    /// `tried` is the caller's first guess. Without it this is a second sweep, which expects a full pool and reads it at
    /// once.
    async fn sweep(
        &self,
        limit: &Deadline,
        is_try: bool,
        tried: Option<usize>,
        refusal: &mut Refusal,
    ) -> Result<Swept, AcquireError> {
        let pool = &self.request.pool;
        let (all, can_read) = (pool.parts.len(), pool.has_one_client());
        let (mut is_last, mut was_outrun) = (is_try, false);
        let mut group_size = if tried.is_some() && can_read {
            MAX_UNREAD
        } else {
            all
        };
        let (mut order, mut group, mut count) = (pool.candidates(tried), Vec::new(), 2);
        loop {
            if !is_last && limit.has_passed() {
                // The deadline passed during the sweep. Make one last try of all locks, including those that were
                // skipped because other clients are queued for them.
                (is_last, order, group_size) = (true, pool.candidates(None), all);
                group.clear();
            }
            if group.is_empty() {
                group.extend(order.by_ref().take(group_size));
                if group.is_empty() {
                    return Ok(if was_outrun {
                        Swept::Outrun
                    } else {
                        Swept::Refused
                    });
                }
                // `try_run` relies on the second sweep's read, however many of the locks this client holds itself.
                let size = if tried.is_some() { group.len() } else { all };
                if can_read && size > MAX_UNREAD {
                    let open = pool.survey(&group).await?;
                    // A failed read leaves most locks open, and says nothing about rivals.
                    was_outrun = (1..=group.len() / 2).contains(&open.len());
                    (group, count) = (open, 1);
                }
                if is_last && !is_try {
                    count = all;
                }
                group_size *= GROWTH;
                continue;
            }
            let batch: Vec<usize> = group.drain(..count.min(group.len())).collect();
            let wait = if is_last {
                Wait::For(Duration::ZERO)
            } else {
                Wait::InTurn
            };
            match self.request.try_any(&batch, wait, limit).await {
                Ok(grant) => return Ok(Swept::Granted(grant)),
                Err(error) if self.is_outage(&error) => return Err(error),
                Err(error) => refusal.add(error)?,
            }
            count *= 2;
        }
    }

    /// Whether `error` means that the nodes of the whole pool are unavailable. The search then stops, because each
    /// further batch would only fail after another timeout.
    fn is_outage(&self, error: &AcquireError) -> bool {
        matches!(error, AcquireError::Unavailable(_)) && self.request.pool.has_one_client()
    }

    fn has_waiters(&self) -> bool {
        self.current_queue()
            .is_some_and(|queue| queue.has_waiters())
    }

    fn current_queue(&self) -> Option<Arc<Queue>> {
        lock(&self.shared.queue).upgrade()
    }

    fn queue(&self, engine: &Handle) -> Arc<Queue> {
        let mut slot = lock(&self.shared.queue);
        slot.upgrade().unwrap_or_else(|| {
            let queue = Arc::new(Queue::new(self.request.clone(), engine.clone()));
            *slot = Arc::downgrade(&queue);
            queue
        })
    }
}

/// How a sweep has ended.
enum Swept {
    Granted((usize, Won)),
    /// The last read showed a few free locks, but other callers got them first.
    Outrun,
    Refused,
}

/// The reason why no lock was granted. A retryable error, such as contention, takes precedence over a rejection.
#[derive(Default)]
struct Refusal(Option<AcquireError>);

impl Refusal {
    /// Records why one lock was refused.
    ///
    /// # Errors
    /// Returns `error` if it would apply to every other lock too, so that the search must stop.
    fn add(&mut self, error: AcquireError) -> Result<(), AcquireError> {
        match error {
            error if error.is_retryable() => self.0 = Some(error),
            AcquireError::Rejected(_) => {
                self.0.get_or_insert(error);
            }
            error => return Err(error),
        }
        Ok(())
    }

    fn is_retryable(&self) -> bool {
        self.0.as_ref().is_some_and(AcquireError::is_retryable)
    }

    fn into_error(self) -> AcquireError {
        self.0.unwrap_or(AcquireError::Closed)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
