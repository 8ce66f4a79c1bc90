//! A client's place in the queue that the nodes keep for one lock (P32).

use std::time::Duration;

use super::peeks::Peeks;
use crate::clock::Instant;
use crate::proto::RequestId;
use crate::proto::queue::{Peek, QueueMessage, TURN, rank};
use crate::quorum::{NodeSet, Quorum};

#[cfg_attr(test, derive(Clone, Hash))]
pub(super) struct QueuePlace {
    state: State,
    /// The time of the client's last release. A writer is queued as if it had begun to wait no earlier than this, so a
    /// client with many callers goes to the back of the queue after each turn.
    not_before: Instant,
    /// The id of the last round. `unanswered` has the nodes that have not answered that round yet. A message from such
    /// a node was sent before the node saw the round, so it is out of date.
    round: RequestId,
    unanswered: NodeSet,
}

#[derive(Clone, Copy, Hash)]
enum State {
    /// The client does not use the queue for this lock, so its rounds send the cheaper plain grant.
    Unused,
    /// The client is not in the queue, but enters it with the next round of a caller that can wait.
    Outside,
    /// The nodes may have the client in the queue, or have reserved the lock for it.
    Entered(Entry),
    /// The nodes do not let this client use the queue.
    Denied,
}

#[derive(Clone, Copy, Hash)]
struct Entry {
    /// When the wait began, by this client's clock. `node_micros` is the same moment by the nodes' clocks.
    since: Instant,
    node_micros: u64,
    /// The nodes that have announced the client's turn since its last round.
    turns: NodeSet,
    /// When the next round should start, according to the messages received since the last round.
    wake_at: Instant,
    /// Whether the last round, or a peek since then, found the lock without a holder.
    saw_no_holder: bool,
    /// Whether a node has missed the last round, or may have lost the place since.
    is_in_doubt: bool,
    peeks: Option<Peeks>,
}

impl QueuePlace {
    pub(super) fn new(now: Instant) -> Self {
        QueuePlace {
            state: State::Unused,
            not_before: now,
            round: 0,
            unanswered: NodeSet::EMPTY,
        }
    }

    /// Whether the rounds of callers who wait go through the queue.
    pub(super) fn is_used(&self) -> bool {
        matches!(self.state, State::Outside | State::Entered(_))
    }

    pub(super) fn is_denied(&self) -> bool {
        matches!(self.state, State::Denied)
    }

    pub(super) fn has_place(&self) -> bool {
        matches!(self.state, State::Entered(_))
    }

    /// Makes the following rounds go through the queue. Returns `false` if the nodes do not let this client use it.
    pub(super) fn start_using(&mut self) -> bool {
        if let State::Unused = self.state {
            self.state = State::Outside;
        }
        self.is_used()
    }

    /// Stops using the queue, because the nodes refused a round that asked for a place and did not queue the client.
    pub(super) fn on_denied(&mut self) {
        self.state = State::Denied;
    }

    /// Returns the rank, which is the sort key in the queue, for the next round of a caller that has waited since
    /// `entered`. The time in the rank is computed once and reused, so the client keeps its place although its estimate
    /// of the nodes' time changes. The messages received so far are discarded.
    pub(super) fn rank(
        &mut self,
        entered: Instant,
        is_reader: bool,
        rtt: Duration,
        node_micros: impl FnOnce(Instant) -> Option<u64>,
    ) -> Option<u64> {
        // Readers can hold the lock together, so one reader's turn does not send the client's other readers to the back
        // of the queue.
        let since = match is_reader {
            true => entered,
            false => entered.max(self.not_before),
        };
        let node_micros = match self.state {
            State::Entered(entry) if entry.since == since => entry.node_micros,
            _ => node_micros(since)?,
        };
        self.state = State::Entered(Entry {
            since,
            node_micros,
            turns: NodeSet::EMPTY,
            wake_at: Instant::FAR,
            saw_no_holder: false,
            is_in_doubt: false,
            peeks: None,
        });
        Some(rank(node_micros, rtt, is_reader))
    }

    /// Records what the last round found, and the peeks that follow it.
    pub(super) fn on_refused(&mut self, saw_no_holder: bool, peeks: Option<Peeks>) {
        if let State::Entered(entry) = &mut self.state {
            (entry.saw_no_holder, entry.peeks) = (saw_no_holder, peeks);
        }
    }

