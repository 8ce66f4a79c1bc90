//! Answers that the stores have in common.

use std::time::Duration;

use crate::proto::{FaultKind, OwnerToken, Reply};

/// Somebody else has the lock. It is not known for how long: whoever waits is told.
pub(super) const HELD: Reply = Reply::Held {
    contender: None,
    left: None,
};

/// This owner has the lock that was to be granted. Without one, it is no lock that stands there.
pub(super) fn refused(owner: Option<OwnerToken>, left: Option<Duration>) -> Reply {
    match owner {
        Some(owner) => Reply::Held {
            contender: Some(owner.head()),
            left,
        },
        None => Reply::Failed(FaultKind::NotALock.into()),
    }
}
