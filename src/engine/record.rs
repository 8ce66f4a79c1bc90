//! One record for each lock that somebody of this client wants or has.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use hashbrown::HashTable;
use slab::Slab;
use thin_vec::ThinVec;

use super::acquire::Refusal;
use super::command::WeakHandle;
use super::lease::Lease;
use super::release::Releasing;
use super::rivals::Rivals;
use super::round::Asking;
use super::{AcquireKind, AcquireReply, Spec, WaiterId};
use crate::clock::Instant;
use crate::hash::FastMap;
use crate::proto::RequestId;
use crate::quorum::Acquisition;

/// The place of a lock in the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct LockId(pub(super) u32);

impl LockId {
    /// What requests are about that concern no lock.
    pub(super) const NONE: LockId = LockId(u32::MAX);

    /// The lock that a request is about.
    pub(super) fn of(id: RequestId) -> Self {
        LockId((id & u64::from(u32::MAX)) as u32)
    }
}

/// All that a client knows of one lock; or of one caller who shares it.
pub(super) struct Record {
    pub(super) key: Arc<[u8]>,
    /// A shared caller asks and holds here. It waits in the record that has the lock's name (P18).
    pub(super) aside: bool,
    /// The callers, in order of arrival. Only the first one's turn is ever on.
    pub(super) line: Line,
    pub(super) state: State,
    /// Callers whose time was up while a round was on: they hear how it ended.
    pub(super) overdue: ThinVec<WaiterId>,
    /// Releases that wait to be sent, or for answers.
    pub(super) releases: ThinVec<Releasing>,
    /// What is known of others who want the lock; nothing, as a rule.
    pub(super) rivals: Option<Box<Rivals>>,
    /// How the last round failed.
    pub(super) last: Option<Box<Refusal>>,
    /// The earliest moment in the heap of timers that is this lock's.
    pub(super) timer: Instant,
}

/// Where a lock stands, for this client.
pub(super) enum State {
    /// No turn is on.
    Free,
    /// The first caller waits until a moment; if it `listens`, also for the note that the lock is free.
    Waiting { until: Instant, listens: bool },
    /// The first caller's round waits to be sent.
    Ready,
    /// A round is on.
    Asking(Box<Asking>),
    /// It is ours.
    Held(Box<Lease>),
}

impl Record {
    fn new(key: Arc<[u8]>) -> Self {
        Record {
            key,
            aside: false,
            line: Line::default(),
            state: State::Free,
            overdue: ThinVec::new(),
            releases: ThinVec::new(),
            rivals: None,
            last: None,
            timer: Instant::FAR,
        }
    }

    /// When [`Engine::wake`](super::Engine) has something to do.
    pub(super) fn next_due(&self) -> Instant {
        let state = match &self.state {
            State::Free | State::Ready => Instant::FAR,
            State::Waiting { until, .. } => *until,
            State::Asking(asking) => asking.round.expires(),
            State::Held(lease) => lease.next_due(),
        };
        let rivals = self.rivals.as_ref().map(|rivals| rivals.forget_at());
        state.min(rivals.unwrap_or(Instant::FAR))
    }

    /// Whether nobody needs this record any more.
    pub(super) fn is_idle(&self) -> bool {
        // What is known of rivals is forgotten in its own time, with its subscription.
        matches!(self.state, State::Free) && self.releases.is_empty() && self.rivals.is_none()
    }
}

/// The locks of a client, by place and by key.
#[derive(Default)]
pub(super) struct Locks {
    records: Slab<Record>,
    /// The place of each record that has a name. Names are what others may choose, so their hash is a
    /// keyed one.
    by_key: HashTable<LockId>,
    hasher: RandomState,
}

impl Locks {
    /// The lock with this key, which is made if there is none.
    pub(super) fn entry(&mut self, key: &Arc<[u8]>) -> LockId {
        if let Some(lock) = self.find(key) {
            return lock;
        }
        let place = self.records.insert(Record::new(Arc::clone(key)));
        // A client has fewer locks than 2^32: each takes hundreds of bytes.
        let lock = LockId(place as u32);
        let (records, hasher) = (&self.records, &self.hasher);
        let hash = |lock: &LockId| hasher.hash_one(&records[lock.0 as usize].key);
        self.by_key.insert_unique(hash(&lock), lock, hash);
        lock
    }

    /// A record for one caller who shares the lock with this key.
    pub(super) fn aside(&mut self, key: &Arc<[u8]>) -> LockId {
        let lock = Record {
            aside: true,
            ..Record::new(Arc::clone(key))
        };
        LockId(self.records.insert(lock) as u32)
    }

    /// The lease at `lock` is shared from now on. The name gets a new record, with all that concerns
    /// others.
    pub(super) fn step_aside(&mut self, lock: LockId) -> Option<LockId> {
        let record = self.get_mut(lock).filter(|record| !record.aside)?;
        record.aside = true;
        let line = Record {
            line: std::mem::take(&mut record.line),
            overdue: std::mem::take(&mut record.overdue),
            rivals: record.rivals.take(),
            ..Record::new(Arc::clone(&record.key))
        };
        let hash = self.hasher.hash_one(&line.key);
        let place = LockId(self.records.insert(line) as u32);
        *self.by_key.find_mut(hash, |&it| it == lock)? = place;
        Some(place)
    }

