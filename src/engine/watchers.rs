//! Callers that follow a key without acquiring it (P36, P37).
//!
//! A watcher has no lock entry and no place in a wait queue. The engine only notifies the watcher that it should read
//! the key again.

use std::collections::BTreeMap;
use std::sync::Arc;

pub(crate) use super::command::Signal;
use super::common::CommonState;
use super::id::LockId;
use crate::proto::{Event, Op};
use crate::quorum::NodeSet;

/// The watchers of each key. The map is ordered so that a simulation is repeatable.
#[derive(Default)]
pub(super) struct Watchers(BTreeMap<Arc<[u8]>, Watched>);

#[derive(Default)]
struct Watched {
    signals: Vec<Arc<Signal>>,
    subscribed: NodeSet,
}

impl Watchers {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn add(&mut self, signal: Arc<Signal>, common: &mut CommonState) {
        let key = Arc::clone(&signal.key);
        let watched = self.0.entry(Arc::clone(&key)).or_default();
        signal.set_subscriptions(watched.subscribed.len());
        watched.signals.push(signal);
        if watched.signals.len() == 1 {
            common.broadcast(LockId::NONE, &Op::Subscribe { key });
        }
    }

    pub(super) fn remove(&mut self, signal: &Arc<Signal>, common: &mut CommonState) {
        let key = Arc::clone(&signal.key);
        let Some(watched) = self.0.get_mut(&key) else {
            return super::broken("a watcher is removed once, after it was added");
        };
        watched.signals.retain(|it| !Arc::ptr_eq(it, signal));
        if watched.signals.is_empty() {
            self.0.remove(&key);
            common.broadcast(LockId::NONE, &Op::Unsubscribe { key });
        }
    }

    #[inline]
    pub(super) fn on_event(&mut self, node: usize, event: &Event) {
        match event {
            // A new subscription also wakes the watchers, because the key may have changed before it began.
            Event::Subscribed(key) | Event::Notification { key, .. } => {
                if let Some(watched) = self.0.get_mut(key) {
                    watched.subscribed.insert(node);
                    watched.raise();
                }
            }
            Event::Disconnected(_) | Event::Down(_) => {
                let all = self.0.values_mut();
                for watched in all.filter(|it| it.subscribed.contains(node)) {
                    watched.subscribed.remove(node);
                    watched.raise();
                }
            }
            _ => {}
        }
    }
}

impl Watched {
    fn raise(&self) {
        for signal in &self.signals {
            signal.set_subscriptions(self.subscribed.len());
            signal.raise();
        }
    }
}
