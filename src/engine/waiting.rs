//! After a refusal, and while somebody else has the lock (P12).
//!
//! ```text
//!   round_failed ─► give up ─► the next caller ─► …
//!                ├► listen, ask once more ─► wait for a note, or until the holder's keys run out
//!                └► wait for a turn, by chance
//! ```
//!
//! Nodes tell their subscribers when a lock is released or taken, and how many wait for it. A note is a
//! hint and never a vote. A subscription outlives the wait by a moment, so that clients that take turns do
//! not subscribe again for each.

use std::sync::Arc;
use std::time::Duration;

use super::acquire::Refusal;
use super::meters::Meter;
use super::record::{LockId, State};
use super::rivals::Rivals;
use super::round::Asking;
use super::{Engine, WaiterId};
use crate::clock::Instant;
use crate::error::Vote as SeenVote;
use crate::proto::{Fault, FaultKind, Notification, Op};
use crate::quorum::{Contested, Failed, Fence, Hint, Next, NodeSet, Notes, Shortfall, next_look};

impl Engine {
    /// A round cannot succeed any more: what it has set is taken back, and the callers hear of it or
    /// wait.
    pub(super) fn round_failed(&mut self, lock: LockId, why: Shortfall, now: Instant) {
        let Some(asking) = self.end_round(lock, now) else {
            return;
        };
        let why = asking.shortfall(why, self.quorum);
        self.meters.count(Meter::Round(why.into()));
        let refusal = Refusal::new(why, self.votes(&asking, now), now);
        let contended = why == Shortfall::Contended;
        if contended && asking.is_plain() {
            self.trip.took(asking.took(now));
        }
        let standing = asking.contest.standing(asking.round.granted());
        self.roll_back(lock, &asking, now);
        if asking.adopts {
            return self.not_taken_over(lock, asking.owner, refusal, now);
        }
        let open = contended && self.is_open(lock, asking.round.started());
        let first = self.first(lock).and_then(|first| self.waiters.get(&first));
        if first.is_some_and(|it| it.kind.adopts().is_some() || open && it.is_patient(now)) {
            // The caller takes a lease over, and came while another caller's round was on, which says
            // nothing of that lease. Or others share the lock since this round began.
            return self.queue_round(lock, now);
        }
        self.failed(lock, refusal, contended.then_some(standing), now);
    }

    /// Every node's part in a round that has failed.
    fn votes(&mut self, asking: &Asking, now: Instant) -> Box<[SeenVote]> {
        let counted = self.nodes.counted_for(asking.round.started(), now);
        let raising = asking.fence.as_ref().map_or(NodeSet::EMPTY, Fence::raising);
        let timeout = |what: &str| SeenVote::Failed(Fault::new(FaultKind::Timeout, what));
        self.nodes.votes(|node| match &asking.seen[node] {
            Some(SeenVote::Granted) if !counted.contains(node) => {
                SeenVote::Failed(self.nodes.without_vote(node, now))
            }
            Some(SeenVote::Granted) if raising.contains(node) => {
                timeout("no answer to the raise of its fencing register")
            }
            Some(vote) => vote.clone(),
            None if now >= asking.round.expires() => {
                let limit = asking.spec.terms.timing.node_timeout().as_millis();
                timeout(&format!("no answer within {limit} ms"))
            }
            None => SeenVote::NotWaitedFor,
        })
    }

    /// No quorum can be had now: callers who do not wait for one hear so.
    pub(super) fn fail_impatient(&mut self, lock: LockId, now: Instant) {
        let ready = |record: &super::Record| matches!(record.state, State::Ready);
        let first = self.first(lock).and_then(|first| self.waiters.get(&first));
        if !self.locks.get(lock).is_some_and(ready) {
            return;
        }
        if first.is_none_or(|it| it.is_patient(now)) {
            return self.answer_overdue(lock, now);
        }
        let refusal = self.nodes.shortfall(now);
        self.failed(lock, refusal, None, now);
    }

