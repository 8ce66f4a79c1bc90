//! The contract for the queue of waiting clients, which the nodes keep beside each lock (P32).

use std::time::Duration;

use super::{Op, OwnerToken};

/// The length of a turn: how long a released lock stays reserved for the next client, if that client has low latency.
/// The Redis scripts use the same duration.
pub(crate) const TURN: Duration = Duration::from_millis(100);

/// The turn of a client with high latency lasts up to this many times [`TURN`]. The cap limits how long the other
/// clients are delayed if that client is paused.
const MAX_TURNS: u64 = 16;

/// How often a queued client checks whether the lock is free. No notification reaches it if all clients ahead of it have
/// stopped. It must still take a free lock within 2 s: one second to notice, and one for their unused turns to expire.
pub(crate) const PEEK_INTERVAL: Duration = Duration::from_secs(1);

/// A caller yields to the clients in the nodes' queue only if it can wait at least this long. Those clients may have
/// died, and a caller with a shorter wait would spend most of it behind them.
pub(crate) const MIN_WAIT_TO_YIELD: Duration = Duration::from_secs(1);

/// Identifies a client in queues. It is random.
pub(crate) type ClientId = u64;

/// Computes a rank, the sort key of a client in a lock's queue. It is twice the time at which the wait began, in
/// microseconds by the nodes' clocks, plus one for a reader.
///
/// The lowest four bits of that time are replaced by the number of extra [`TURN`]s that the client needs for two round
/// trips. The release script thus learns the length of the turn without reading another key, and clients that ignore
/// these bits still agree on the order.
pub(crate) fn rank(node_micros: u64, rtt: Duration, is_reader: bool) -> u64 {
    let further = (2 * rtt.as_millis() / TURN.as_millis()).min(u128::from(MAX_TURNS - 1)) as u64;
    2 * (node_micros - node_micros % MAX_TURNS + further) + u64::from(is_reader)
}

/// A client's place in the queue of one lock. It is the same on all nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Place {
    pub(crate) client: ClientId,
    /// See [`rank`].
    pub(crate) rank: u64,
    /// How long the nodes must keep the queue, so that it does not expire before the client's next check of the lock.
    pub(crate) keep_millis: u64,
    /// Whether the lock had no holder when the client last looked, so that the clients ahead may have stopped.
    pub(crate) saw_no_holder: bool,
}

impl Place {
    /// How long the lock must stay reserved for this client once it has been told of its turn.
    #[allow(
        dead_code,
        reason = "Redis reads it from the rank, and other stores are optional"
    )]
    pub(crate) fn turn(&self) -> Duration {
        TURN * (1 + self.rank / 2 % MAX_TURNS) as u32
    }
}

/// An operation that involves a lock's queue.
#[derive(Clone, Debug)]
pub(crate) enum QueueOp {
    /// As [`Op::Grant`](super::Op::Grant), if no other client is ahead. Otherwise the client enters the queue or
    /// stays in it, and the reply is [`Reply::Queued`](super::Reply::Queued).
    Grant {
        owner: OwnerToken,
        ttl_millis: u64,
        slot: u16,
        proposal: Option<u64>,
        place: Place,
    },
    /// Undo a grant that was made through the queue, and restore the client's place without waking any other client.
    Requeue { owner: OwnerToken, place: Place },
    /// Remove a client, if one is given, and wake the clients that can take the lock now.
    Leave { client: Option<ClientId> },
    /// Test whether the lock is free, which costs a fraction of a grant. If it is, the reply is
    /// [`Reply::Absent`](super::Reply::Absent). If not, Redis says when it expires.
    Peek(Peek),
}

/// What a peek must find out about a lock that is held.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Peek {
    Expiry,
    /// Nothing more, so Redis can test many locks with one command. It then reports [`Duration::MAX`] as their expiry.
    Presence,
}

impl super::Reply {
    /// A peek has found the key, but not when it expires.
    pub(crate) const PRESENT: Self = Self::Expires(Duration::MAX);
}

impl Op {
    pub(crate) fn peek(&self) -> Option<Peek> {
        match self {
            Op::Queue {
                op: QueueOp::Peek(peek),
                ..
            } => Some(*peek),
            _ => None,
        }
    }
}

/// A message from a node to a client that waits for a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum QueueMessage {
    /// It is this client's turn. `listeners` is the number of clients that wait for the lock outside the queue. The
    /// lock is reserved for this client only if there are none (P33).
    Turn { listeners: u32 },
    /// It is this client's turn, which it should take after a short delay, because the store cannot tell whether
    /// clients wait outside the queue (P33).
    #[cfg_attr(not(feature = "postgres"), allow(dead_code))]
    DelayedTurn,
    /// This client is now the first in the queue, and should check the lock after [`TURN`].
    Next,
    /// The lock was freed by an operator, or by a Redis user without permission to read the queue. This message is sent
    /// to all clients.
    Forced,
}

impl QueueMessage {
    pub(crate) fn is_turn(self) -> bool {
        matches!(self, QueueMessage::Turn { .. } | QueueMessage::DelayedTurn)
    }

    /// Parses `1 <what> <key>` into the message and the lock's key.
    pub(crate) fn parse(text: &[u8]) -> Option<(Self, &[u8])> {
        if let Some(key) = text.strip_prefix(b"1 next ") {
            return Some((QueueMessage::Next, key));
        } else if let Some(key) = text.strip_prefix(b"1 forced ") {
            return Some((QueueMessage::Forced, key));
        }
        let mut parts = text
            .strip_prefix(b"1 turn ")?
            .splitn(2, |&byte| byte == b' ');
        let listeners = std::str::from_utf8(parts.next()?).ok()?.parse().ok()?;
        Some((QueueMessage::Turn { listeners }, parts.next()?))
    }
}

/// The channel on which a client receives its [`QueueMessage`]s. The channel's name also identifies the client in each
/// queue.
pub(crate) fn client_channel(prefix: &[u8], client: ClientId) -> Vec<u8> {
    [prefix, format!("client:{client:016x}").as_bytes()].concat()
}

/// The channel for [`QueueMessage::Forced`], to which all queueing clients subscribe. It exists because an operator's
/// Redis user may lack the permission to read a queue and find the next client.
pub(crate) fn all_clients_channel(prefix: &[u8]) -> Vec<u8> {
    [prefix, b"clients"].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queue_position_encodes_the_waiters_timeout_and_keeps_arrival_order() {
        let ms = Duration::from_millis;
        for (rtt, turn) in [(0, 100), (49, 100), (50, 200), (250, 600), (9_000, 1_600)] {
            let place = Place {
                rank: rank(1_000_007, ms(rtt), true),
                ..Place::default()
            };
            assert_eq!((place.turn(), place.rank % 2), (ms(turn), 1));
            assert!(place.rank < rank(1_000_007 + MAX_TURNS, ms(0), false));
        }
    }

    #[test]
    fn queue_messages_parse_with_spaces_and_binary_in_the_key() {
        let key = &b"q:{a b\xff}"[..];
        for (what, message) in [
            ("turn 3", QueueMessage::Turn { listeners: 3 }),
            ("next", QueueMessage::Next),
            ("forced", QueueMessage::Forced),
        ] {
            let text = [format!("1 {what} ").as_bytes(), key].concat();
            assert_eq!(QueueMessage::parse(&text), Some((message, key)));
        }
        for text in [
            "1 freed",
            "1 turn",
            "1 turn 3",
            "1 turn x q:{a}",
            "2 next q:{a}",
        ] {
            assert_eq!(QueueMessage::parse(text.as_bytes()), None, "{text}");
        }
    }
}
