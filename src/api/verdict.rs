//! Derives the state of a lock from its key on each node.

use std::cmp::Reverse;
use std::time::Duration;

use super::broadcast::{Broadcaster, ReplyWait, key_state};
use crate::proto::reports::is_default_label;
use crate::proto::{AdminOp, Fault, FaultKind, KeyState, OwnerId};
use crate::quorum::Quorum;

/// The state of a lock, derived from its keys on all nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Serialize),
    serde(tag = "state", rename_all = "lowercase")
)]
#[non_exhaustive]
pub enum LockState {
    /// One owner's key is on a quorum of nodes.
    Held {
        /// The holder.
        owner: OwnerId,
        /// The number of nodes that have the holder's key.
        #[cfg_attr(feature = "serde", serde(rename = "owner_nodes"))]
        nodes: usize,
        /// How long the key remains on a quorum, by the nodes' clocks, unless it is extended. `None` for
        /// keys that never expire, which this library does not write.
        #[cfg_attr(
            feature = "serde",
            serde(rename = "left_ms", serialize_with = "crate::proto::json::millis")
        )]
        left: Option<Duration>,
    },
    /// A quorum of nodes reports the lock as [shared](crate::Lock::shared).
    Shared {
        /// The number of holders, if the nodes report it, which needs `+zcard`. A holder that has died may still be
        /// counted for up to its TTL.
        holders: Option<usize>,
        /// The number of nodes on which the lock is shared.
        #[cfg_attr(feature = "serde", serde(rename = "owner_nodes"))]
        nodes: usize,
        /// How long the key remains on a quorum, as in [`LockState::Held`].
        #[cfg_attr(
            feature = "serde",
            serde(rename = "left_ms", serialize_with = "crate::proto::json::millis")
        )]
        left: Option<Duration>,
    },
    /// A quorum of nodes has no holder's key. The lock may still be [reserved](crate::admin::Status::is_reserved).
    Free,
    /// No owner has a quorum, and no quorum of nodes is free either. Several clients are contending for the lock, or a
    /// former holder's keys have not expired yet, or the key contains data that is not a lock.
    Split,
    /// Too few nodes answered to determine the state.
    Unknown,
}

impl LockState {
    /// Whether the lock is held, exclusively or shared.
    #[must_use]
    pub fn is_held(&self) -> bool {
        matches!(self, LockState::Held { .. } | LockState::Shared { .. })
    }

    /// The exclusive holder, if there is one.
    #[must_use]
    pub fn owner(&self) -> Option<OwnerId> {
        match self {
            LockState::Held { owner, .. } => Some(*owner),
            _ => None,
        }
    }

    /// The remaining time of a held lock, as in [`LockState::Held`].
    #[must_use]
    pub fn left(&self) -> Option<Duration> {
        match self {
            LockState::Held { left, .. } | LockState::Shared { left, .. } => *left,
            _ => None,
        }
    }
}

/// Replaces a missing key with a fault if its node restarted recently. That node may have lost the key, so the lock is
/// not known to be free there.
pub(crate) fn discount_restarted(key: KeyState, restart_faults: Option<Fault>) -> KeyState {
    match restart_faults {
        Some(why) if key.is_vacant() => KeyState::Failed(why),
        _ => key,
    }
}

/// Returns each owner with the number of nodes that have its key, the largest number first.
pub(crate) fn owners(keys: &[KeyState]) -> Vec<(OwnerId, usize)> {
    let mut owners: Vec<(OwnerId, usize)> = Vec::new();
    for (owner, _) in keys.iter().filter_map(KeyState::owner) {
        match owners.iter_mut().find(|(other, _)| *other == owner) {
            Some((_, count)) => *count += 1,
            None => owners.push((owner, 1)),
        }
    }
    owners.sort_by_key(|(_, count)| Reverse(*count));
    owners
}

/// Derives the state of the lock from the keys of all nodes.
pub(crate) fn judge(keys: &[KeyState]) -> LockState {
    let quorum = Quorum::of(keys.len());
    let needed = quorum.needed();
    let count = |rule: fn(&KeyState) -> bool| keys.iter().filter(|key| rule(key)).count();
    let failed = count(|key| matches!(key, KeyState::Failed(_)));
    let first = owners(keys).first().copied();
    let most = first.map_or(0, |(_, count)| count);
    if let Some((owner, nodes)) = first.filter(|_| most >= needed) {
        let keys_of = keys.iter().filter_map(KeyState::owner);
        let mut lefts: Vec<_> = keys_of
            .filter(|(of, _)| *of == owner)
            .map(|(_, left)| left)
            .collect();
        // A key that never expires sorts as the longest.
        lefts.sort_by_key(|left| Reverse(left.unwrap_or(Duration::MAX)));
        let left = lefts[needed - 1];
        if owner != OwnerId::SHARED {
            return LockState::Held { owner, nodes, left };
        }
        let count = |key: &KeyState| match key {
            KeyState::Shared { holders, .. } => *holders,
            _ => None,
        };
        let mut counts: Vec<usize> = keys.iter().filter_map(count).collect();
        counts.sort_by_key(|count| Reverse(*count));
        // Each holder is normally listed on a quorum, so report the largest count that at least a quorum of nodes has.
        let holders = counts.get(needed - 1).copied();
        LockState::Shared {
            holders,
            nodes,
            left,
        }
    } else if count(KeyState::is_vacant) >= needed {
        LockState::Free
    } else if failed > quorum.spare() || most + failed >= needed {
        // The nodes that did not answer could complete a quorum, either for the owner with the most keys or for an
        // owner that no reply shows.
        LockState::Unknown
    } else {
        LockState::Split
    }
}

/// Whether so many nodes have reserved the lock for a waiting client that the other nodes cannot form a quorum.
pub(crate) fn is_reserved<'a>(keys: impl ExactSizeIterator<Item = &'a KeyState>) -> bool {
    let spare = Quorum::of(keys.len()).spare();
    let reservations = keys.filter(|key| matches!(key, KeyState::Reserved { .. }));
    reservations.count() > spare
}

/// Whether `keys` show that the lock is held, reserved or free, whatever the nodes without an answer have.
pub(crate) fn is_settled(keys: &[KeyState]) -> bool {
    let absent = keys.iter().filter(|key| **key == KeyState::Absent).count();
    judge(keys).is_held() || is_reserved(keys.iter()) || absent >= Quorum::of(keys.len()).needed()
}

/// Reads the key of a lock until the replies settle its state. The nodes that have not answered by then count as timed
/// out.
pub(crate) async fn read_until_settled(nodes: &Broadcaster, key: Vec<u8>) -> Vec<KeyState> {
    let mut keys = vec![KeyState::Failed(FaultKind::Timeout.into()); nodes.names.len()];
    let mut replies = nodes.gather(&AdminOp::Read(vec![key]), ReplyWait::AfterQuorum);
    while !is_settled(&keys)
        && let Some((node, reply)) = replies.next().await
    {
        keys[node] = key_state(reply);
    }
    keys
}

/// Returns each node's label of the owner that has a quorum, including default labels.
pub(crate) fn labels(keys: &[KeyState]) -> impl Iterator<Item = &str> {
    let holder = judge(keys).owner();
    keys.iter().filter_map(move |key| match key {
        KeyState::Lock { owner, label, .. } if Some(*owner) == holder => label.as_deref(),
        _ => None,
    })
}

/// Returns the label that the application has given the lock.
pub(crate) fn label(keys: &[KeyState]) -> Option<String> {
    labels(keys)
        .find(|label| !is_default_label(label))
        .map(str::to_owned)
}

#[cfg(test)]
pub(crate) mod tests;