    /// The nodes cannot be asked for this lock at all, for this reason.
    pub(super) fn fail_unasked(&mut self, lock: LockId, kind: FaultKind, now: Instant) {
        let votes = self.nodes.votes(|_| SeenVote::Failed(kind.into()));
        let refusal = Refusal::new(Shortfall::Rejected, votes, now);
        self.failed(lock, refusal, None, now);
    }

    pub(super) fn failed(
        &mut self,
        lock: LockId,
        refusal: Refusal,
        contest: Option<Contested>,
        now: Instant,
    ) {
        let Some(record) = self.locks.get_mut(lock) else {
            return;
        };
        if record.aside {
            return self.back_in_line(lock, refusal, contest, now);
        }
        record.state = State::Free;
        let (why, shared) = (refusal.why, refusal.is_shared());
        record.last = Some(Box::new(refusal));
        let rivals = record.rivals.as_ref();
        let notes = rivals.map(|rivals| &rivals.notes);
        let failed = Failed {
            why,
            contest,
            subscribed: rivals.is_some_and(|rivals| rivals.subscribed),
            listening: notes.is_some_and(Notes::is_live),
            freed: notes.is_some_and(Notes::is_due),
            trip: self.trip.mean(),
        };
        if !shared {
            self.answer_overdue(lock, now);
        }
        while let Some(first) = self.first(lock) {
            if shared && self.is_shared(first) {
                // This one may join the holders that refused the one before.
                return self.queue_round(lock, now);
            }
            let next = self.next(first, &failed, now);
            if shared && !matches!(next, Next::GiveUp) {
                self.answer_overdue(lock, now);
            }
            if let (true, Next::RetryAt(until) | Next::Await(until)) = (shared, next) {
                self.wish(lock, until, now);
            }
            return match next {
                Next::GiveUp => {
                    self.give_up(first, now);
                    continue;
                }
                Next::RetryAt(until) => {
                    if let Some(Contested::Held { .. }) = contest {
                        // Not to be told: others leave turns to those who listen.
                        self.listen(lock);
                    }
                    self.wait(lock, until, false);
                }
                Next::Await(until) => self.wait_for_note(lock, until),
                Next::Listen => {
                    self.listen(lock);
                    self.queue_round(lock, now);
                }
            };
        }
        self.answer_overdue(lock, now);
        self.nobody_waits(lock, now);
    }

    /// What a caller does after a round that failed.
    pub(super) fn next(&mut self, caller: WaiterId, failed: &Failed, now: Instant) -> Next {
        let chance = self.chance();
        let Some(waiter) = self.waiters.get_mut(&caller) else {
            return Next::GiveUp;
        };
        let (retry, ttl) = (&waiter.spec.terms.retry, waiter.spec.terms.timing.ttl());
        let next = waiter.acquisition.failed(now, failed, retry, ttl, chance);
        match now < waiter.deadline {
            true => next,
            false => Next::GiveUp,
        }
    }

    pub(super) fn wait(&mut self, lock: LockId, until: Instant, listens: bool) {
        if let Some(record) = self.locks.get_mut(lock) {
            record.state = State::Waiting { until, listens };
        }
    }

    /// What the line has waited for has come, or the time for it is over.
    pub(super) fn end_wait(&mut self, lock: LockId, now: Instant) {
        if self.first(lock).is_some() {
            return self.queue_round(lock, now);
        }
        if let Some(record) = self.locks.get_mut(lock) {
            record.state = State::Free;
        }
        self.nobody_waits(lock, now);
    }

    /// Somebody else was faster.
    fn wait_for_note(&mut self, lock: LockId, until: Instant) {
        self.listen(lock);
        if let Some(rivals) = self.rivals(lock) {
            rivals.missed = rivals.missed.saturating_add(1);
        }
        self.wait(lock, until, true);
    }

    /// The nodes are to tell of the lock from now on.
    fn listen(&mut self, lock: LockId) {
        let quorum = self.quorum;
        let Some(record) = self.locks.get_mut(lock) else {
            return;
        };
        let rivals = record.rivals.get_or_insert_with(|| Rivals::new(quorum));
        rivals.unneeded_since = Instant::FAR;
        // Somebody else has it.
        rivals.gap = Duration::ZERO;
        if !std::mem::replace(&mut rivals.subscribed, true) {
            let key = Arc::clone(&record.key);
            self.tell_nodes(lock, &Op::Subscribe { key });
        }
    }

