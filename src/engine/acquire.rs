//! The callers of a lock: from the call to its answer.
//!
//! ```text
//!   acquire ─► in line ─► take_turn ─► queue_round ─► `round.rs` ─► `grant.rs`
//!                                          ▲             │ failed
//!                                          └─────── `waiting.rs` ──► give_up
//! ```

use std::sync::Arc;
use std::time::Duration;

use super::command::Acquire;
use super::meters::{Ended, Meter};
use super::record::{LockId, Neighbours, State, Waiter};
use super::{Due, Engine, WaiterId, answer};
use crate::clock::Instant;
use crate::error::{AcquireError, Attempt, Headline, Vote as SeenVote};
use crate::quorum::{Acquisition, Shortfall, Wait};

/// Why a lock was not to be had at some moment.
#[derive(Clone)]
pub(super) struct Refusal {
    pub(super) why: Shortfall,
    /// Each node's part, in their order.
    votes: Box<[SeenVote]>,
    at: Instant,
}

impl Refusal {
    pub(super) fn new(why: Shortfall, votes: Box<[SeenVote]>, at: Instant) -> Self {
        Refusal { why, votes, at }
    }

    /// Whether those who share the lock were in the way.
    pub(super) fn is_shared(&self) -> bool {
        let shared = |vote: &SeenVote| matches!(vote, SeenVote::Shared { .. });
        self.votes.iter().any(shared)
    }
}

impl Engine {
    pub(super) fn acquire(&mut self, acquire: Acquire, now: Instant) {
        let (id, mut spec, wait) = (acquire.id, acquire.spec, acquire.wait);
        if self.closing.is_some() {
            return answer(acquire.reply, Err(AcquireError::Closed));
        }
        let mut lock = self.locks.entry(&spec.key);
        // A lease that ended while this process stood still is in nobody's way.
        self.look_at_lease(lock, now);
        if let Some(hold) = self.lease(lock).and_then(|lease| lease.left_behind()) {
            self.detach_lease(hold, now);
            lock = self.locks.entry(&spec.key);
        }
        if self
            .asking(lock)
            .is_some_and(|it| it.round.expires() <= now)
        {
            // A round that ended then says nothing to this caller.
            self.judge(lock, now);
            if let Some(record) = self.locks.get_mut(lock) {
                record.last = None;
            }
        }
        if let Some(record) = self.locks.get(lock) {
            // One copy of the key does for the whole line.
            spec.key = Arc::clone(&record.key);
        }
        let deadline = match wait {
            Wait::For(limit) => now.after(limit),
            Wait::Forever => Instant::FAR,
            Wait::InTurn => now,
        };
        let (shared, adopts) = (spec.shared, acquire.kind.adopts().is_some());
        let waiter = Waiter {
            lock,
            neighbours: Neighbours::default(),
            spec,
            entered: now,
            deadline,
            acquisition: Acquisition::default(),
            kind: acquire.kind,
            handle: acquire.handle,
            reply: acquire.reply,
        };
        self.waiters.insert(id, Box::new(waiter));
        if !adopts {
            self.meters.count(Meter::AcquireStarted);
        }
        // Whatever becomes of the lock, its caller hears of it in time.
        let look = match now < deadline {
            true => deadline,
            false => now.after(self.rules.patience),
        };
        self.timers.set(look, Due::Waiter(id));
        let Some(record) = self.locks.get_mut(lock) else {
            return;
        };
        match adopts {
            true => self.overtake(lock, id, now),
            false => record.line.join(id, &mut self.waiters),
        }
        let at_once = adopts || shared && self.may_follow(lock, id);
        let wanted = wait == Wait::InTurn && !shared && self.is_wanted(lock);
        match self.locks.get(lock).map(|record| &record.state) {
            Some(State::Free | State::Waiting { .. }) if wanted => self.yield_turn(id, now),
            Some(State::Free) => self.take_turn(lock, now),
            Some(State::Waiting { .. }) if at_once => self.queue_round(lock, now),
            _ if now >= deadline => self.time_is_up(id, now),
            _ => {}
        }
        self.settle(lock);
    }

    /// Others want the lock, and this caller leaves it to them.
    fn yield_turn(&mut self, id: WaiterId, now: Instant) {
        let votes = self.nodes.votes(|_| SeenVote::NotWaitedFor);
        self.refuse(id, Refusal::new(Shortfall::Contended, votes, now), now);
    }

