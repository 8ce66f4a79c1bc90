//! Callers who share a lock: many of them may hold it at once (P18 to P20).
//!
//! ```text
//!   in line, behind all who came before ─► Asking ─► Held
//!           ▲                                │
//!           └──────────── refused ◄──────────┘
//! ```
//!
//! All callers of a lock wait in one line, in the record that has its name. A shared caller whose turn it is
//! gets a record of its own, so that others can ask and hold beside it. After a refusal only one of them asks
//! again, for all. The record with the name never has a shared lease, and shared leases are not handed over.

use std::sync::Arc;
use std::time::Duration;

use thin_vec::ThinVec;

use super::acquire::Refusal;
use super::command::HoldId;
use super::extend::ExtendReply;
use super::record::{LockId, State};
use super::rivals::Rivals;
use super::{Engine, WaiterId};
use crate::clock::Instant;
use crate::proto::{Op, OwnerToken};
use crate::quorum::{Contested, Failed, Next};

impl Engine {
    /// Where the first caller's round begins: in the lock's record, or aside.
    pub(super) fn place_to_ask(&mut self, lock: LockId, now: Instant) -> LockId {
        let first = self.first(lock).filter(|&first| self.is_shared(first));
        let Some(record) = self.locks.get_mut(lock) else {
            return lock;
        };
        let Some(first) = first.filter(|_| !record.aside && matches!(record.state, State::Ready))
        else {
            return lock;
        };
        record.state = State::Free;
        let (key, contended) = (Arc::clone(&record.key), record.last.take().is_some());
        let aside = self.locks.aside(&key);
        let limit = self.move_to(first, aside);
        if let Some(record) = self.locks.get_mut(aside) {
            record.state = State::Ready;
            record.line.join(first, &mut self.waiters);
        }
        // The caller that wished to be alone is gone, or behind this one. One with a ticket has only overtaken
        // it, and joins nobody anew.
        let waiter = self.waiters.get(&first);
        if waiter.is_some_and(|it| it.kind.adopts().is_none()) {
            self.end_wish(lock, true);
        }
        let next = self.first(lock);
        if next.is_none()
            && let Some(record) = self.locks.get_mut(lock)
        {
            // It hears elsewhere how its round ends.
            record.overdue = ThinVec::new();
        }
        if !contended && next.is_some_and(|next| self.is_shared(next)) {
            self.queue_round(lock, now);
        } else {
            // The next one waits for what comes of it, but no longer than a round takes: this caller may
            // go away.
            self.wait(lock, now.after(limit), false);
        }
        self.settle(lock);
        aside
    }

    /// Whether a shared caller that has just come may ask beside others: it is the first in line, and none
    /// was refused lately.
    pub(super) fn may_follow(&mut self, lock: LockId, caller: WaiterId) -> bool {
        let contended = |record: &super::Record| record.last.is_some();
        self.first(lock) == Some(caller) && !self.locks.get(lock).is_some_and(contended)
    }

    pub(super) fn is_shared(&self, caller: WaiterId) -> bool {
        let waiter = self.waiters.get(&caller);
        waiter.is_some_and(|waiter| waiter.spec.shared)
    }

    /// The caller leaves its line for that of another record. Says how long its round may take.
    fn move_to(&mut self, caller: WaiterId, lock: LockId) -> Duration {
        let Some(waiter) = self.waiters.get_mut(&caller) else {
            return Duration::ZERO;
        };
        let (from, between) = (waiter.lock, std::mem::take(&mut waiter.neighbours));
        let limit = waiter.spec.terms.timing.node_timeout();
        waiter.lock = lock;
        if let Some(record) = self.locks.get_mut(from) {
            record.line.leave(between, &mut self.waiters);
        }
        limit
    }

    /// Whether a shared caller, whose round in `aside` began at `started`, may join others of ours who were
    /// faster: then its refusal is older than their hold.
    pub(super) fn is_open(&mut self, aside: LockId, started: Instant) -> bool {
        let is_aside = self.locks.get(aside).is_some_and(|record| record.aside);
        let joined = self.rivals(aside).map(|rivals| rivals.joined);
        is_aside && joined.is_some_and(|joined| joined > started)
    }

