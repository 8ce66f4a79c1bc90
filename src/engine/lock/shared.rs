//! Shared locks: several readers may hold a lock at once (P18 to P20).
//!
//! ```text
//!   main entry      in the queue ─► start_reader          requeue_reader ─► waits like any caller
//!                                         │                      ▲
//!   reader's entry                  admit_reader ─► round ─► on_reader_refused
//!                                                      └────► Held
//! ```
//!
//! Readers and writers wait in the same queue, which is in the lock's main entry. A reader at the head of the queue
//! moves to an entry of its own, so that other readers can acquire and hold the lock at the same time. After a refusal
//! only one reader retries, and the others wait for its result. The main entry never has a shared lease, and shared
//! leases are never handed over.

use std::sync::Arc;
use std::time::Duration;

use thin_vec::ThinVec;

use super::{FollowUp, LockContext};
use crate::clock::Instant;
use crate::engine::broken;
use crate::engine::command::ExtendReply;
use crate::engine::entry::{Refusal, State};
use crate::engine::id::WaiterId;
use crate::engine::waiters::{Position, Unqueued};
use crate::proto::{Op, OwnerToken};
use crate::quorum::{Failed, Next};

/// Readers.
impl LockContext<'_> {
    pub(super) fn is_first_a_reader(&self) -> bool {
        self.first_is(|first| first.spec.shared)
    }

    /// Whether a new reader may start a round at once, which requires that it is first in the queue and that the entry
    /// has no refusal from an earlier round.
    pub(super) fn may_join_readers(&self, reader: WaiterId) -> bool {
        self.entry.queue.first() == Some(reader) && self.entry.refusal.is_none()
    }

    fn pop_first(&mut self) -> Option<Unqueued> {
        let first = self.entry.queue.first()?;
        self.entry.queue.remove(first, &mut self.common.waiters)
    }

    /// Moves the first caller, a reader, from the main entry to an entry of its own, where its round starts.
    pub(super) fn start_reader(&mut self, now: Instant) {
        let Some(reader) = self.pop_first() else {
            return broken("a round starts for the first caller");
        };
        let was_refused = self.entry.refusal.take().is_some();
        // If a writer of this client has blocked new readers with an intent, that writer has left or is queued behind
        // this reader, so the intent is cleared. A reader with a ticket is the exception: it has overtaken the writer
        // only to attach an existing lease.
        if !reader.waiter.has_ticket() {
            self.clear_writer_intent(now);
        }
        if self.entry.queue.first().is_none() {
            self.entry.overdue = ThinVec::new();
        }
        if !was_refused && self.is_first_a_reader() {
            self.schedule_round(now);
        } else {
            // The next caller waits for the result of the reader's round. The wait is limited to the duration of a
            // round, because the reader may be cancelled.
            self.sleep_until(now.after(reader.waiter.spec.terms.timing.node_timeout()));
        }
        self.follow_with(FollowUp::StartReader(reader));
    }

    /// Receives a reader in its new entry.
    pub(in crate::engine) fn admit_reader(&mut self, reader: Unqueued, now: Instant) {
        self.enqueue(reader, Position::Back);
        self.entry.state = State::Ready(now);
    }

    /// Serves the callers that waited for the result of a round, after that round has ended without a refusal.
    pub(in crate::engine) fn resume_queue(&mut self, now: Instant) {
        // Callers that wait for a release normally keep waiting. They are resumed too if the reader's grant has
        // consumed the client's place in the nodes' queue, since no turn would be announced.
        let lost_place = self.waiting().is_some_and(|it| it.has_lost_place());
        let state = self.main_entry().map(|main| &main.state);
        if !matches!(state, Some(State::Waiting(sleep)) if !sleep.listens() || lost_place) {
            return;
        }
        if self.entry.is_reader {
            return self.follow_with(FollowUp::ResumeQueue);
        }
        self.entry.refusal = None;
        self.end_wait(now);
    }

    /// Whether this is a reader's entry, and another reader of this client was admitted after `time`.
    pub(super) fn reader_admitted_after(&mut self, time: Instant) -> bool {
        self.entry.is_reader
            && self
                .waiting()
                .is_some_and(|it| it.admitted_reader_after(time))
    }

    /// Sends a refused reader back to the main entry, unless it has left.
    pub(super) fn on_reader_refused(&mut self, refusal: Refusal) {
        if let Some(reader) = self.pop_first() {
            self.follow_with(FollowUp::Requeue(reader, refusal));
        }
    }

    /// Receives a refused reader in the main entry, as near to the front as possible.
    pub(in crate::engine) fn requeue_reader(
        &mut self,
        reader: Unqueued,
        refusal: Refusal,
        now: Instant,
    ) {
        if matches!(self.entry.state, State::Free)
            || self.entry.sleep().is_some_and(|sleep| !sleep.listens())
        {
            self.enqueue_first(reader, now);
            return self.on_refused(refusal, now);
        }
        // Another caller is being served, so the reader cannot retry yet. It only remains to decide whether the reader
        // gives up.
        let failed = Failed {
            why: refusal.why(),
            contest: refusal.contest,
            subscribed: false,
            listening: false,
            freed: false,
            rtt: Duration::ZERO,
            timeout: refusal.timeout,
        };
        let id = reader.id;
        self.enqueue(reader, Position::Second);
        self.entry.refusal = Some(Box::new(refusal));
        let jitter = self.common.jitter();
        let reader = self.common.waiters.get_mut(id);
        if reader.is_none_or(|it| it.on_round_failed(&failed, jitter, now) == Next::GiveUp) {
            return self.give_up(id, now);
        }
        self.set_attempt_timer(id);
    }

    /// Downgrades the holder to a reader, and sends an extension to inform the nodes. The holder is a reader from this
    /// call on, regardless of the nodes' replies (P19).
    pub(in crate::engine) fn downgrade(&mut self, reply: ExtendReply, now: Instant) {
        if let Some(lease) = self.entry.lease_mut() {
            lease.share();
        }
        self.extend(None, reply, now);
    }
}

