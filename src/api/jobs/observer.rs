//! Follows the state of a lock without taking it (P36, P37).
//!
//! A notification carries no state, and only triggers a read from a quorum. So a lost, late or duplicated notification
//! can delay an observation, but cannot make it wrong.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{Either, select};
use futures::stream::{FuturesUnordered, StreamExt};

use super::done_mark::record_of;
use super::subscription::Subscription;
use crate::api::broadcast::{Broadcaster, key_state};
use crate::api::guard::Announcement;
use crate::api::lock::Resource;
use crate::api::verdict::{self, LockState};
use crate::engine::Handle;
use crate::error::AcquireError;
use crate::proto::record::leader_key;
use crate::proto::{AdminOp, Fault, FaultKind, KeyState, NodeState};

/// The interval between reads while notifications cannot be relied on.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The shortest wait for an expiry. etcd reports zero throughout a lease's last second.
const MIN_EXPIRY_WAIT: Duration = Duration::from_millis(20);

/// The placeholder for the reply of a node that has not answered yet.
pub(super) fn not_awaited() -> Fault {
    Fault::new(FaultKind::Timeout, "not awaited")
}

/// The kind of event that an observer subscribes to.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Interest {
    /// Releases by any holder.
    Release,
    /// Writes of the leader record, in which the holder publishes its term and value.
    Leader,
}

pub(super) struct Observation {
    pub(super) state: LockState,
    pub(super) keys: Vec<KeyState>,
    /// The latest leader record written by the current holder. It is read only with [`Interest::Leader`].
    pub(super) announcement: Option<Announcement>,
}

/// Reads one lock and waits for its changes. It is subscribed on all nodes until it is dropped.
pub(super) struct Observer {
    pub(super) nodes: Broadcaster,
    lock: Arc<[u8]>,
    interest: Interest,
    subscription: Subscription,
    /// The interval between fallback reads, in case a notification is lost. Waiting acquisitions use the same interval
    /// (P12).
    recheck: Duration,
}

impl Observer {
    pub(super) fn start(resource: &Resource, engine: &Handle, interest: Interest) -> Self {
        let nodes = Broadcaster::new(&resource.core, engine.downgrade());
        let key = match interest {
            Interest::Release => Arc::clone(&resource.key),
            Interest::Leader => leader_key(&resource.key).into(),
        };
        Observer {
            subscription: Subscription::start(&nodes, key),
            nodes,
            lock: Arc::clone(&resource.key),
            interest,
            recheck: (resource.core.settings().time_scale() / 3).max(Duration::from_secs(2)),
        }
    }

    /// Reads from all nodes, and returns as soon as the replies so far are conclusive.
    pub(super) async fn read(&self) -> Observation {
        self.subscription.clear();
        let count = self.nodes.names.len();
        let mut pending: FuturesUnordered<_> =
            (0..count).map(|node| self.read_node(node)).collect();
        let mut keys = vec![KeyState::Failed(not_awaited()); count];
        let mut announcements = Vec::new();
        loop {
            if let Some((node, key, announcement)) = pending.next().await {
                keys[node] = key;
                announcements.extend(announcement);
            }
            if count - pending.len() < self.nodes.quorum().needed() {
                continue;
            }
            let restarted = self.nodes.restart_faults().await;
            let keys = keys.iter().cloned().zip(restarted);
            let keys = keys.map(|(key, fault)| verdict::discount_restarted(key, fault));
            let observation = Observation::new(keys.collect(), &announcements);
            // A missing leader record is no reason to wait for more nodes. If this quorum lacks the record, it is still
            // being written, and that write will send another notification.
            let is_conclusive = !matches!(observation.state, LockState::Split | LockState::Unknown);
            if is_conclusive || pending.is_empty() {
                return observation;
            }
        }
    }

    async fn read_node(&self, node: usize) -> (usize, KeyState, Option<Announcement>) {
        let (nodes, lock) = (&self.nodes, self.lock.to_vec());
        let (key, record) = match self.interest {
            Interest::Release => (nodes.send(node, AdminOp::ReadAndNotify(lock)), None),
            Interest::Leader => (
                nodes.send(node, AdminOp::Read(vec![lock])),
                Some(nodes.send(node, AdminOp::ReadRecord(leader_key(&self.lock)))),
            ),
        };
        let key = key_state(key.await);
        let announcement = match record {
            Some(record) => record_of(&record.await).and_then(Announcement::from_record),
            None => None,
        };
        (node, key, announcement)
    }

    /// Waits until the lock may differ from `state`, or for `limit` at most.
    pub(super) async fn changed(
        &self,
        state: &LockState,
        limit: Duration,
    ) -> Result<(), AcquireError> {
        let pause = match state {
            LockState::Split | LockState::Unknown => POLL_INTERVAL,
            _ if !self.subscription.is_reliable() => POLL_INTERVAL,
            _ => self.recheck,
        };
        // Most stores send no notification when a key expires, so also wake up just after the expected expiry.
        let expiry = state.left().unwrap_or(Duration::MAX);
        let pause = pause.min(expiry.saturating_add(MIN_EXPIRY_WAIT)).min(limit);
        match select(
            pin!(self.nodes.sleep(pause)),
            pin!(self.subscription.notified()),
        )
        .await
        {
            Either::Left((slept, _)) => slept,
            Either::Right(_) => Ok(()),
        }
    }
}

impl Observation {
    /// What a caller knows whose time ends before its first read does: which nodes are missing.
    pub(super) async fn unanswered(nodes: &Broadcaster) -> Self {
        let mut keys = vec![KeyState::Failed(not_awaited()); nodes.names.len()];
        for (key, status) in keys.iter_mut().zip(nodes.statuses().await) {
            match status.state {
                NodeState::Down { why }
                | NodeState::Suspect { why }
                | NodeState::Excluded { why }
                | NodeState::Connecting { why: Some(why) } => *key = KeyState::Failed(why),
                NodeState::Connecting { why: None } => {
                    *key = KeyState::Failed(FaultKind::Timeout.into())
                }
                _ => {}
            }
        }
        Observation::new(keys, &[])
    }

    fn new(keys: Vec<KeyState>, announcements: &[Announcement]) -> Self {
        let state = verdict::judge(&keys);
        let of_holder = announcements.iter();
        let of_holder = of_holder.filter(|it| Some(it.owner) == state.owner());
        let announcement = of_holder.max_by_key(|it| (it.term, it.revision)).cloned();
        Observation {
            state,
            keys,
            announcement,
        }
    }
}
