//! The keys whose notifications are wanted, and the changes that the server has not been told yet (P12).

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

/// The sets are ordered so that a simulation is repeatable.
#[derive(Debug, Default)]
pub(super) struct Subscriptions {
    wanted: BTreeSet<Arc<[u8]>>,
    /// Keys that were added or removed since the server was last told.
    changed: BTreeSet<Arc<[u8]>>,
    /// Whether there is a connection that can deliver notifications.
    live: bool,
}

impl Subscriptions {
    pub(super) fn add(&mut self, key: Arc<[u8]>) {
        if self.wanted.insert(Arc::clone(&key)) && self.live {
            self.changed.insert(key);
        }
    }

    pub(super) fn remove(&mut self, key: Arc<[u8]>) {
        if self.wanted.remove(&key) && self.live {
            self.changed.insert(key);
        }
    }

    /// The shared copy of `key`, if it is wanted.
    pub(super) fn get(&self, key: &[u8]) -> Option<Arc<[u8]>> {
        self.wanted.get(key).cloned()
    }

    /// The wanted keys that begin with `start`.
    pub(super) fn starting_with(&self, start: &[u8]) -> Vec<Arc<[u8]>> {
        let from = (Bound::Included(start), Bound::Unbounded);
        let keys = self.wanted.range::<[u8], _>(from);
        let keys = keys.take_while(|key| key.starts_with(start));
        keys.cloned().collect()
    }

    /// Marks every key as changed, because a new connection has no subscriptions.
    pub(super) fn start(&mut self) {
        self.live = true;
        self.changed = self.wanted.clone();
    }

    /// Stops recording changes, so that waiters leave nothing behind while there is no connection.
    pub(super) fn stop(&mut self) {
        self.live = false;
        self.changed.clear();
    }

    /// The next key to tell the server about, and whether its notifications are wanted.
    pub(super) fn next(&mut self) -> Option<(Arc<[u8]>, bool)> {
        let key = self.changed.pop_first()?;
        let wanted = self.wanted.contains(&key);
        Some((key, wanted))
    }
}
