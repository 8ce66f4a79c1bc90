//! The keys whose notes are wanted, and what the server must still be told of them (P12).

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

/// In order, so that a simulation repeats itself.
#[derive(Debug, Default)]
pub(super) struct Subscriptions {
    wanted: BTreeSet<Arc<[u8]>>,
    /// Keys that the server was not told of since they changed.
    changed: BTreeSet<Arc<[u8]>>,
    /// Whether there is a connection that can be told.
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

    /// The key as it was subscribed to, while it is.
    pub(super) fn get(&self, key: &[u8]) -> Option<Arc<[u8]>> {
        self.wanted.get(key).cloned()
    }

    /// The keys that begin like this.
    pub(super) fn that_begin(&self, start: &[u8]) -> Vec<Arc<[u8]>> {
        let from = (Bound::Included(start), Bound::Unbounded);
        let keys = self.wanted.range::<[u8], _>(from);
        let keys = keys.take_while(|key| key.starts_with(start));
        keys.cloned().collect()
    }

    /// A new connection knows nothing yet.
    pub(super) fn start(&mut self) {
        self.live = true;
        self.changed = self.wanted.clone();
    }

    /// There is no connection: who comes and goes now leaves nothing behind.
    pub(super) fn stop(&mut self) {
        self.live = false;
        self.changed.clear();
    }

    /// The next key to tell the server of, and whether its notes are wanted.
    pub(super) fn next(&mut self) -> Option<(Arc<[u8]>, bool)> {
        let key = self.changed.pop_first()?;
        let wanted = self.wanted.contains(&key);
        Some((key, wanted))
    }
}
