//! The identifiers of locks and of pending `acquire` calls.

use std::num::NonZeroU64;

use crate::proto::{NO_ENTRY, RequestId};

/// Identifies one call of `acquire`.
pub(crate) type WaiterId = NonZeroU64;

/// The index of an entry in the lock table. Indexes are reused after an entry has been removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct LockId(pub(super) u32);

impl LockId {
    /// Used for requests that concern no lock.
    pub(super) const NONE: LockId = LockId(NO_ENTRY);

    /// Extracts the lock id from a request id.
    pub(super) fn of(request: RequestId) -> Self {
        LockId((request & u64::from(u32::MAX)) as u32)
    }

    /// A request id with this lock in its lower half, so that a reply finds its entry without a map.
    pub(super) fn request(self, sequence: u32) -> RequestId {
        u64::from(sequence) << 32 | u64::from(self.0)
    }
}
