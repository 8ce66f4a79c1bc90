//! The notifications about one key, for callers that follow it without acquiring a lock.

use std::sync::Arc;

use futures::FutureExt;

use crate::api::broadcast::Broadcaster;
use crate::engine::{Command, Signal};

/// A subscription on all nodes, which ends when it is dropped.
pub(super) struct Subscription {
    nodes: Broadcaster,
    signal: Arc<Signal>,
}

impl Subscription {
    pub(super) fn start(nodes: &Broadcaster, key: Arc<[u8]>) -> Self {
        let (nodes, signal) = (nodes.clone(), Signal::new(key));
        nodes.handle.send(Command::Watch(Arc::clone(&signal)));
        Subscription { nodes, signal }
    }

    /// Discards a pending notification. Call it before a read, which will see the change that was announced.
    pub(super) fn clear(&self) {
        let _ = tokio::task::unconstrained(self.signal.raised()).now_or_never();
    }

    /// Whether every change is announced. A change is written to a quorum, and two quorums overlap. So with
    /// subscriptions on a quorum, at least one node sends a notification.
    pub(super) fn is_reliable(&self) -> bool {
        self.signal.subscriptions() >= self.nodes.quorum().needed()
    }

    /// Waits for a notification, or until a node's subscription begins or ends.
    pub(super) async fn notified(&self) {
        self.signal.raised().await;
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let signal = Arc::clone(&self.signal);
        self.nodes.handle.send(Command::Unwatch(signal));
    }
}