    /// Where callers of the same lock wait, if anybody needs that record.
    pub(super) fn named(&self, lock: LockId) -> Option<LockId> {
        match self.get(lock)? {
            record if record.aside => self.find(&record.key),
            _ => Some(lock),
        }
    }

    pub(super) fn find(&self, key: &[u8]) -> Option<LockId> {
        let same = |lock: &LockId| self.get(*lock).is_some_and(|record| *record.key == *key);
        let found = self.by_key.find(self.hasher.hash_one(key), same);
        found.copied()
    }

    pub(super) fn get(&self, lock: LockId) -> Option<&Record> {
        self.records.get(lock.0 as usize)
    }

    pub(super) fn get_mut(&mut self, lock: LockId) -> Option<&mut Record> {
        self.records.get_mut(lock.0 as usize)
    }

    pub(super) fn remove(&mut self, lock: LockId) {
        let Some(record) = self.records.try_remove(lock.0 as usize) else {
            return;
        };
        let hash = self.hasher.hash_one(&record.key);
        if let Ok(place) = self.by_key.find_entry(hash, |&it| it == lock) {
            place.remove();
        }
    }

    pub(super) fn len(&self) -> usize {
        self.records.len()
    }

    /// Every lock, in order of its place.
    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (LockId, &mut Record)> {
        let records = self.records.iter_mut();
        records.map(|(place, lock)| (LockId(place as u32), lock))
    }

    /// The locks with a round that is on.
    pub(super) fn asking(&self) -> Vec<LockId> {
        let ops = |(_, record): &(_, &Record)| matches!(record.state, State::Asking(_));
        let records = self.records.iter().filter(ops);
        records.map(|(place, _)| LockId(place as u32)).collect()
    }

    /// What this client holds.
    pub(super) fn leases(&mut self) -> impl Iterator<Item = (LockId, &mut Lease)> {
        self.iter_mut()
            .filter_map(|(id, record)| match &mut record.state {
                State::Held(lease) => Some((id, &mut **lease)),
                _ => None,
            })
    }
}

/// One call of `acquire` that goes on.
pub(super) struct Waiter {
    pub(super) lock: LockId,
    pub(super) neighbours: Neighbours,
    pub(super) spec: Spec,
    pub(super) entered: Instant,
    /// When its time is up. It still hears how a round ends that is on by then.
    pub(super) deadline: Instant,
    pub(super) acquisition: Acquisition,
    pub(super) kind: AcquireKind,
    pub(super) handle: WeakHandle,
    pub(super) reply: AcquireReply,
}

impl Waiter {
    /// Whether it may wait without asking: not where it has one try, or counts its rounds.
    pub(super) fn is_patient(&self, now: Instant) -> bool {
        now < self.deadline && self.spec.terms.retry.attempts.is_none()
    }
}

/// Those who wait, by name.
pub(super) type Waiters = FastMap<WaiterId, Box<Waiter>>;

/// Callers in order of arrival. Each knows its neighbours, so that a step takes the same time however many
/// there are, and a lock without callers takes no memory for them.
#[derive(Default)]
pub(super) struct Line {
    first: Option<WaiterId>,
    last: Option<WaiterId>,
}

/// Between whom a caller stands in line.
#[derive(Default)]
pub(super) struct Neighbours {
    before: Option<WaiterId>,
    behind: Option<WaiterId>,
}

impl Line {
    pub(super) fn join(&mut self, waiter: WaiterId, waiters: &mut Waiters) {
        self.enter(waiter, self.last, waiters);
    }

    /// Goes before all others.
    pub(super) fn lead(&mut self, waiter: WaiterId, waiters: &mut Waiters) {
        self.enter(waiter, None, waiters);
    }

    /// Goes right behind the one whose turn it is.
    pub(super) fn follow(&mut self, waiter: WaiterId, waiters: &mut Waiters) {
        self.enter(waiter, self.first, waiters);
    }

    fn enter(&mut self, waiter: WaiterId, before: Option<WaiterId>, waiters: &mut Waiters) {
        let behind = match before.and_then(|before| waiters.get(&before)) {
            Some(before) => before.neighbours.behind,
            None => self.first,
        };
        if let Some(it) = waiters.get_mut(&waiter) {
            it.neighbours = Neighbours { before, behind };
            self.tie(before, Some(waiter), waiters);
            self.tie(Some(waiter), behind, waiters);
        }
    }

    /// Somebody goes who stood between these.
    pub(super) fn leave(&mut self, between: Neighbours, waiters: &mut Waiters) {
        self.tie(between.before, between.behind, waiters);
    }

    /// Makes two callers neighbours; `None` is the end of the line.
    fn tie(&mut self, before: Option<WaiterId>, behind: Option<WaiterId>, waiters: &mut Waiters) {
        match before.and_then(|before| waiters.get_mut(&before)) {
            Some(before) => before.neighbours.behind = behind,
            None => self.first = behind,
        }
        match behind.and_then(|behind| waiters.get_mut(&behind)) {
            Some(behind) => behind.neighbours.before = before,
            None => self.last = before,
        }
    }

    pub(super) fn first(&self) -> Option<WaiterId> {
        self.first
    }

    pub(super) fn iter(&self, waiters: &Waiters) -> impl Iterator<Item = WaiterId> {
        let behind = |waiter: &WaiterId| waiters.get(waiter)?.neighbours.behind;
        std::iter::successors(self.first, behind)
    }
}
