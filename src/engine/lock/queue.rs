//! Connects a lock's [`Waiting`] with the nodes: sends its requests, and passes their messages to it (P32, P33).
//!
//! ```text
//!   a refusal ─► a round with a place ─► Queued ─► on_queue_message ─► a round ─► Held
//!                                           └─► Request::Leave, when the last caller has gone
//! ```
//!
//! The nodes' queue only decides when a client starts a round, and whether a node reserves the lock for another client.
//! The lock itself is granted by an ordinary round, so a wrong or lost queue affects fairness but never safety.

use std::sync::Arc;

use super::LockContext;
use crate::clock::Instant;
use crate::engine::common::CommonState;
use crate::engine::entry::{PendingRound, State};
use crate::engine::waiters::Waiter;
use crate::engine::waiting::{Caller, Env, QueueAccess, Request, Sleeper, Step, Waiting};
use crate::proto::queue::{MIN_WAIT_TO_YIELD, Place, QueueMessage, QueueOp};
use crate::proto::{Notification, Op, Reply, RequestId};
use crate::quorum::{NodeSet, Shortfall, check_interval};

/// Requests.
impl LockContext<'_> {
    /// Runs a transition of the lock's [`Waiting`], if it has one, and sends the requests that it makes.
    #[inline]
    pub(super) fn with_waiting<R>(
        &mut self,
        now: Instant,
        transition: impl FnOnce(&mut Waiting, &mut Env<'_>) -> R,
    ) -> Option<R> {
        let main = self.main.as_deref_mut().unwrap_or(self.entry);
        let waiting = main.waiting.as_deref_mut()?;
        let mut env = Env::new(now, self.common.rtt.mean(), &mut self.common.random.jitter);
        let result = transition(waiting, &mut env);
        let requests = env.requests;
        self.send_requests(&requests, now);
        Some(result)
    }

    pub(super) fn send_requests(&mut self, requests: &[Request], now: Instant) {
        for &request in requests {
            let key = Arc::clone(&self.entry.key);
            match request {
                Request::Subscribe => self.common.broadcast(self.id, &Op::Subscribe { key }),
                Request::Unsubscribe => self.common.broadcast(self.id, &Op::Unsubscribe { key }),
                Request::SetIntent(until) => self.send_writer_intent(until, now),
                Request::ClearIntent { notify } => self.send_intent_removal(notify),
                Request::Peek(peek) => {
                    self.send_queue_op(self.common.quorum.all(), QueueOp::Peek(peek))
                }
                Request::Leave(nodes) => {
                    let client = self.common.inbox.as_ref().and_then(|it| it.client());
                    self.send_queue_op(nodes, QueueOp::Leave { client });
                }
            }
        }
    }

    /// Wakes waiting clients when the lock has become free or shared without a release that would have notified them.
    pub(super) fn wake_queue(&mut self, nodes: NodeSet) {
        if self.common.inbox.is_some() {
            self.send_queue_op(nodes, QueueOp::Leave { client: None });
        }
    }

    fn send_queue_op(&mut self, nodes: NodeSet, op: QueueOp) {
        let key = Arc::clone(&self.entry.key);
        (self.common.outbox).request(nodes, self.id, &Op::Queue { key, op });
    }
}

