//! Tracks the keys whose notifications the client wants, and the changes that it has not yet sent to the server (P12).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

/// The subscriptions of one node. The collections are ordered so that a simulation is repeatable.
#[derive(Debug, Default)]
pub(super) struct Subscriptions {
    wanted: BTreeMap<Arc<[u8]>, Subscription>,
    /// Keys that were added or removed, and whose change has not been sent to the server yet.
    changed: BTreeSet<Arc<[u8]>>,
    /// Whether there is a connection that can deliver notifications.
    live: bool,
}

#[derive(Debug, Default)]
struct Subscription {
    /// The number of subscribers. A lock's waiters and its watchers subscribe independently of each other.
    subscribers: u32,
    /// Whether the server has confirmed the subscription on the current connection.
    is_confirmed: bool,
    /// Whether no change of the key was waiting when the subscription began. If the subscription ends before it is sent,
    /// the server then needs neither change.
    is_new: bool,
}

impl Subscriptions {
    /// Adds a subscriber. Returns whether notifications for the key are already arriving.
    pub(super) fn add(&mut self, key: Arc<[u8]>) -> bool {
        let subscription = self.wanted.entry(Arc::clone(&key)).or_default();
        subscription.subscribers += 1;
        if subscription.subscribers == 1 && self.live {
            subscription.is_new = self.changed.insert(key);
        }
        subscription.is_confirmed
    }

    pub(super) fn remove(&mut self, key: Arc<[u8]>) {
        let Some(subscription) = self.wanted.get_mut(&key) else {
            return;
        };
        subscription.subscribers -= 1;
        if subscription.subscribers == 0 {
            let is_unsent = subscription.is_new && self.changed.remove(&key);
            self.wanted.remove(&key);
            if self.live && !is_unsent {
                self.changed.insert(key);
            }
        }
    }

    /// Records that the server has confirmed the subscription. Returns the stored `Arc` of `key`, if the key still has
    /// a subscriber.
    pub(super) fn confirm(&mut self, key: &[u8]) -> Option<Arc<[u8]>> {
        self.wanted.get_mut(key)?.is_confirmed = true;
        self.get(key)
    }

    /// The stored `Arc` of `key`, if the key has a subscriber.
    pub(super) fn get(&self, key: &[u8]) -> Option<Arc<[u8]>> {
        self.wanted
            .get_key_value(key)
            .map(|(key, _)| Arc::clone(key))
    }

    /// The keys whose subscriptions the server has confirmed.
    pub(super) fn confirmed(&self) -> impl Iterator<Item = Arc<[u8]>> {
        let confirmed = self
            .wanted
            .iter()
            .filter(|(_, subscription)| subscription.is_confirmed);
        confirmed.map(|(key, _)| Arc::clone(key))
    }

    /// The wanted keys that begin with `start`.
    pub(super) fn starting_with(&self, start: &[u8]) -> Vec<Arc<[u8]>> {
        let from = (Bound::Included(start), Bound::Unbounded);
        let keys = self.wanted.range::<[u8], _>(from).map(|(key, _)| key);
        let keys = keys.take_while(|key| key.starts_with(start));
        keys.cloned().collect()
    }

    /// Marks every key as changed, because a new connection has no subscriptions.
    pub(super) fn start(&mut self) {
        self.live = true;
        self.changed = self.wanted.keys().cloned().collect();
    }

    /// Stops recording changes while there is no connection, so that waiters that come and go do not grow `changed`.
    pub(super) fn stop(&mut self) {
        self.live = false;
        self.changed.clear();
        (self.wanted.values_mut()).for_each(|it| it.is_confirmed = false);
    }

    /// Takes the next change to send to the server: a key, and whether to subscribe (`true`) or unsubscribe.
    pub(super) fn next(&mut self) -> Option<(Arc<[u8]>, bool)> {
        let key = self.changed.pop_first()?;
        let wanted = self.wanted.contains_key(&key);
        Some((key, wanted))
    }
}
