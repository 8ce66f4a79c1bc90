//! Release notifications. The end of a lock, by release or expiry, appears as the deletion of its node.

use std::collections::HashSet;
use std::sync::{Arc, Mutex};

use super::error::Error;
use super::format::key_of;
use super::jute::Writer;
use super::locked;
use super::locks::Locks;
use super::messages::{CreateMode, Multi, opcode};
use super::session::{Session, SessionEvent};
use crate::proto::Reply;
use crate::proto::record::is_followed_record;
use crate::store::Notifier;
use crate::store::queue::watched::Queues;
use crate::store::token::register;

/// The value of `Watcher.Event.EventType.NodeDeleted`.
const NODE_DELETED: i32 = 2;

/// Why a lock is watched. Both purposes share one watch on the server.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Purpose {
    Subscription,
    /// The client is at the front of the lock's queue.
    Queue,
}

/// The watches of one connection.
pub(super) struct Waiters {
    locks: Arc<Locks>,
    watches: Mutex<HashSet<(Purpose, Vec<u8>)>>,
}

/// Sets a watch that lasts until it is removed. The node need not exist.
pub(super) fn watch(
    session: &Session,
    path: &str,
) -> impl Future<Output = Result<Vec<u8>, Error>> + use<> {
    const PERSISTENT: i32 = 0;
    session.call(
        opcode::ADD_WATCH,
        Writer::new().buffer(path).int(PERSISTENT),
    )
}

impl Waiters {
    pub(super) fn new(locks: Arc<Locks>, notifier: Notifier, queues: Arc<Queues>) -> Self {
        let root = format!("{}/", locks.root.path).into_bytes();
        locks.pool.first.listen(move |event| match event {
            SessionEvent::Watch(kind, path) => {
                let below_root = path.strip_prefix(&root[..]).unwrap_or_default();
                let is_entry = below_root.contains(&b'/');
                let id = if is_entry {
                    path.to_vec()
                } else {
                    key_of(path)
                };
                if kind == NODE_DELETED {
                    queues.on_deleted(&id);
                }
                if !is_entry && (kind == NODE_DELETED || is_followed_record(&id)) {
                    notifier.released(id);
                }
            }
            SessionEvent::Disconnected(why) => notifier.disconnected(why),
        });
        let watches = Mutex::default();
        Waiters { locks, watches }
    }

    /// Watches the lock's node until [`Waiters::unwatch`] has been called for each purpose.
    pub(super) fn watch(
        &self,
        purpose: Purpose,
        key: &[u8],
    ) -> impl Future<Output = Result<Vec<u8>, Error>> + use<> {
        locked(&self.watches).insert((purpose, key.to_vec()));
        watch(&self.locks.pool.first, &self.locks.root.path_of(key))
    }

    pub(super) fn unwatch(&self, purpose: Purpose, key: &[u8]) {
        const ANY_WATCH: i32 = 3;
        let mut watches = locked(&self.watches);
        watches.remove(&(purpose, key.to_vec()));
        let is_needed = |purpose| watches.contains(&(purpose, key.to_vec()));
        if !is_needed(Purpose::Subscription) && !is_needed(Purpose::Queue) {
            let request = Writer::new().buffer(self.locks.root.path_of(key));
            drop((self.locks.pool.first).call(opcode::REMOVE_WATCHES, request.int(ANY_WATCH)));
        }
    }

    /// Watches the lock, and creates a node below its register, so that a release can count the waiters.
    pub(super) async fn subscribe(&self, key: &[u8]) -> Result<Reply, Error> {
        let (session, root) = (&self.locks.pool.first, &self.locks.root);
        let watched = self.watch(Purpose::Subscription, key);
        if !is_followed_record(key) {
            let flag = Multi::new().create(
                &self.waiter_flag(key),
                "",
                CreateMode::Ephemeral,
                root.acl(),
            );
            session.make_room(&flag).await?;
            // The result is ignored, because the count of waiters is only a hint.
            drop(session.commit(flag));
        }
        watched.await.map(|_| Reply::Done)
    }

    pub(super) async fn unsubscribe(&self, key: &[u8]) -> Result<Reply, Error> {
        self.unwatch(Purpose::Subscription, key);
        if !is_followed_record(key) {
            let _ = self.locks.pool.first.delete(&self.waiter_flag(key)).await;
        }
        Ok(Reply::Done)
    }

    fn waiter_flag(&self, key: &[u8]) -> String {
        let register = self.locks.root.path_of(&register(key));
        format!("{register}/{:x}", self.locks.pool.first.id)
    }
}
