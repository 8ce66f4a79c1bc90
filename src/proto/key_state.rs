//! The state of a lock's key on one node.

use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::time::Duration;

use super::reports::Stamp;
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
                owner: OwnerId {
                    head: owner.contender(),
                    stamp: token.stamp(),
                },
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
#[derive(Clone, Copy, Eq)]
pub struct OwnerId {
    pub(crate) head: u32,
    /// Leads to the holder's report. Comparisons ignore it, since the locks of a set have one id but their own stamps.
    pub(crate) stamp: Stamp,
}

impl OwnerId {
    /// The id that represents all readers of a lock.
    pub(crate) const SHARED: OwnerId = OwnerId::new(0);

    pub(crate) const fn new(head: u32) -> Self {
        let stamp = Stamp([0; 5]);
        OwnerId { head, stamp }
    }
}

impl PartialEq for OwnerId {
    fn eq(&self, other: &Self) -> bool {
        self.head == other.head
    }
}

impl Ord for OwnerId {
    fn cmp(&self, other: &Self) -> Ordering {
        self.head.cmp(&other.head)
    }
}

impl PartialOrd for OwnerId {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Hash for OwnerId {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.head.hash(state);
    }
}

impl fmt::Display for OwnerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&format!("{:08x}", self.head))
    }
}

impl fmt::Debug for OwnerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "OwnerId({self})")
    }
}
