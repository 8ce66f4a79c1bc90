//! Taking turns with other clients, in the queue that the nodes keep beside the lock (P32).
//!
//! ```text
//!   a refusal ─► use_queue ─► a round with a place ─► Queued ─► on_queue_message ─► a round ─► Held
//!                                                        └─► leave_queue, when the last caller has gone
//! ```
//!
//! The queue only decides when a client asks and whether a node holds the lock back for another one. The lock
//! itself is granted by an ordinary round, so a queue that is wrong or lost costs order and nothing else.

use std::sync::Arc;
use std::time::Duration;

use super::LockContext;
use crate::clock::Instant;
use crate::engine::record::{Contention, Membership, PendingRound, State};
use crate::proto::queue::{ClientId, Place, QueueMessage, QueueOp};
use crate::proto::{Op, Reply, RequestId};
use crate::quorum::{NodeSet, check_interval};

impl LockContext<'_> {
    fn membership(&mut self) -> Option<&mut Membership> {
        self.contention().map(Contention::membership)
    }

    pub(super) fn has_place(&mut self) -> bool {
        self.membership().is_some_and(|it| it.has_place())
    }

    /// Whether callers are meant to wait in the queue, but the client has no place there.
    pub(super) fn has_lost_place(&mut self) -> bool {
        self.membership()
            .is_some_and(|it| it.is_on() && !it.has_place())
    }

    /// Makes the following rounds go through the queue. Returns `false` if the nodes have none for this client.
    pub(super) fn use_queue(&mut self, now: Instant) -> bool {
        let parts = &mut *self.parts;
        // Ranks need the nodes' time.
        let has_time = parts.proposals.node_micros(now).is_some();
        let inbox = parts.inbox.as_mut().filter(|_| has_time);
        if !inbox.is_some_and(|inbox| inbox.open(&mut parts.random.owner, &mut parts.outbox)) {
            return false;
        }
        let contention =
            (self.record.contention).get_or_insert_with(|| Contention::new(parts.quorum, now));
        contention.keep();
        contention.membership().switch_on();
        contention.membership().is_on()
    }

    /// The place that the first caller's round claims, if it goes through the queue.
    pub(super) fn place_for_round(&mut self, now: Instant) -> Option<Place> {
        let has_place = self.membership().filter(|it| it.is_on())?.has_place();
        let first = self.first_waiter()?;
        // A single try does not queue, but the last round of a caller who has waited keeps its place.
        if first.has_ticket() || !(has_place || first.is_patient(now)) {
            return None;
        }
        let (entered, shared) = (first.entered, first.spec.shared);
        let keep = check_interval(first.spec.terms.timing.ttl()) * 2;
        let client = self.parts.inbox.as_ref()?.client()?;
        let main = self.main.as_deref_mut().unwrap_or(self.record);
        let contention = main.contention.as_deref_mut()?;
        contention.keep();
        let proposals = &self.parts.proposals;
        Some(Place {
            client,
            rank: (contention.membership())
                .rank(entered, shared, |at| proposals.node_micros(at))?,
            keep_millis: keep.as_millis() as u64,
        })
    }

    pub(super) fn on_round_sent(&mut self, round: &PendingRound) {
        if let (Some(_), Some(membership)) = (round.place(), self.membership()) {
            membership.on_round_sent(round.id(), round.tally().rollback_nodes());
        }
    }

    /// Sees every reply about the lock. A node that reports a place which the client no longer wants is told so.
    pub(super) fn track_reply(&mut self, node: usize, id: RequestId, reply: &Reply) {
        let is_awaited = self.record.round().is_some_and(|round| round.id() == id);
        if let Some(membership) = self.membership() {
            membership.on_reply(node, id);
            if matches!(reply, Reply::Queued { .. }) && !membership.has_place() && !is_awaited {
                self.send_leave([node].into_iter().collect());
            }
        }
    }

    /// A round has won, which has used up the client's place on the nodes that granted it.
    pub(super) fn on_turn_taken(&mut self, round: &PendingRound, had_to_wait: bool) {
        let Some(membership) = self.membership() else {
            return;
        };
        if round.place().is_some() {
            // Other callers of this client may wait beside a reader.
            membership.on_granted(had_to_wait || round.spec().shared);
            membership.leave();
            self.send_leave(round.queued_on());
            self.unsubscribe();
        } else if membership.leave() {
            self.send_leave(self.parts.quorum.all());
        }
    }

    /// Prepares the rollback of a failed round, so that the client keeps its place if others were merely faster.
    ///
    /// After any other failure the client goes to the back, and its rollback passes the turn on. Otherwise a
    /// client that cannot complete a round would block the queue.
    pub(super) fn on_turn_failed(&mut self, round: &PendingRound, contended: bool, now: Instant) {
        let Some(place) = round.place() else {
            return;
        };
        if contended && round.queued_on().is_empty() {
            // The nodes have refused the round without a place, so this client has to wait in the older way.
            self.membership()
                .into_iter()
                .for_each(Membership::on_denied);
        } else if contended && self.has_place() {
            let owner = round.owner();
            self.send_queue_op(
                round.tally().rollback_nodes(),
                QueueOp::Requeue { owner, place },
            );
        } else if let Some(membership) = self.membership().filter(|_| !contended) {
            membership.go_to_back(now);
        }
    }

    pub(in crate::engine) fn on_queue_message(
        &mut self,
        node: usize,
        message: QueueMessage,
        now: Instant,
    ) {
        let (quorum, rtt, is_held) = (
            self.parts.quorum,
            self.parts.rtt.mean(),
            self.record.lease().is_some(),
        );
        let contention = self.record.contention.as_deref_mut();
        let Some(contention) = contention.filter(|it| it.has_place()) else {
            // A slow node may announce a turn that the client has already taken.
            let is_stale = is_held || self.membership().is_some_and(|it| it.is_stale(node));
            if matches!(message, QueueMessage::Turn { .. }) && !is_stale {
                self.send_leave([node].into_iter().collect());
            }
            return;
        };
        if contention.membership().is_stale(node) {
            return;
        }
        let yield_for = match message {
            QueueMessage::Turn { listeners } => {
                contention.on_turn(node, listeners, rtt, self.parts.jitter())
            }
            QueueMessage::Next | QueueMessage::Forced => Duration::ZERO,
        };
        (contention.membership()).on_message(node, message, quorum, (rtt, yield_for), now);
        self.follow_messages(now);
    }

    /// Ends or shortens the wait if the nodes' messages call for that. They may have come during the last round.
    pub(super) fn follow_messages(&mut self, now: Instant) {
        let wake_at = self.membership().map_or(Instant::FAR, |it| it.wake_at());
        match &mut self.record.state {
            State::Waiting { .. } if wake_at <= now => self.end_wait(now),
            State::Waiting { until, .. } => *until = wake_at.min(*until),
            _ => {}
        }
    }

    /// The client may have missed messages, or lost its place, while it was not connected.
    pub(in crate::engine) fn check_place(&mut self, now: Instant) {
        if self.has_place() && matches!(self.record.state, State::Waiting { .. }) {
            self.end_wait(now);
        }
    }

    /// Gives up the main record's place, because no caller waits any more.
    pub(super) fn leave_queue(&mut self) {
        if (self.record.contention.as_mut()).is_some_and(|it| it.membership().leave()) {
            self.send_leave(self.parts.quorum.all());
        }
    }

    /// Wakes waiting clients after the lock has become free or shared by other means than a release.
    pub(super) fn wake_queue(&mut self, nodes: NodeSet) {
        if self.parts.inbox.is_some() {
            self.send_queue_op(nodes, QueueOp::Leave { client: None });
        }
    }

    fn send_leave(&mut self, nodes: NodeSet) {
        let client: Option<ClientId> = self.parts.inbox.as_ref().and_then(|it| it.client());
        self.send_queue_op(nodes, QueueOp::Leave { client });
    }

    fn send_queue_op(&mut self, nodes: NodeSet, op: QueueOp) {
        let (id, key) = (
            self.parts.outbox.new_id(self.id),
            Arc::clone(&self.record.key),
        );
        self.parts
            .outbox
            .send_all(nodes, id, &Op::Queue { key, op });
    }
}