    pub(super) fn tell_nodes(&mut self, lock: LockId, op: &Op) {
        let id = self.new_id(lock);
        self.ask_nodes(self.quorum.all(), id, op);
    }

    /// Nobody here wants the lock any more.
    pub(super) fn nobody_waits(&mut self, lock: LockId, now: Instant) {
        // A shared caller is gone, and others may wait in line.
        if self.locks.get(lock).is_some_and(|record| record.aside) {
            return;
        }
        if let Some(rivals) = self.rivals(lock)
            && rivals.unneeded_since == Instant::FAR
        {
            rivals.unneeded_since = now;
        }
        self.end_wish(lock, true);
    }

    /// Ends subscriptions that nobody has needed for a while. While the lock is ours it stays known
    /// who else waits for it.
    pub(super) fn forget_rivals(&mut self, lock: LockId, now: Instant) {
        let Some(record) = self.locks.get_mut(lock) else {
            return;
        };
        let Some(rivals) = record.rivals.as_mut().filter(|it| it.forget_at() <= now) else {
            return;
        };
        let subscribed = std::mem::take(&mut rivals.subscribed);
        if matches!(record.state, State::Held(_)) && rivals.others > 0 {
            rivals.unneeded_since = Instant::FAR;
            rivals.notes = Notes::new(self.quorum);
        } else {
            record.rivals = None;
        }
        if subscribed {
            let key = Arc::clone(&record.key);
            self.tell_nodes(lock, &Op::Unsubscribe { key });
        }
    }

    /// `node` tells of the lock from now on.
    pub(super) fn subscribed(&mut self, node: usize, key: &[u8], now: Instant) {
        if let Some(lock) = self.locks.find(key)
            && let Some(rivals) = self.rivals(lock)
        {
            let hint = rivals.notes.confirmed(node);
            self.hint(lock, hint, now);
        }
    }

    /// A note of `node` on the lock.
    pub(super) fn noted(
        &mut self,
        node: usize,
        key: &[u8],
        notification: Notification,
        now: Instant,
    ) {
        let Some(lock) = self.locks.find(key) else {
            return;
        };
        let Some(rivals) = self.rivals(lock) else {
            return;
        };
        let hint = match notification {
            Notification::Released => rivals.notes.freed(node),
            Notification::Crowd { listeners } => {
                rivals.others = listeners.saturating_sub(rivals.notes.hears(node).into());
                None
            }
            // Our own notes may come late, when others are to have their turn.
            Notification::Taken { contender, .. } if contender == rivals.mine => None,
            Notification::Taken { contender, left } => rivals.notes.taken(node, contender, left),
        };
        self.hint(lock, hint, now);
    }

    /// A quorum of nodes has told something.
    fn hint(&mut self, lock: LockId, hint: Option<Hint>, now: Instant) {
        let (trip, chance) = (self.trip.mean(), self.chance());
        let listens = match self.locks.get(lock).map(|record| &record.state) {
            Some(State::Waiting { listens, .. }) => *listens,
            _ => return,
        };
        match hint {
            Some(Hint::Freed) if listens => {
                let rivals = self.rivals(lock);
                let delay = rivals.map_or(Duration::ZERO, |it| it.delay(trip, chance));
                self.wait(lock, now.after(delay), false);
            }
            // Somebody was faster: what was a try would be a refusal.
            Some(Hint::Taken { left }) if !listens => {
                if let Some(rivals) = self.rivals(lock) {
                    rivals.gap = Duration::ZERO;
                }
                let first = self.first(lock).and_then(|first| self.waiters.get(&first));
                if let Some(first) = first
                    && first.is_patient(now)
                    && first.acquisition.rounds() > 0
                {
                    let ttl = first.spec.terms.timing.ttl();
                    self.wait_for_note(lock, next_look(now, Some(left), ttl, trip, chance));
                }
            }
            _ => {}
        }
        self.settle(lock);
    }
}
