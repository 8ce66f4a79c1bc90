//! The entries of the queue of waiting clients (P32). [`watched`](crate::store::queue::watched) has the rules.
//!
//! An entry is a key below `<lock key>:queue:`, and entries are ordered by their create revision. All entries of a
//! connection share one lease, which is renewed while there are entries. So joining a queue costs one write, and the
//! entries of a dead client expire with that lease.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;

use super::EtcdStore;
use super::api::Api;
use super::format::{entry_key, queue_prefix, waiter_key};
use super::grpc::{NOT_FOUND, Status};
use super::messages::KeyValue;
use super::txn::Txn;
use super::watch::Purpose;
use crate::proto::queue::Place;
use crate::proto::{OwnerToken, Reply};
use crate::store::queue::watched::{Backend, LockValue, Queueing, View};
use crate::store::queue::{Grant, parse_turn, turn_of};

/// The TTL of the entries' lease in seconds, and how often it is renewed.
const LEASE_SECONDS: i64 = 10;
const RENEWAL_INTERVAL: Duration = Duration::from_secs(3);

/// The lease of this connection's entries, while it is being renewed.
pub(super) type EntryLease = Arc<Mutex<Option<i64>>>;

impl EtcdStore {
    async fn entry_lease(&self) -> Result<i64, Status> {
        let mut current = self.entry_lease.lock().await;
        if let Some(lease) = *current {
            return Ok(lease);
        }
        let lease = self.api.grant_lease(None, LEASE_SECONDS).await?;
        let api = Api::new(self.api.channel.clone());
        let (shared, queues) = (Arc::clone(&self.entry_lease), Arc::clone(&self.queues));
        self.notifier.spawn(async move {
            loop {
                tokio::time::sleep(RENEWAL_INTERVAL).await;
                // Stop if no entry is left or the lease has expired. An error is ignored, since the next renewal may
                // still be in time.
                if queues.is_empty() || matches!(api.keep_alive(lease).await, Ok(0)) {
                    shared.lock().await.take_if(|current| *current == lease);
                    return;
                }
            }
        });
        Ok(*current.insert(lease))
    }

    /// Reads a key whose watch has been confirmed, and sees every change that the watch will not report.
    ///
    /// A member's local state is enough for that. But a proxy answers such reads from its cache, which misses the end
    /// of a lease and all writes that take another route.
    async fn read_watched(&self, key: &[u8]) -> Result<Option<KeyValue>, Status> {
        if self.is_proxy {
            self.api.get(key).await
        } else {
            self.api.get_local(key).await
        }
    }

    /// Like [`Backend::enter`], but always writes the client's entry, and attaches it to `lease`.
    async fn enter_with(&self, key: &[u8], lease: i64, place: &Place) -> Result<View, Status> {
        let own = entry_key(key, place.client);
        let turn = turn_of(place).as_millis().to_string();
        let txn = Txn::new().get(key).get(&waiter_key(key));
        // Writing an entry that exists keeps its create revision, so the client keeps its place after a reconnect.
        let txn = txn.put(&own, turn.as_bytes(), lease);
        let result = self.api.txn(txn.get_all(&queue_prefix(key))).await?;
        let view = view(own, result.found(0), result.found(1), result.all(3));
        view.ok_or_else(Status::unreadable)
    }
}

/// Builds a waiter's view of the lock and its queue. Returns `None` if `own` is not among the entries.
fn view(
    own: Vec<u8>,
    lock: Option<&KeyValue>,
    waiter_flag: Option<&KeyValue>,
    entries: &[KeyValue],
) -> Option<View> {
    let created = entries.iter().find(|it| it.key == own)?.create_revision;
    let mut ahead = Vec::from_iter(entries.iter().filter(|it| it.create_revision < created));
    ahead.sort_unstable_by_key(|entry| entry.create_revision);
    let turn = |entry: &KeyValue| parse_turn(&String::from_utf8_lossy(&entry.value));
    let lock = lock_value(lock);
    // The waiter mark normally means that a client waits outside the queue. But if the holder does not use the queue,
    // the queue's first client has set the mark, so it is not counted.
    let is_waking = matches!(lock, LockValue::Held(holder) if holder.wakes_queue());
    Some(View {
        lock,
        own,
        ahead: ahead.iter().map(|it| (it.key.clone(), turn(it))).collect(),
        listeners: u32::from(is_waking && waiter_flag.is_some()),
    })
}

fn lock_value(lock: Option<&KeyValue>) -> LockValue {
    let value = |lock: &KeyValue| OwnerToken::parse(&lock.value).map(LockValue::Held);
    lock.map_or(LockValue::Free, |it| {
        value(it).unwrap_or(LockValue::Foreign)
    })
}

impl Backend for EtcdStore {
    type Error = Status;

    async fn enter(
        &self,
        key: &[u8],
        own: Option<&[u8]>,
        place: &Place,
    ) -> Result<Option<View>, Status> {
        if let Some(own) = own {
            let txn = Txn::new().get(key).get(&waiter_key(key));
            let read = self.api.txn(txn.get_all(&queue_prefix(key))).await?;
            if let Some(view) = view(own.to_vec(), read.found(0), read.found(1), read.all(2)) {
                return Ok(Some(view));
            }
        }
        let lease = self.entry_lease().await?;
        match self.enter_with(key, lease, place).await {
            // The lease has expired while this client was paused.
            Err(status) if status.code == NOT_FOUND => {
                (self.entry_lease.lock().await).take_if(|current| *current == lease);
                let lease = self.entry_lease().await?;
                self.enter_with(key, lease, place).await.map(Some)
            }
            entered => entered.map(Some),
        }
    }

    async fn read_lock(&self, key: &[u8]) -> Result<LockValue, Status> {
        Ok(lock_value(self.api.get(key).await?.as_ref()))
    }

    // The watch starts at the current revision, and a read covers the time before it. It could start at the revision of
    // the last read instead, but etcd delivers the events of such a watch only every 100 ms until it has caught up.
    async fn watch_lock(&self, key: &[u8]) -> Result<LockValue, Status> {
        self.watches.add(Purpose::QueuedLock, key).await?;
        Ok(lock_value(self.read_watched(key).await?.as_ref()))
    }

    fn unwatch_lock(&self, key: &[u8]) {
        self.watches.remove(Purpose::QueuedLock, key);
    }

    async fn watch_entry(&self, entry: &[u8]) -> Result<bool, Status> {
        self.watches.add(Purpose::Entry, entry).await?;
        let exists = self.read_watched(entry).await?.is_some();
        if !exists {
            self.watches.remove(Purpose::Entry, entry);
        }
        Ok(exists)
    }

    async fn remove(&self, entry: &[u8]) -> Result<(), Status> {
        self.api.commit(Txn::new().delete(entry)).await.map(drop)
    }

    async fn take(&self, grant: Grant<'_>, entry: Option<&[u8]>) -> Result<Reply, Status> {
        let queueing = entry.map_or(Queueing::Ignore, Queueing::Served);
        self.grant(grant, queueing).await
    }

    async fn ask_to_yield(&self, key: &[u8]) -> Result<(), Status> {
        self.flag_waiter(key).await.map(drop)
    }
}