    /// The lock may be free, and the first caller asks for it: at once, or where others wait for it,
    /// after a chance delay, so that each of them may be first. They hear of a release a little later
    /// than whoever releases.
    pub(super) fn take_turn(&mut self, lock: LockId, now: Instant) {
        let (trip, chance) = (self.trip.mean(), self.chance());
        let Some(first) = self.heir(lock, now) else {
            return self.nobody_waits(lock, now);
        };
        // To wait for a turn is no round of those that a caller may have. Those who share the lock take it from
        // nobody: whoever wants it alone keeps them out.
        let deadline = self.waiters[&first].deadline;
        let mut patient = now < deadline && !self.is_shared(first);
        // Others may wait for the answer to a round, and not for much longer.
        patient &= self.locks.get(lock).is_some_and(|it| it.overdue.is_empty());
        let longest = self.rules.node_timeout;
        match self.rivals(lock) {
            Some(rivals) if patient && rivals.others > 0 => {
                let delay = trip + rivals.delay(trip, chance);
                let delay = rivals.pause(delay, longest, now);
                rivals.unneeded_since = Instant::FAR;
                // At the end of its time a caller asks once.
                self.wait(lock, now.after(delay).min(deadline), false);
            }
            _ => self.queue_round(lock, now),
        }
    }

    /// The first caller's round is to begin as soon as the nodes have room for it.
    pub(super) fn queue_round(&mut self, lock: LockId, now: Instant) {
        let Some(record) = self.locks.get_mut(lock) else {
            return;
        };
        record.state = State::Ready;
        self.admission.ask(lock);
        if self.nodes.is_closed(now) {
            self.fail_impatient(lock, now);
        }
    }

    pub(super) fn count_answer(&mut self, ended: Ended, rounds: u32, waited: Duration) {
        self.meters.count(Meter::Answered {
            ended,
            rounds,
            waited,
        });
    }

    /// The caller is gone.
    pub(super) fn cancel(&mut self, id: WaiterId, now: Instant) {
        let Some(waiter) = self.remove_waiter(id, now) else {
            return;
        };
        let lock = waiter.lock;
        if waiter.kind.adopts().is_none() {
            self.meters.count(Meter::GaveUp(Ended::Cancelled));
        }
        if self.first(lock).is_none()
            && let Some(asking) = self.end_round(lock, now)
        {
            self.roll_back(lock, &asking, now);
            self.nobody_waits(lock, now);
            self.let_in(lock, now);
        }
        self.settle(lock);
    }

    pub(super) fn first(&self, lock: LockId) -> Option<WaiterId> {
        self.locks.get(lock)?.line.first()
    }

    /// The first caller who still wants the lock. Those before have been given another one that will do.
    pub(super) fn heir(&mut self, lock: LockId, now: Instant) -> Option<WaiterId> {
        loop {
            let first = self.first(lock)?;
            if !self.waiters.get(&first)?.kind.is_served() {
                return Some(first);
            }
            self.give_up(first, now);
        }
    }

    /// Takes a caller out of the line. After the last one, nothing is asked for any more.
    pub(super) fn remove_waiter(&mut self, id: WaiterId, now: Instant) -> Option<Box<Waiter>> {
        let mut waiter = self.waiters.remove(&id)?;
        let record = self.locks.get_mut(waiter.lock)?;
        let between = std::mem::take(&mut waiter.neighbours);
        record.line.leave(between, &mut self.waiters);
        let next = record.line.first();
        // It waited for those who share the lock, whatever another caller has heard since.
        let wished = record.rivals.as_ref().is_some_and(|rivals| rivals.wished);
        let last = record.last.as_ref();
        let waited = wished || last.is_some_and(|last| last.is_shared());
        if next.is_none() && matches!(record.state, State::Waiting { .. } | State::Ready) {
            record.state = State::Free;
            self.nobody_waits(waiter.lock, now);
        } else if let Some(next) = next
            && let State::Waiting { until, .. } = &mut record.state
            && waited
            && self.waiters[&next].spec.shared
        {
            // The next one may join them.
            *until = now;
            self.end_wish(waiter.lock, true);
        }
        Some(waiter)
    }

