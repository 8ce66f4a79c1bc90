//! Callers that limit `retry.attempts` (P12).
//!
//! Only the first caller of a wait queue asks the nodes, and none does while this client holds the lock. If only rounds
//! counted as attempts, callers would use theirs up one after another, or never. So each caller has a timer for its next
//! attempt, and behind another caller of this client only its first and its last attempt can start a round. The caller
//! keeps its place in the queue, and can be handed the lock between two attempts.

use super::LockContext;
use crate::clock::Instant;
use crate::engine::common::Due;
use crate::engine::entry::{PendingRound, State};
use crate::engine::id::WaiterId;
use crate::engine::waiters::Waiter;
use crate::quorum::Next;

impl LockContext<'_> {
    /// Makes the caller's next attempt, if one is due.
    pub(super) fn attempt_if_due(&mut self, id: WaiterId, now: Instant) {
        let waiter = self.common.waiters.get(id);
        if !waiter.is_some_and(|waiter| waiter.is_attempt_due(now)) {
            return;
        }
        if self.entry.queue.first() != Some(id) || self.entry.lease().is_some() {
            return self.attempt_behind_another(id, now);
        }
        // The result of the caller's round counts the attempt. The sleep may be that of a caller that has left.
        match self.entry.state {
            State::Waiting(_) => self.end_wait(now),
            State::Ready(_) if self.common.nodes.is_unavailable(now) => self.fail_impatient(now),
            _ => {}
        }
    }

    fn attempt_behind_another(&mut self, id: WaiterId, now: Instant) {
        let jitter = self.common.jitter();
        let Some(waiter) = self.common.waiters.get_mut(id) else {
            return;
        };
        if waiter.fail_attempt(jitter, now) != Next::GiveUp {
            return self.set_attempt_timer(id);
        }
        // The last attempt decides the call, as the end of `wait` does.
        waiter.become_single_try(&self.common.config, now);
        self.apply_limits(id, now);
    }

    /// If `round` was granted while the first caller pauses between two attempts, moves the caller for which it was made
    /// to the front. That caller is new, or makes its last try. The one that pauses is next, and has lost no attempt.
    pub(super) fn pass_pausing_caller(&mut self, round: &PendingRound, now: Instant) {
        let Some(refused) = self.entry.refusal.as_ref().map(|refusal| refusal.at()) else {
            return;
        };
        if !self.first_is(|first| first.is_between_attempts(now)) {
            return;
        }
        let (queue, waiters) = (&mut self.entry.queue, &mut self.common.waiters);
        let has_asked = |waiter: &Waiter| {
            (refused < waiter.entered || waiter.deadline <= now) && round.suits(waiter)
        };
        let asker = queue
            .iter(waiters)
            .find(|&id| waiters.get(id).is_some_and(has_asked));
        if let Some(asker) = asker.and_then(|id| queue.remove(id, waiters)) {
            self.enqueue_first(asker, now);
        }
    }

    /// Sets the timer for the caller's next attempt, after one has failed.
    pub(super) fn set_attempt_timer(&mut self, id: WaiterId) {
        let waiter = self.common.waiters.get_mut(id);
        if let Some(at) = waiter.and_then(Waiter::take_attempt_timer) {
            self.common.timers.set(at, Due::Waiter(id));
        }
    }
}
