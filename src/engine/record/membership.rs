//! A client's membership in the queue that the nodes keep for one lock (P32).

use std::time::Duration;

use crate::clock::Instant;
use crate::proto::RequestId;
use crate::proto::queue::{QueueMessage, TURN};
use crate::quorum::{NodeSet, Quorum};

pub(crate) struct Membership {
    mode: Mode,
    /// The client's rank while it may be in the queue, and the time that it stands for.
    rank: Option<(u64, Instant)>,
    /// A writer's wait counts from this time at the earliest, which is the client's last release. So a client
    /// with many callers goes to the back after each turn.
    not_before: Instant,
    /// The last round, and the nodes that have not answered it. What they say before they do is out of date.
    round: RequestId,
    unanswered: NodeSet,
    /// The nodes that have announced the client's turn since that round.
    turns: NodeSet,
    /// When their messages call for the next round.
    wake_at: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    /// Rounds use the cheaper plain grant.
    Off,
    On,
    /// The nodes do not let this client use the queue.
    Denied,
}

impl Membership {
    pub(super) fn new(now: Instant) -> Self {
        Membership {
            mode: Mode::Off,
            rank: None,
            not_before: now,
            round: 0,
            unanswered: NodeSet::EMPTY,
            turns: NodeSet::EMPTY,
            wake_at: Instant::FAR,
        }
    }

    /// Whether the rounds of callers who wait go through the queue.
    pub(crate) fn is_on(&self) -> bool {
        self.mode == Mode::On
    }

    /// Whether the client may have an entry or a reservation on the nodes.
    pub(crate) fn has_place(&self) -> bool {
        self.rank.is_some()
    }

    pub(crate) fn switch_on(&mut self) {
        if self.mode == Mode::Off {
            self.mode = Mode::On;
        }
    }

    pub(crate) fn on_denied(&mut self) {
        self.mode = Mode::Denied;
        self.leave();
    }

    /// The rank for a caller who has waited since `entered`. It stays the same from round to round, although the
    /// estimate of the nodes' time changes.
    pub(crate) fn rank(
        &mut self,
        entered: Instant,
        shared: bool,
        node_micros: impl FnOnce(Instant) -> Option<u64>,
    ) -> Option<u64> {
        // Readers hold the lock together, so one reader's turn does not send the client's others to the back.
        let since = if shared {
            entered
        } else {
            entered.max(self.not_before)
        };
        let time = match self.rank {
            Some((rank, of)) if of == since => rank / 2,
            _ => node_micros(since)?,
        };
        let rank = 2 * time + u64::from(shared);
        self.rank = Some((rank, since));
        Some(rank)
    }

    /// Gives up the place. Returns whether there was one.
    pub(crate) fn leave(&mut self) -> bool {
        self.wake_at = Instant::FAR;
        self.rank.take().is_some()
    }

    /// The client's next writer waits behind everybody who waits now.
    pub(crate) fn go_to_back(&mut self, now: Instant) {
        self.not_before = now;
    }

    /// A round has won. If it was the caller's first, nobody else wants the lock any more.
    pub(crate) fn on_granted(&mut self, had_to_wait: bool) {
        if self.mode == Mode::On && !had_to_wait {
            self.mode = Mode::Off;
        }
    }

    /// A round was sent to `asked`, which uses up the messages so far.
    pub(crate) fn on_round_sent(&mut self, round: RequestId, asked: NodeSet) {
        (self.round, self.unanswered) = (round, asked);
        (self.turns, self.wake_at) = (NodeSet::EMPTY, Instant::FAR);
    }

    pub(crate) fn on_reply(&mut self, node: usize, id: RequestId) {
        if id == self.round {
            self.unanswered.remove(node);
        }
    }

    /// Whether a message that arrives from `node` now was sent before that node saw the last round.
    pub(crate) fn is_stale(&self, node: usize) -> bool {
        self.unanswered.contains(node)
    }

    /// Counts a message. `yield_for` is the delay that a turn leaves to clients outside the queue.
    pub(crate) fn on_message(
        &mut self,
        node: usize,
        message: QueueMessage,
        quorum: Quorum,
        (rtt, yield_for): (Duration, Duration),
        now: Instant,
    ) {
        let delay = match message {
            QueueMessage::Next => TURN + rtt,
            QueueMessage::Turn { .. } | QueueMessage::Forced => {
                self.turns.insert(node);
                // The other nodes normally follow within a round trip. If their queues differ, the client must
                // still ask, since the turn has taken it out of this node's queue.
                match quorum.reached_by(self.turns) {
                    true => yield_for,
                    false => yield_for + (rtt * 4).min(TURN / 2).max(rtt),
                }
            }
        };
        self.wake_at = self.wake_at.min(now.after(delay));
    }

    /// When the messages so far call for the next round.
    pub(crate) fn wake_at(&self) -> Instant {
        self.wake_at
    }
}
