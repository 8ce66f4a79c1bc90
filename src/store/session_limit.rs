//! The longest time for which ZooKeeper keeps a lock without its client.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// An ensemble's `maxSessionTimeout`. The store writes it whenever a server shortens a session, and all clones share it.
///
/// It outlasts the connection that has learnt it, because a guard that is dropped after a reconnect cannot ask again.
#[derive(Clone, Debug, Default)]
pub(crate) struct SessionLimit {
    /// Zero while the limit is unknown.
    millis: Arc<AtomicU64>,
}

impl SessionLimit {
    /// The limit, if it is known.
    pub(crate) fn get(&self) -> Option<Duration> {
        let limit = Duration::from_millis(self.millis.load(Relaxed));
        (!limit.is_zero()).then_some(limit)
    }

    /// The limit, if it is known to be below `span`.
    pub(crate) fn below(&self, span: Duration) -> Option<Duration> {
        self.get().filter(|limit| *limit < span)
    }

    #[cfg(feature = "zookeeper")]
    pub(super) fn set(&self, limit: Duration) {
        self.millis.store(limit.as_millis() as u64, Relaxed);
    }
}
