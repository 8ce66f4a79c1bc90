//! Waiting for a lock that a round could not get (P12).
//!
//! ```text
//!   on_round_failed ─► on_refused ─┬─► enter the nodes' queue or subscribe, and try once more
//!                                  ├─► await_release ─► a turn (queue.rs), or on_hint ─► end_wait
//!                                  ├─► sleep_until ─► end_wait, which schedules the next round
//!                                  └─► give_up, and on to the next caller
//! ```
//! Where there is no queue of clients, nodes notify all subscribers of a lock when it is released or taken. A
//! notification is only a hint of when to try, and never counts as a vote.

use std::sync::Arc;
use std::time::Duration;

use super::LockContext;
use crate::clock::Instant;
use crate::engine::broken;
use crate::engine::id::WaiterId;
use crate::engine::inbox::Inbox;
use crate::engine::meters::{Ended, Meter};
use crate::engine::parts::Due;
use crate::engine::record::{Contention, Queued, Refusal, State};
use crate::engine::waiters::Waiter;
use crate::engine::wake::answer;
use crate::error::Vote;
use crate::proto::{Notification, Op};
use crate::quorum::{Contested, Failed, Hint, Next, Shortfall, next_check};

/// From a failed round to the next one.
impl LockContext<'_> {
    /// The round can no longer succeed, so the keys that it has set are rolled back (P3).
    pub(super) fn on_round_failed(&mut self, why: Shortfall, now: Instant) {
        let Some(round) = self.end_round(now) else {
            return broken("only a round in flight fails");
        };
        self.parts.outbox.count(Meter::Round(why.into()));
        let refusal = round.refusal(why, self.parts, now);
        let contended = why == Shortfall::Contended;
        if let Some(sample) = round.rtt_sample(now).filter(|_| contended) {
            self.parts.rtt.record(sample);
        }
        self.on_turn_failed(&round, contended, now);
        self.roll_back(&round, now);
        if round.attaches() {
            return self.on_ticket_refused(round.owner(), refusal, now);
        }
        // The refusal says nothing to a caller with a ticket who arrived during the round, nor to a reader if
        // another reader of this client has been admitted since the round began.
        let is_stale = contended && self.reader_admitted_after(round.started());
        let retries = |first: &Waiter| first.has_ticket() || is_stale && first.is_patient(now);
        if self.first_waiter().is_some_and(retries) {
            return self.schedule_round(now);
        }
        self.on_refused(refusal, contended.then(|| round.contest()), now);
    }

    /// No quorum is available, so callers who do not wait for one are refused without a round.
    pub(in crate::engine) fn fail_impatient(&mut self, now: Instant) {
        if !matches!(self.record.state, State::Ready) {
            return;
        }
        if self
            .first_waiter()
            .is_none_or(|first| first.is_patient(now))
        {
            return self.answer_overdue(now);
        }
        let refusal = Refusal::no_quorum(&mut self.parts.nodes, now);
        self.on_refused(refusal, None, now);
    }

    /// Answers the callers who give up after this refusal, and lets the first remaining one wait.
    pub(super) fn on_refused(
        &mut self,
        refusal: Refusal,
        contest: Option<Contested>,
        now: Instant,
    ) {
        self.record.state = State::Free;
        if self.record.is_reader {
            return self.on_reader_refused(refusal, contest);
        }
        let queued = if self.has_place() {
            refusal.queued()
        } else {
            Queued::No
        };
        // If readers hold the lock, an overdue reader may still get it, so overdue callers are answered only
        // once it is clear that a writer goes on waiting ahead of them.
        let (why, by_readers) = (refusal.why(), refusal.is_by_readers());
        self.record.refusal = Some(Box::new(refusal));
        if !by_readers {
            self.answer_overdue(now);
        }
        while let Some(first) = self.record.queue.first() {
            if by_readers && self.is_first_a_reader() {
                return self.schedule_round(now);
            }
            let is_patient = self.first_waiter().is_some_and(|it| it.is_patient(now));
            let uses_queue = is_patient && contest.is_some() && self.use_queue(now);
            let failed = self.describe_failure(why, contest, uses_queue.then_some(queued));
            let next = self.next_step(first, &failed, now);
            if by_readers && next != Next::GiveUp {
                self.answer_overdue(now);
            }
            if let (true, Next::RetryAt(until) | Next::Await(until)) = (by_readers, next) {
                self.set_writer_intent(until, now);
            }
            // Without the queue, the lock's own channel tells of releases. A caller who polls subscribes as
            // well, because a holder only yields to clients that have.
            let is_held = matches!(contest, Some(Contested::Held { .. }));
            match (next, uses_queue, queued) {
                (Next::GiveUp, ..) | (_, true, Queued::No) => {}
                (_, true, Queued::Yes) => self.unsubscribe(),
                (_, true, Queued::Watching) => self.subscribe(now),
                (_, false, _) if is_held => self.subscribe(now),
                (_, false, _) => {}
            }
            match next {
                Next::GiveUp => {
                    self.give_up(first, now);
                    continue;
                }
                // The lock may be released before the client can hear of it, so it tries once more.
                Next::Listen => self.schedule_round(now),
                Next::Await(until) => self.await_release(until),
                Next::RetryAt(until) => self.sleep_until(until),
            }
            return self.follow_messages(now);
        }
        self.answer_overdue(now);
        self.on_queue_empty(now);
    }

    /// Describes a failed round to the rules. `queued` is `None` for a caller who does not wait in the nodes' queue.
    fn describe_failure(
        &self,
        why: Shortfall,
        contest: Option<Contested>,
        queued: Option<Queued>,
    ) -> Failed {
        let contention = self.record.contention.as_deref();
        let (subscribed, listening) = match queued {
            Some(Queued::No) => (false, false),
            Some(_) => (true, self.parts.inbox.as_ref().is_some_and(Inbox::is_live)),
            None => (
                contention.is_some_and(Contention::is_subscribed),
                contention.is_some_and(Contention::is_listening),
            ),
        };
        Failed {
            why,
            contest,
            subscribed,
            listening,
            freed: contention.is_some_and(Contention::was_released),
            rtt: self.parts.rtt.mean(),
        }
    }

    /// Counts a failed round for a caller, and decides what that caller does next.
    pub(super) fn next_step(&mut self, id: WaiterId, failed: &Failed, now: Instant) -> Next {
        let jitter = self.parts.jitter();
        let waiter = self.parts.waiters.get_mut(id);
        waiter.map_or(Next::GiveUp, |it| it.on_round_failed(failed, jitter, now))
    }

    /// Waits for the next round without reacting to a release.
    pub(super) fn sleep_until(&mut self, until: Instant) {
        let listens = false;
        self.record.state = State::Waiting { until, listens };
    }

    /// Waits for the holder's release, or until `until` in case its keys expire or notifications are lost.
    fn await_release(&mut self, until: Instant) {
        if let Some(contention) = self.contention() {
            contention.on_race_lost();
        }
        let listens = true;
        self.record.state = State::Waiting { until, listens };
    }

    /// Asks the nodes for notifications about the lock, unless that has been done.
    fn subscribe(&mut self, now: Instant) {
        let quorum = self.parts.quorum;
        let contention =
            (self.record.contention).get_or_insert_with(|| Contention::new(quorum, now));
        if contention.subscribe() {
            let key = Arc::clone(&self.record.key);
            self.parts.broadcast(self.id, &Op::Subscribe { key });
        }
    }

    pub(super) fn unsubscribe(&mut self) {
        let quorum = self.parts.quorum;
        if self.contention().is_some_and(|it| it.unsubscribe(quorum)) {
            let key = Arc::clone(&self.record.key);
            self.parts.broadcast(self.id, &Op::Unsubscribe { key });
        }
    }

    pub(in crate::engine) fn on_subscribed(&mut self, node: usize, now: Instant) {
        if let Some(contention) = self.contention() {
            let hint = contention.on_subscribed(node);
            self.on_hint(hint, now);
        }
    }

    pub(in crate::engine) fn on_notification(
        &mut self,
        node: usize,
        notification: Notification,
        now: Instant,
    ) {
        if let Some(contention) = self.contention() {
            let hint = contention.on_notification(node, notification);
            self.on_hint(hint, now);
        }
    }

    /// Reacts to what a quorum of nodes has reported.
    fn on_hint(&mut self, hint: Option<Hint>, now: Instant) {
        let (rtt, jitter) = (self.parts.rtt.mean(), self.parts.jitter());
        let State::Waiting { listens, .. } = self.record.state else {
            return;
        };
        let has_place = self.has_place();
        let uses_queue = self.has_lost_place();
        match hint {
            // Only the first client of the queue listens here. It does not yield, since the holder was outside the
            // queue and the next turn is the queue's (P33).
            Some(Hint::Freed) if has_place && listens => self.end_wait(now),
            _ if has_place => {}
            Some(Hint::Freed) if listens => {
                let delay = self
                    .contention()
                    .map_or(Duration::ZERO, |it| it.delay(rtt, jitter));
                self.sleep_until(now.after(delay));
            }
            // Another client took the lock, so skip the retry and wait for its release.
            Some(Hint::Taken { left }) if !listens => {
                if let Some(contention) = self.contention() {
                    contention.on_rival_holds();
                }
                if let Some(first) = self.first_waiter()
                    && first.is_patient(now)
                    && first.rounds() > 0
                    && !uses_queue
                {
                    let ttl = first.spec.terms.timing.ttl();
                    self.subscribe(now);
                    self.await_release(next_check(now, Some(left), ttl, rtt, jitter));
                }
            }
            _ => {}
        }
    }

    pub(super) fn end_wait(&mut self, now: Instant) {
        if self.record.queue.first().is_some() {
            return self.schedule_round(now);
        }
        self.record.state = State::Free;
        self.on_queue_empty(now);
    }
}