    /// A caller's time is up: the answer comes from what is known, if anything is.
    pub(super) fn time_is_up(&mut self, id: WaiterId, now: Instant) {
        let Some(waiter) = self.waiters.get(&id) else {
            return;
        };
        let (lock, patience) = (waiter.lock, waiter.entered.after(self.rules.patience));
        // One round beyond the deadline.
        let limit = patience.max(waiter.deadline.after(self.rules.node_timeout));
        let Some(record) = self.locks.get_mut(lock) else {
            return;
        };
        let freed = record.rivals.as_ref().is_some_and(|it| it.notes.is_due());
        let freed = freed && record.line.first() == Some(id);
        match &record.state {
            State::Asking(_) => record.overdue.push(id),
            // Nothing is known, or it is out of date: the lock was let go since, or this process stood still.
            State::Waiting { until, .. } if record.last.is_none() || freed || *until <= now => {
                record.overdue.push(id);
                let limit = limit.max(now.after(self.rules.node_timeout));
                self.timers.set(limit, Due::Waiter(id));
                self.queue_round(lock, now);
            }
            // Connections are being made, or many others ask for free locks.
            State::Ready if now < limit && !self.nodes.is_closed(now) => {
                record.overdue.push(id);
                self.timers.set(limit, Due::Waiter(id));
            }
            _ => self.give_up(id, now),
        }
        self.settle(lock);
    }

    pub(super) fn answer_overdue(&mut self, lock: LockId, now: Instant) {
        let record = self.locks.get_mut(lock);
        let overdue = record.map(|record| std::mem::take(&mut record.overdue));
        for waiter in overdue.into_iter().flatten() {
            // One who shares the lock may ask elsewhere by now, and hears how that ends.
            if self.waiters.get(&waiter).is_some_and(|it| it.lock == lock) {
                self.give_up(waiter, now);
            }
        }
    }

    /// Tells a caller why it does not get the lock.
    pub(super) fn give_up(&mut self, id: WaiterId, now: Instant) {
        let Some(waiter) = self.waiters.get(&id) else {
            return;
        };
        let known = self.known(waiter.lock, waiter.kind.adopts().is_some(), now);
        self.refuse(id, known, now);
    }

    fn refuse(&mut self, id: WaiterId, refusal: Refusal, now: Instant) {
        let Refusal { why, votes, .. } = refusal;
        let Some(waiter) = self.remove_waiter(id, now) else {
            return;
        };
        let (headline, error): (_, fn(Box<Attempt>) -> AcquireError) = match why {
            Shortfall::Contended => (Headline::Contended, AcquireError::Contended),
            Shortfall::Unavailable => (Headline::Unavailable, AcquireError::Unavailable),
            Shortfall::Rejected => (Headline::Rejected, AcquireError::Rejected),
            Shortfall::TooSlow => (Headline::TooSlow, AcquireError::TooSlow),
        };
        let rounds = waiter.acquisition.rounds();
        let waited = now.since(waiter.entered);
        if waiter.kind.is_served() {
            // Another of its calls has brought what it wants.
            self.meters.count(Meter::GaveUp(Ended::Cancelled));
        } else if waiter.kind.adopts().is_none() {
            self.count_answer(why.into(), rounds, waited);
        }
        let attempt = Attempt {
            headline,
            resource: waiter.spec.resource().into(),
            votes: self.nodes.named(votes),
            needed: self.quorum.needed(),
            rounds,
            waited,
            held_here: self.lease(waiter.lock).is_some(),
        };
        answer(waiter.reply, Err(error(Box::new(attempt))));
    }

    /// What is known of the lock. What another caller has heard says nothing of a ticket.
    fn known(&mut self, lock: LockId, adopts: bool, now: Instant) -> Refusal {
        let record = self.locks.get(lock);
        if let Some(State::Held(lease)) = record.map(|record| &record.state) {
            let left = Some(lease.hold.remaining());
            let votes = self
                .nodes
                .votes(|node| match lease.presence.is_known(node) {
                    true => SeenVote::Held { left },
                    false => SeenVote::NotWaitedFor,
                });
            return Refusal::new(Shortfall::Contended, votes, now);
        }
        // What a round has found is of no use any more once the nodes are away.
        let open = !adopts && self.nodes.able(now).grant;
        match record.and_then(|record| record.last.as_deref()) {
            Some(last) if open || last.at == now => last.clone(),
            _ => self.nodes.shortfall(now),
        }
    }
}