    pub(super) fn saw_no_holder(&self) -> bool {
        matches!(self.state, State::Entered(entry) if entry.saw_no_holder)
    }

    pub(super) fn has_turn(&self) -> bool {
        matches!(self.state, State::Entered(entry) if !entry.turns.is_empty())
    }

    pub(super) fn next_peek(&self) -> Option<Instant> {
        match self.state {
            State::Entered(entry) => entry.peeks?.due(),
            _ => None,
        }
    }

    /// Returns the peek that must be sent now, if one is due.
    pub(super) fn start_peek(&mut self, quorum: Quorum, now: Instant) -> Option<Peek> {
        let State::Entered(entry) = &mut self.state else {
            return None;
        };
        let peeks = entry.peeks.as_mut()?;
        let is_in_doubt = entry.is_in_doubt || peeks.is_in_doubt();
        let peek = peeks.start(quorum, now)?;
        if is_in_doubt {
            // The first reply to this peek shortens the sleep.
            entry.wake_at = entry.wake_at.min(peeks.check_at());
        }
        Some(peek)
    }

    /// Makes sure that the next check of the place is not skipped, because a node may lack the place.
    pub(super) fn doubt(&mut self) {
        if let State::Entered(entry) = &mut self.state {
            entry.is_in_doubt = true;
        }
    }

    /// Uses the reply to a peek to bring the next round forward.
    pub(super) fn on_peek(
        &mut self,
        node: usize,
        left: Option<Duration>,
        quorum: Quorum,
        now: Instant,
    ) {
        if let State::Entered(entry) = &mut self.state
            && let Some(peeks) = &mut entry.peeks
            && let Some(free_at) = peeks.on_reply(node, left, quorum, now)
        {
            entry.saw_no_holder |= free_at <= now;
            entry.wake_at = entry.wake_at.min(free_at);
        }
    }

    /// Gives up the place. Returns whether there was one.
    pub(super) fn leave(&mut self) -> bool {
        let had_place = self.has_place();
        if had_place {
            self.state = State::Outside;
        }
        had_place
    }

    /// Makes the client's next writer queue behind all clients that are already waiting.
    pub(super) fn go_to_back(&mut self, now: Instant) {
        self.not_before = now;
    }

    /// Records that a round through the queue was granted, which consumes the client's place. If the caller never had
    /// to wait, the lock is no longer contended, and later rounds bypass the queue.
    pub(super) fn on_granted(&mut self, had_to_wait: bool) {
        if self.is_used() {
            self.state = match had_to_wait {
                true => State::Outside,
                false => State::Unused,
            };
        }
    }

    pub(super) fn on_round_sent(&mut self, round: RequestId, asked: NodeSet) {
        (self.round, self.unanswered) = (round, asked);
    }

    pub(super) fn on_reply(&mut self, node: usize, id: RequestId) {
        if id == self.round {
            self.unanswered.remove(node);
        }
    }

    /// Whether a message that arrives from `node` now was sent before that node saw the last round.
    pub(super) fn is_stale(&self, node: usize) -> bool {
        self.unanswered.contains(node)
    }

    /// Uses a message from `node` to bring the next round forward. `yield_for` is how long the client waits after its
    /// turn is announced, to give clients outside the queue a chance.
    pub(super) fn on_message(
        &mut self,
        node: usize,
        message: QueueMessage,
        quorum: Quorum,
        (rtt, yield_for): (Duration, Duration),
        now: Instant,
    ) {
        let State::Entered(entry) = &mut self.state else {
            return;
        };
        let delay = match message {
            QueueMessage::Next => TURN + rtt,
            QueueMessage::Turn { .. } | QueueMessage::DelayedTurn | QueueMessage::Forced => {
                entry.turns.insert(node);
                // If no quorum has announced the turn yet, wait briefly, since the other nodes normally follow within a
                // round trip. If their queues differ they never will, but the client must still start a round, because
                // this node removed it from the queue when it announced the turn.
                match quorum.reached_by(entry.turns) {
                    true => yield_for,
                    false => yield_for + (rtt * 4).min(TURN / 2).max(rtt),
                }
            }
        };
        entry.wake_at = entry.wake_at.min(now.after(delay));
    }

    /// When the next round should start, according to the messages received so far.
    pub(super) fn wake_at(&self) -> Instant {
        match self.state {
            State::Entered(entry) => entry.wake_at,
            _ => Instant::FAR,
        }
    }
}