/// Callers who leave without the lock.
impl LockContext<'_> {
    /// A caller's deadline has passed. It is answered from what the client knows, or after one more round if
    /// that knowledge is missing or stale.
    pub(in crate::engine) fn on_deadline(&mut self, id: WaiterId, now: Instant) {
        let Some(waiter) = self.parts.waiters.get(id) else {
            return broken("only a pending waiter has a deadline");
        };
        let config = &self.parts.config;
        let limit = waiter.answer_by;
        let was_released = self
            .record
            .contention
            .as_ref()
            .is_some_and(|it| it.was_released());
        let is_stale =
            self.record.refusal.is_none() || was_released && self.record.queue.first() == Some(id);
        match self.record.state {
            State::Acquiring(ref round) if round.expires() <= limit.max(now) => {
                self.record.overdue.push(id);
            }
            // The round began late, and may outlast the caller's limit.
            State::Acquiring(_) if now < limit => {
                self.record.overdue.push(id);
                self.parts.timers.set(limit, Due::Waiter(id));
            }
            // If the wait is over as well, the process was paused.
            State::Waiting { until, .. } if is_stale || until <= now => {
                self.record.overdue.push(id);
                let limit = limit.max(now.after(config.node_timeout));
                self.parts.timers.set(limit, Due::Waiter(id));
                self.schedule_round(now);
            }
            // The round has not started because connections are being made, or the scheduler is busy.
            State::Ready if now < limit && !self.parts.nodes.is_unavailable(now) => {
                self.record.overdue.push(id);
                self.parts.timers.set(limit, Due::Waiter(id));
            }
            _ => self.give_up(id, now),
        }
    }

    /// Refuses the callers whose deadline passed during the round that has just ended.
    pub(super) fn answer_overdue(&mut self, now: Instant) {
        for id in std::mem::take(&mut self.record.overdue) {
            // A reader may have moved to a record of its own, and gets the result of its round there.
            if self
                .parts
                .waiters
                .get(id)
                .is_some_and(|it| it.lock() == self.id)
            {
                self.give_up(id, now);
            }
        }
    }

    /// Refuses a caller, unless it has been answered, with the best explanation that the client has.
    pub(super) fn give_up(&mut self, id: WaiterId, now: Instant) {
        if let Some(waiter) = self.parts.waiters.get(id) {
            let refusal = self.explain(waiter.has_ticket(), now);
            self.refuse(id, refusal, now);
        }
    }

    fn explain(&mut self, has_ticket: bool, now: Instant) -> Refusal {
        let nodes = &mut self.parts.nodes;
        if let Some(lease) = self.record.lease() {
            let left = Some(lease.hold().remaining());
            return Refusal::new(Shortfall::Contended, nodes, now, |node| {
                match lease.is_on(node) {
                    true => Vote::Held { left },
                    false => Vote::NotWaitedFor,
                }
            });
        }
        // An earlier refusal says nothing about a ticket, and nothing once the nodes are unreachable.
        let still_applies = !has_ticket && nodes.capability(now).grant;
        match self.record.refusal.as_deref() {
            Some(refusal) if still_applies || refusal.at() == now => refusal.clone(),
            _ => Refusal::no_quorum(nodes, now),
        }
    }

    pub(super) fn refuse(&mut self, id: WaiterId, refusal: Refusal, now: Instant) {
        let Some(waiter) = self.remove_waiter(id, now) else {
            return broken("a caller is refused once");
        };
        if waiter.kind.is_served() {
            // The caller has received another lock of its choice, so this is no failure.
            self.parts.outbox.count(Meter::GaveUp(Ended::Cancelled));
        } else if !waiter.has_ticket() {
            self.parts.outbox.count(Meter::Answered {
                ended: refusal.why().into(),
                rounds: waiter.rounds(),
                waited: now.since(waiter.entered),
            });
        }
        let error = refusal.into_error(&waiter, self.record.lease().is_some(), self.parts, now);
        answer(waiter.reply, Err(error));
    }

    /// Takes a caller out of the queue, and stops waiting if it was the last.
    pub(super) fn remove_waiter(&mut self, id: WaiterId, now: Instant) -> Option<Box<Waiter>> {
        let removed = self.record.queue.remove(id, &mut self.parts.waiters)?;
        if self.record.queue.first().is_some() {
            self.unblock_next_reader(now);
        } else if let State::Waiting { .. } | State::Ready = self.record.state {
            self.record.state = State::Free;
            self.on_queue_empty(now);
        }
        Some(removed.waiter)
    }

    /// No caller wants the lock any more. A reader's record ignores this, since others may wait in the main one.
    pub(super) fn on_queue_empty(&mut self, now: Instant) {
        if let Some(contention) = &mut self.record.contention {
            contention.on_queue_empty(now);
        }
        self.clear_writer_intent(true);
        self.leave_queue();
    }

    /// Ends a subscription that no caller has needed for a while. A holder still remembers that it has rivals.
    pub(super) fn expire_contention(&mut self, now: Instant) {
        let is_held = self.record.lease().is_some();
        if (self.record.contention.as_ref()).is_none_or(|it| now < it.expires()) {
            return;
        }
        self.unsubscribe();
        match &mut self.record.contention {
            Some(contention) if is_held && contention.has_rivals() => contention.keep(),
            contention => *contention = None,
        }
    }
}
