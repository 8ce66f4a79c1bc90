//! Callers that limit `retry.attempts` (P12).
//!
//! Only the first caller of a wait queue asks the nodes, and none does while this client holds the lock. If only rounds
//! counted as attempts, callers would use theirs up one after another, or never. So each caller has a timer for its next
//! attempt, and an attempt that finds another caller of this client ahead fails without a round. The caller keeps its
//! place in the queue, and can be handed the lock between two attempts.

use super::LockContext;
use crate::clock::Instant;
use crate::engine::entry::State;
use crate::engine::id::WaiterId;
use crate::engine::parts::Due;
use crate::engine::waiters::Waiter;
use crate::quorum::Next;

impl LockContext<'_> {
    /// Makes the caller's next attempt, if one is due.
    pub(super) fn attempt_if_due(&mut self, id: WaiterId, now: Instant) {
        let waiter = self.parts.waiters.get(id);
        if !waiter.is_some_and(|waiter| waiter.is_attempt_due(now)) {
            return;
        }
        if self.entry.queue.first() != Some(id) || self.entry.lease().is_some() {
            return self.attempt_behind_another(id, now);
        }
        // The result of the caller's round counts the attempt. The sleep may be that of a caller that has left.
        match self.entry.state {
            State::Waiting(_) => self.end_wait(now),
            State::Ready if self.parts.nodes.is_unavailable(now) => self.fail_impatient(now),
            _ => {}
        }
    }

    fn attempt_behind_another(&mut self, id: WaiterId, now: Instant) {
        let jitter = self.parts.jitter();
        let Some(waiter) = self.parts.waiters.get_mut(id) else {
            return;
        };
        if waiter.fail_attempt(jitter, now) != Next::GiveUp {
            return self.set_attempt_timer(id);
        }
        // The last attempt decides the call. A client that polls does not know whether the lock has been released
        // since its last round, so it asks again: a reader can get the lock together with the callers ahead of it.
        waiter.become_single_try(&self.parts.config, now);
        self.parts.timers.set(waiter.answer_by, Due::Waiter(id));
        if let State::Waiting(sleep) = &mut self.entry.state
            && !sleep.listens
        {
            sleep.until = now;
        }
        self.on_deadline(id, now);
    }

    /// Sets the timer for the caller's next attempt, after one has failed.
    pub(super) fn set_attempt_timer(&mut self, id: WaiterId) {
        let waiter = self.parts.waiters.get_mut(id);
        if let Some(at) = waiter.and_then(Waiter::take_attempt_timer) {
            self.parts.timers.set(at, Due::Waiter(id));
        }
    }

    /// Called before the first caller is overtaken. If it is waiting for a round to count its attempt, that round will
    /// now belong to another caller, so a timer has to count it.
    pub(super) fn on_first_overtaken(&mut self) {
        let at = self.first_waiter().and_then(Waiter::next_attempt);
        if let (Some(first), Some(at)) = (self.entry.queue.first(), at) {
            self.parts.timers.set(at, Due::Waiter(first));
        }
    }
}
