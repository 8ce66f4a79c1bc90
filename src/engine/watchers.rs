//! Callers that follow a key without acquiring it (P36, P37).
//!
//! They have no record and no place in any wait queue. The engine only tells them when to read again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::Notify;

use super::id::LockId;
use super::parts::Parts;
use super::wake::waking;
use crate::proto::{Event, Op};
use crate::quorum::NodeSet;

/// What one watcher shares with the engine.
pub(crate) struct Signal {
    key: Arc<[u8]>,
    notify: Notify,
    subscriptions: AtomicUsize,
}

impl Signal {
    pub(crate) fn new(key: Arc<[u8]>) -> Arc<Self> {
        Arc::new(Signal {
            key,
            notify: Notify::new(),
            subscriptions: AtomicUsize::new(0),
        })
    }

    /// Completes when something has happened since it last completed.
    pub(crate) async fn raised(&self) {
        self.notify.notified().await;
    }

    /// The number of nodes that currently deliver notifications for the key.
    pub(crate) fn subscriptions(&self) -> usize {
        self.subscriptions.load(Ordering::SeqCst)
    }
}

/// The map is ordered so that a simulation is repeatable.
#[derive(Default)]
pub(super) struct Watchers(BTreeMap<Arc<[u8]>, Watched>);

#[derive(Default)]
struct Watched {
    signals: Vec<Arc<Signal>>,
    subscribed: NodeSet,
}

impl Watchers {
    pub(super) fn add(&mut self, signal: Arc<Signal>, parts: &mut Parts) {
        let key = Arc::clone(&signal.key);
        let watched = self.0.entry(Arc::clone(&key)).or_default();
        (signal.subscriptions).store(watched.subscribed.len(), Ordering::SeqCst);
        watched.signals.push(signal);
        if watched.signals.len() == 1 {
            parts.broadcast(LockId::NONE, &Op::Subscribe { key });
        }
    }

    pub(super) fn remove(&mut self, signal: &Arc<Signal>, parts: &mut Parts) {
        let key = Arc::clone(&signal.key);
        let Some(watched) = self.0.get_mut(&key) else {
            return super::broken("a watcher is removed once, after it was added");
        };
        watched.signals.retain(|it| !Arc::ptr_eq(it, signal));
        if watched.signals.is_empty() {
            self.0.remove(&key);
            parts.broadcast(LockId::NONE, &Op::Unsubscribe { key });
        }
    }

    #[inline]
    pub(super) fn on_event(&mut self, node: usize, event: &Event) {
        if self.0.is_empty() {
            return;
        }
        match event {
            // A change may have happened before the subscription began, so that is signalled too.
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
            (signal.subscriptions).store(self.subscribed.len(), Ordering::SeqCst);
            waking(|| signal.notify.notify_one());
        }
    }
}
