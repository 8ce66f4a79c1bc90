//! Replies that the stores have in common.

use std::time::Duration;

use crate::proto::{FaultKind, OwnerToken, Reply};

/// Another client holds the lock, but its owner token and remaining time are unknown.
pub(super) const HELD: Reply = Reply::Held {
    contender: None,
    left: None,
};

/// The reply to a grant that is refused because `owner` holds the lock. `owner` is `None` if the stored value is not an
/// owner token, which means that the key is used for something other than a lock.
pub(super) fn refused(owner: Option<OwnerToken>, left: Option<Duration>) -> Reply {
    match owner {
        Some(owner) => Reply::Held {
            contender: Some(owner.decode()),
            left,
        },
        None => Reply::Failed(FaultKind::NotALock.into()),
    }
}