/// Writer intents: a waiting writer blocks new readers (P20).
impl LockContext<'_> {
    /// Blocks new readers until the waiting writer's next round, which starts at `until` or earlier.
    pub(super) fn send_writer_intent(&mut self, until: Instant, now: Instant) {
        let common = &mut *self.common;
        if common.intent_owner.is_none() {
            common.intent_owner = (common.random.owner)().map(OwnerToken::into_writer_intent);
        }
        // Without random bytes for its owner token, no intent is sent. That affects fairness but not safety.
        let Some(owner) = common.intent_owner else {
            return;
        };
        let intent = Op::SetWriterIntent {
            key: Arc::clone(&self.entry.key),
            owner,
            ttl_millis: (until.since(now) + common.config.node_timeout).as_millis() as u64,
        };
        common.broadcast(self.id, &intent);
    }

    /// Removes the client's writer intent from the nodes. With `notify`, blocked readers are woken.
    pub(super) fn send_intent_removal(&mut self, notify: bool) {
        if let Some(owner) = self.common.intent_owner {
            let key = Arc::clone(&self.entry.key);
            (self.common).broadcast(self.id, &Op::ClearWriterIntent { key, owner, notify });
        }
    }

    fn clear_writer_intent(&mut self, now: Instant) {
        self.with_waiting(now, |waiting, env| waiting.clear_intent(true, env));
    }

    /// Called after a caller has left the queue. If that caller was a writer that waited for readers, and the next
    /// caller is a reader, the reader's wait ends at once.
    pub(super) fn unblock_next_reader(&mut self, now: Instant) {
        let entry = &*self.entry;
        let waited_for_readers = entry.waiting.as_ref().is_some_and(|it| it.has_intent())
            || entry.refusal.as_ref().is_some_and(|it| it.is_by_readers());
        if waited_for_readers
            && self.is_first_a_reader()
            && let State::Waiting(sleep) = &mut self.entry.state
        {
            sleep.until = now;
            self.clear_writer_intent(now);
        }
    }
}
