//! The state of a lock's key on one node.

use std::fmt;
use std::time::Duration;

use super::{Fault, Owner, OwnerToken};

/// The state of a lock's key on one node.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[cfg_attr(feature = "serde", serde(tag = "key", rename_all = "lowercase"))]
#[non_exhaustive]
pub enum KeyState {
    /// An exclusive lock.
    Lock {
        /// The holder.
        owner: OwnerId,
        /// The time until it expires, by the node's clock; `None` if it does not expire.
        #[cfg_attr(
            feature = "serde",
            serde(rename = "left_ms", serialize_with = "super::json::millis")
        )]
        left: Option<Duration>,
        /// The holder's label on this node.
        #[cfg_attr(feature = "serde", serde(skip))]
        label: Option<String>,
    },
    /// A lock that is shared.
    Shared {
        /// The number of readers, if the node reports it.
        holders: Option<usize>,
        /// The time until it expires, by the node's clock.
        #[cfg_attr(
            feature = "serde",
            serde(rename = "left_ms", serialize_with = "super::json::millis")
        )]
        left: Option<Duration>,
    },
    /// No holder, but a reservation for the waiting client whose turn it is.
    Reserved {
        /// The time until the reservation expires, by the node's clock.
        #[cfg_attr(
            feature = "serde",
            serde(rename = "left_ms", serialize_with = "super::json::millis")
        )]
        left: Option<Duration>,
    },
    /// The key does not exist.
    Absent,
    /// Something that is not a lock of this library. It is left alone.
    Foreign,
    /// The key could not be read from this node.
    #[cfg_attr(
        feature = "serde",
        serde(rename = "unknown", serialize_with = "super::json::failed")
    )]
    Failed(Fault),
}

impl KeyState {
    /// Interprets a key's value, with its remaining time and its label.
    pub(crate) fn read(value: &[u8], left: Option<Duration>, label: Option<String>) -> Self {
        let Some(token) = OwnerToken::parse(value) else {
            return KeyState::Foreign;
        };
        match token.decode() {
            Owner::Readers => KeyState::Shared {
                holders: None,
                left,
            },
            Owner::Reservation => KeyState::Reserved { left },
            // A writer intent is stored under a different key. A value in the lock's key that decodes as an intent is
            // therefore a holder's random token, which happens to have the same prefix.
            owner @ (Owner::Holder(_) | Owner::WriterIntent) => KeyState::Lock {
                owner: OwnerId(owner.contender()),
                left,
                label,
            },
        }
    }

    /// Whether the node has reported that no client holds the lock on that node.
    pub(crate) fn is_vacant(&self) -> bool {
        matches!(self, KeyState::Absent | KeyState::Reserved { .. })
    }

    /// The key's owner and remaining time. All readers of a lock count as one owner.
    pub(crate) fn owner(&self) -> Option<(OwnerId, Option<Duration>)> {
        match self {
            KeyState::Lock { owner, left, .. } => Some((*owner, *left)),
            KeyState::Shared { left, .. } => Some((OwnerId::SHARED, *left)),
            _ => None,
        }
    }
}

/// Identifies a holder by the first eight digits of its random owner token, which do not suffice to release the lock.
/// Each acquisition has a new id, even within one process.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct OwnerId(pub(crate) u32);

impl OwnerId {
    /// The id that represents all readers of a lock.
    pub(crate) const SHARED: OwnerId = OwnerId(0);
}

impl fmt::Display for OwnerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&format!("{:08x}", self.0))
    }
}

impl fmt::Debug for OwnerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "OwnerId({self})")
    }
}