    /// A caller has the lock, or is gone: if it shares the lock, those who wait for what came of its round go on.
    pub(super) fn let_in(&mut self, aside: LockId, now: Instant) {
        let Some(lock) = self.locks.named(aside) else {
            return;
        };
        if let Some(record) = self.locks.get_mut(lock)
            && matches!(record.state, State::Waiting { listens: false, .. })
        {
            record.last = None;
            self.end_wait(lock, now);
            self.settle(lock);
        }
    }

    /// A shared caller was refused, and goes back to where all wait.
    pub(super) fn back_in_line(
        &mut self,
        aside: LockId,
        refusal: Refusal,
        contest: Option<Contested>,
        now: Instant,
    ) {
        let first = self.first(aside);
        let Some(record) = self.locks.get_mut(aside) else {
            return;
        };
        record.state = State::Free;
        record.overdue.clear();
        let (key, Some(first)) = (Arc::clone(&record.key), first) else {
            return;
        };
        let lock = self.locks.entry(&key);
        self.move_to(first, lock);
        let Some(record) = self.locks.get_mut(lock) else {
            return;
        };
        if let State::Free | State::Waiting { listens: false, .. } = record.state {
            record.line.lead(first, &mut self.waiters);
            self.failed(lock, refusal, contest, now);
        } else {
            // It is another caller's turn.
            record.line.follow(first, &mut self.waiters);
            let why = refusal.why;
            record.last = Some(Box::new(refusal));
            let failed = Failed {
                why,
                contest,
                subscribed: false,
                listening: false,
                freed: false,
                trip: Duration::ZERO,
            };
            if self.next(first, &failed, now) == Next::GiveUp {
                self.give_up(first, now);
            }
        }
        self.settle(lock);
    }

    /// The first caller waits for those who share the lock: nobody is to join them before it looks again
    /// (P20).
    pub(super) fn wish(&mut self, lock: LockId, until: Instant, now: Instant) {
        let (quorum, lasts) = (self.quorum, until.since(now) + self.rules.node_timeout);
        if self.wisher.is_none() {
            self.wisher = (self.random.owner)().map(OwnerToken::wishing);
        }
        let (Some(owner), Some(record)) = (self.wisher, self.locks.get_mut(lock)) else {
            return;
        };
        let rivals = record.rivals.get_or_insert_with(|| Rivals::new(quorum));
        (rivals.wished, rivals.unneeded_since) = (true, Instant::FAR);
        let (key, ttl_millis) = (Arc::clone(&record.key), lasts.as_millis() as u64);
        let wish = Op::SetWriterIntent {
            key,
            owner,
            ttl_millis,
        };
        self.tell_nodes(lock, &wish);
    }

    /// Others may share the lock again. With `tell`, those who wait hear of it.
    pub(super) fn end_wish(&mut self, lock: LockId, tell: bool) {
        if let (Some(owner), Some(record)) = (self.wisher, self.locks.get_mut(lock))
            && let Some(rivals) = &mut record.rivals
            && std::mem::take(&mut rivals.wished)
        {
            let key = Arc::clone(&record.key);
            self.tell_nodes(lock, &Op::ClearWriterIntent { key, owner, tell });
        }
    }

    /// The holder shares the lock from now on, whatever the nodes say to it (P19).
    pub(super) fn downgrade(&mut self, hold: HoldId, reply: ExtendReply, now: Instant) {
        let lock = LockId::of(hold.grant);
        let mut line = None;
        if let Some(lease) = self.lease_of(hold) {
            lease.owner = lease.owner.sharing();
            line = self.locks.step_aside(lock);
        }
        self.extend_by_hand(hold, None, reply, now);
        let Some(line) = line else {
            return;
        };
        let waiting = self
            .locks
            .get(line)
            .map(|record| record.line.iter(&self.waiters));
        for caller in waiting.into_iter().flatten().collect::<Vec<_>>() {
            if let Some(waiter) = self.waiters.get_mut(&caller) {
                waiter.lock = line;
            }
        }
        self.take_turn(line, now);
        self.settle(line);
    }
}