/// Rounds that go through the queue.
impl LockContext<'_> {
    /// Whether the first caller can wait in the nodes' queue. If `may_wait` is set, this also subscribes to the
    /// client's own channel, on which the nodes announce its turn.
    pub(super) fn queue_access(&mut self, may_wait: bool, now: Instant) -> QueueAccess {
        let common = &mut *self.common;
        // The queue is ordered by the nodes' time, so a client cannot enter it without an estimate of that time.
        let may_wait = may_wait && rank_time(common, now).is_some();
        let Some(inbox) = common.inbox.as_mut().filter(|_| may_wait) else {
            return QueueAccess::None;
        };
        match inbox.open(&mut common.random.owner, &mut common.outbox) {
            false => QueueAccess::None,
            true if inbox.is_live() => QueueAccess::Live,
            true => QueueAccess::Deaf,
        }
    }

    /// Whether the first caller's round should yield to the clients in the nodes' queue instead of overtaking them.
    pub(super) fn yields_to_queue(&mut self, now: Instant) -> bool {
        let can_queue = |first: &Waiter| {
            first.is_patient(now.after(MIN_WAIT_TO_YIELD))
                || first.can_queue_later && first.spec.terms.retry.attempts.is_none()
        };
        self.common.inbox.is_some()
            && self.first_is(can_queue)
            && self.waiting().is_none_or(|it| !it.is_queue_denied())
    }

    /// The place in the nodes' queue that the first caller's round requests, or `None` if the round bypasses the queue.
    pub(super) fn place_for_round(&mut self, now: Instant) -> Option<Place> {
        let (common, first) = (&*self.common, self.entry.queue.first()?);
        let main = self.main.as_deref_mut().unwrap_or(self.entry);
        let waiting = main.waiting.as_deref_mut()?;
        let first = common.waiters.get(first).filter(|it| !it.has_ticket())?;
        let client = common.inbox.as_ref()?.client()?;
        let caller = Caller {
            entered: first.entered,
            is_patient: first.is_patient(now),
            is_reader: first.spec.shared,
        };
        let standby = first.standby(&common.config, now);
        let longest_check = standby.check_interval(u32::MAX);
        let keep = check_interval(first.spec.terms.timing.ttl()).max(longest_check) * 2
            + standby.max_skip();
        let rtt = common.rtt.cautious();
        let saw_no_holder = waiting.saw_no_holder();
        Some(Place {
            client,
            saw_no_holder,
            rank: waiting.rank_for_round(caller, rtt, |at| rank_time(common, at))?,
            keep_millis: keep.as_millis() as u64,
        })
    }

    /// Passes every reply about the lock to the lock's waiting state, including replies to rounds that have ended.
    pub(super) fn track_reply(&mut self, node: usize, id: RequestId, reply: &Reply, now: Instant) {
        if let (Reply::Held { .. } | Reply::Queued { .. }, Some(waiting)) = (reply, self.waiting())
        {
            waiting.on_node_refused(node);
        }
        let is_stray = matches!(reply, Reply::Queued { .. })
            && self.entry.round().is_none_or(|round| round.id() != id);
        self.with_waiting(now, |waiting, env| {
            waiting.on_reply(node, id, is_stray, env)
        });
        let left = match reply {
            Reply::Absent => None,
            Reply::Expires(left) => Some(*left),
            _ => return,
        };
        self.deliver_message(now, |waiting, sleeper, _| {
            waiting.on_peek(node, left, sleeper, now)
        });
    }

    /// Restores the client's place in the nodes' queue if its round failed only because other clients were faster. This
    /// must be sent before the round's rollback, which would pass the turn on.
    pub(super) fn keep_place(&mut self, round: &PendingRound, why: Shortfall, now: Instant) {
        if let (Some(place), Some(waiting)) = (round.place(), self.waiting())
            && waiting.on_ranked_round_failed(why, round.queued_on(), now)
        {
            let (nodes, owner) = (round.tally().rollback_nodes(), round.owner());
            self.send_queue_op(nodes, QueueOp::Requeue { owner, place });
        }
    }
}

/// Converts `at` to the nodes' time, by which the queue is ordered. A single store that does not report its time orders
/// the queue itself, so the result is 0 for such a store.
fn rank_time(common: &CommonState, at: Instant) -> Option<u64> {
    let unordered = (common.quorum.nodes() == 1).then_some(0);
    common.proposals.clocks.median_micros(at).or(unordered)
}

/// Messages from the nodes, which are always handled in the lock's main entry.
impl LockContext<'_> {
    pub(in crate::engine) fn on_queue_message(
        &mut self,
        node: usize,
        message: QueueMessage,
        now: Instant,
    ) {
        let is_held = self.entry.lease().is_some();
        if self.entry.waiting.is_some() {
            self.deliver_message(now, |waiting, sleeper, env| {
                waiting.on_queue_message(node, message, sleeper, is_held, env)
            });
        } else if message.is_turn() && !is_held {
            // This client no longer waits for the lock, but the node still had it in the queue. Leaving the queue
            // passes the turn to the next client.
            self.send_requests(&[Request::Leave(NodeSet::from_iter([node]))], now);
        }
    }

    pub(in crate::engine) fn on_subscribed(&mut self, node: usize, now: Instant) {
        self.deliver_message(now, |waiting, sleeper, env| {
            waiting.on_subscribed(node, sleeper, env)
        });
    }

    pub(in crate::engine) fn on_notification(
        &mut self,
        node: usize,
        notification: Notification,
        now: Instant,
    ) {
        self.deliver_message(now, |waiting, sleeper, env| {
            waiting.on_notification(node, notification, sleeper, env)
        });
    }

    /// Checks the client's place in the nodes' queue after a quorum has confirmed a new subscription to the client's
    /// own channel. The client may have missed its turn while it was not subscribed.
    pub(in crate::engine) fn check_place(&mut self, now: Instant) {
        self.deliver_message(now, |waiting, sleeper, _| waiting.on_inbox_renewed(sleeper));
    }

    fn deliver_message(
        &mut self,
        now: Instant,
        transition: impl FnOnce(&mut Waiting, Option<Sleeper>, &mut Env<'_>) -> Option<Step>,
    ) {
        let sleeper = self.sleeper(now);
        let step = self.with_waiting(now, |waiting, env| transition(waiting, sleeper, env));
        if let Some(step) = step.flatten() {
            self.take_step(step, now);
        }
    }

    fn sleeper(&self, now: Instant) -> Option<Sleeper> {
        let State::Waiting(sleep) = self.entry.state else {
            return None;
        };
        let patient = (self.first_waiter()).filter(|it| it.is_patient(now) && it.rounds() > 0);
        let patient_ttl = patient.map(|it| it.spec.terms.timing.ttl());
        Some(Sleeper { sleep, patient_ttl })
    }
}
