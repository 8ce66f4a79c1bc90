//! The locks of a pool, and heuristics for choosing a lock that is likely to be free.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, Weak};

use rand::Rng;
use tokio::sync::oneshot;

use crate::api::lock::part::LockPart;
use crate::api::overrides::Overrides;
use crate::clock::Instant;
use crate::engine::{Command, Hold, Survey};
use crate::error::{AcquireError, ConfigError, Headline};
use crate::proto::key::lock_key;

/// A non-empty list of locks, of which a caller wants any one.
pub(in crate::api::lock) struct Pool {
    pub(in crate::api::lock) parts: Vec<LockPart>,
    /// A hash of the locks' keys.
    pub(super) id: u64,
    /// Whether errors speak of a semaphore and its permits.
    is_semaphore: bool,
    /// The index of the first lock in each group of consecutive locks with the same client and settings.
    distinct: Vec<usize>,
    /// The index of the most recently granted lock, which is often free again. The caller that uses this hint resets it
    /// to `usize::MAX`.
    last_granted: AtomicUsize,
    /// A round-robin counter, so that concurrent callers try different locks first.
    cursor: AtomicUsize,
    /// This client's latest hold of each lock, used to skip locks that it still holds. Skipping is optional, so the
    /// mutex is only taken with `try_lock`: a forked child may have inherited it in a locked state.
    holds: Mutex<Vec<Weak<Hold>>>,
    /// The locks that this client has most recently got or read as free, newest first. This too is only a hint.
    seen_free: Mutex<VecDeque<usize>>,
}

/// How many locks a pool remembers as free. A waiter's other choices stay random, which spreads clients over the queues.
const REMEMBERED: usize = 4;

impl Pool {
    pub(in crate::api::lock) fn new(parts: Vec<LockPart>, id: u64, is_semaphore: bool) -> Self {
        let differs =
            |&index: &usize| index == 0 || !parts[index].has_same_terms(&parts[index - 1]);
        Pool {
            id,
            is_semaphore,
            distinct: (0..parts.len()).filter(differs).collect(),
            last_granted: AtomicUsize::new(usize::MAX),
            cursor: AtomicUsize::new(parts[0].core.rng().next_u32() as usize),
            holds: Mutex::new(parts.iter().map(|_| Weak::new()).collect()),
            seen_free: Mutex::default(),
            parts,
        }
    }

    /// Validates the settings of every lock, so that an invalid setting is reported regardless of which lock is tried.
    pub(super) fn validate(&self, overrides: &Overrides) -> Result<(), ConfigError> {
        let mut parts = self.distinct.iter().map(|&index| &self.parts[index]);
        parts.try_for_each(|part| part.terms(&part.overrides_or(overrides)).map(drop))
    }

    /// Lets the error of a full semaphore name the semaphore, and not only the permit that was refused last.
    pub(super) fn explain(&self, mut error: AcquireError) -> AcquireError {
        if self.is_semaphore
            && let AcquireError::Contended(attempt) = &mut error
        {
            attempt.headline = Headline::NoPermit;
        }
        error
    }

    pub(super) fn now(&self) -> Instant {
        self.parts[0].core.source().clock.now()
    }

    pub(super) fn has_one_client(&self) -> bool {
        let mut parts = self.distinct.iter().map(|&index| &self.parts[index]);
        parts.all(|part| Arc::ptr_eq(&part.core, &self.parts[0].core))
    }

    /// Whether a try reads the locks together before it gives up.
    pub(in crate::api::lock) fn is_read_by_a_try(&self) -> bool {
        self.parts.len() > super::MAX_UNREAD && self.has_one_client()
    }

    /// Whether a lock had a `max_hold` before it joined the pool.
    pub(super) fn has_own_max_hold(&self) -> bool {
        let parts = self.distinct.iter().map(|&index| &self.parts[index]);
        let mut overrides = parts.filter_map(|part| part.overrides.as_deref());
        overrides.any(|own| own.max_hold.is_some())
    }

    pub(super) fn has_same_locks(&self, other: &Pool) -> bool {
        let same = |(a, b): (&LockPart, &LockPart)| a.resource == b.resource && a.has_same_terms(b);
        std::ptr::eq(self, other)
            || self.parts.len() == other.parts.len()
                && self.parts.iter().zip(&other.parts).all(same)
    }

    pub(super) fn record_grant(&self, index: usize, hold: &Arc<Hold>) {
        self.last_granted.store(index, Ordering::Relaxed);
        if let Ok(mut holds) = self.holds.try_lock() {
            holds[index] = Arc::downgrade(hold);
        }
        self.record_free(&[index]);
    }

    fn record_free(&self, indices: &[usize]) {
        if let Ok(mut seen) = self.seen_free.try_lock() {
            for &index in indices.iter().take(REMEMBERED) {
                seen.retain(|&other| other != index);
                seen.truncate(REMEMBERED - 1);
                seen.push_front(index);
            }
        }
    }

    /// The locks that were free most recently, and so are the likeliest to change hands again.
    pub(super) fn seen_free(&self) -> VecDeque<usize> {
        let seen = self.seen_free.try_lock();
        seen.map(|seen| seen.clone()).unwrap_or_default()
    }

    /// The lock to try first.
    pub(super) fn best_guess(&self) -> usize {
        let count = self.parts.len();
        let last = self.last_granted.swap(usize::MAX, Ordering::Relaxed);
        if last < count && !self.is_held_here(last) {
            return last;
        }
        let next = || self.cursor.fetch_add(1, Ordering::Relaxed) % count;
        let mut rotation = std::iter::repeat_with(next).take(count);
        rotation
            .find(|&index| !self.is_held_here(index))
            .unwrap_or(0)
    }

    /// Yields the index of every lock, other than `except`, that this client is not known to hold. The order is random,
    /// and is generated without allocating.
    pub(super) fn candidates(&self, except: Option<usize>) -> impl Iterator<Item = usize> {
        let (count, mut random) = (self.parts.len(), self.parts[0].core.rng());
        let start = random.next_u32() as usize % count;
        let mut stride = random.next_u32() as usize % count;
        // A stride that is coprime to the count visits every index once.
        while gcd(stride, count) != 1 {
            stride += 1;
        }
        let order = (0..count).map(move |step| (start + step * stride) % count);
        order.filter(move |&index| Some(index) != except && !self.is_held_here(index))
    }

    /// Reads the locks with these indices, which must belong to one client, and returns those that may be free.
    pub(super) async fn survey(&self, indices: &[usize]) -> Result<Vec<usize>, AcquireError> {
        let core = &self.parts[0].core;
        let key =
            |&index: &usize| lock_key(&core.settings().prefix, &self.parts[index].resource).into();
        let keys = indices.iter().map(key).collect();
        let (reply, taken) = oneshot::channel();
        core.engine()?.send(Command::Survey(Survey { keys, reply }));
        let locks = indices
            .iter()
            .zip(taken.await.map_err(|_| AcquireError::Closed)?);
        let open = locks.filter_map(|(&index, is_taken)| (!is_taken).then_some(index));
        let open = Vec::from_iter(open);
        self.record_free(&open);
        Ok(open)
    }

    fn is_held_here(&self, index: usize) -> bool {
        let hold = self
            .holds
            .try_lock()
            .ok()
            .and_then(|it| it[index].upgrade());
        hold.is_some_and(|hold| hold.valid_until().is_some())
    }
}

fn gcd(a: usize, b: usize) -> usize {
    if b == 0 { a } else { gcd(b, a % b) }
}
