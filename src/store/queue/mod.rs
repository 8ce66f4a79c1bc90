//! What the queues of PostgreSQL, etcd and ZooKeeper have in common (P32).
//!
//! Each waiting client has an *entry* beside the lock, and the store orders entries by arrival. Unlike
//! on Redis, a release reserves nothing. The clients themselves keep the order:
//!
//! - A waiting client asks for the lock only if its entry is the first, and its grant removes the entry.
//! - A new caller who can wait is refused while there is an entry, and then queues.
//! - Each entry states the length of its *turn*: the time that its client gets to take the free lock. If a waiter sees
//!   the lock stay free for the whole turn of the first entry, it removes that entry. So a dead or paused client delays
//!   the others only once. If the lock still stays free, the waiter removes all entries ahead of its own ([`eviction`]).
//!
//! The lock is still taken by the store's ordinary grant. These rules can only make a client skip that grant, so a
//! wrong or lost queue affects fairness but never mutual exclusion.

use std::time::Duration;

use crate::proto::queue::Place;
use crate::proto::{Owner, OwnerToken, Reply};

pub(super) mod eviction;
#[cfg(any(feature = "etcd", feature = "zookeeper"))]
pub(super) mod watched;

/// How often a waiter that is not first in the queue starts a round, if nothing wakes it.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The upper limit of a turn, even if an entry states a longer one.
const MAX_TURN: Duration = Duration::from_secs(3);

/// The refusal of a free lock to a new caller, because other clients wait for it.
pub(super) const RESERVED: Reply = Reply::Held {
    contender: Some(Owner::Reservation),
    left: None,
};

/// The arguments of a grant.
#[derive(Clone, Copy)]
pub(super) struct Grant<'a> {
    pub(super) key: &'a [u8],
    pub(super) owner: &'a OwnerToken,
    pub(super) ttl_millis: u64,
    pub(super) proposal: Option<u64>,
}

impl<'a> Grant<'a> {
    pub(super) fn new(
        key: &'a [u8],
        owner: &'a OwnerToken,
        ttl_millis: u64,
        proposal: Option<u64>,
    ) -> Self {
        Grant {
            key,
            owner,
            ttl_millis,
            proposal,
        }
    }
}

/// Whether `key` names a client's channel for queue messages (P32). Every lock key contains braces, and such a channel
/// does not.
pub(super) fn is_inbox(key: &[u8]) -> bool {
    !key.contains(&b'{')
}

/// The time that a client claims for taking the free lock once it is first in the queue. On Redis, a notified client
/// needs one round. Here it may need up to three: to learn its position, to watch the lock, and to take it.
pub(super) fn turn_of(place: &Place) -> Duration {
    (3 * place.turn()).min(MAX_TURN)
}

/// Parses the length of a turn, which an entry states in milliseconds. A damaged entry gets the longest turn.
pub(super) fn parse_turn(millis: &str) -> Duration {
    let turn = millis.parse().map_or(MAX_TURN, Duration::from_millis);
    turn.min(MAX_TURN)
}

/// The reply to a client that stays in the queue behind `ahead` others. `left` is the time until the holder's lease or
/// the first entry's turn ends, if that is known.
pub(super) fn queued(contender: Owner, left: Option<Duration>, ahead: usize, watch: bool) -> Reply {
    let left = match ahead {
        0 => left,
        _ => Some(left.unwrap_or(CHECK_INTERVAL).min(CHECK_INTERVAL)),
    };
    Reply::Queued {
        contender: Some(contender),
        left,
        watch,
        ahead: u32::try_from(ahead).unwrap_or(u32::MAX),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_or_huge_turn_length_is_capped() {
        assert_eq!(parse_turn("450"), Duration::from_millis(450));
        for text in ["", "-1", "soon", "86400000"] {
            assert_eq!(parse_turn(text), MAX_TURN, "{text}");
        }
    }
}
