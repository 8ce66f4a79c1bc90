//! The entries of the queue of waiting clients (P32). [`watched`](crate::store::queue::watched) has the rules.
//!
//! An entry is an ephemeral sequential child of the lock's fencing register, which also has a child for each
//! subscriber. So an entry needs no parent that would have to be cleaned up, and its path is short for any lock name.
//! Also, every read of the register shows at no extra cost whether clients may be waiting. Several locks share a
//! register, so an entry's name identifies its lock.

use super::ZookeeperStore;
use super::error::Error;
use super::format::{Entry, Holder};
use super::locks::{Locks, retry};
use super::messages::{CreateMode, Multi, Node};
use super::subscriptions::Purpose;
use crate::proto::Reply;
use crate::proto::queue::{ClientId, Place};
use crate::store::queue::watched::{Backend, LockValue, Queueing, View};
use crate::store::queue::{Grant, turn_of};
use crate::store::token::register;

/// The children of a lock's register.
pub(super) struct Children {
    /// The lock's entries with their paths, oldest first.
    pub(super) entries: Vec<(Entry, String)>,
    /// The number of clients that wait outside the queues, for this lock or for another lock with the same register.
    pub(super) listeners: u32,
}

impl Locks {
    /// Reads the children of the lock's register. The request is queued at once, before the future is awaited.
    pub(super) fn children(
        &self,
        key: &[u8],
    ) -> impl Future<Output = Result<Children, Error>> + use<> {
        let (register, lock) = (self.root.path_of(&register(key)), Entry::lock_id(key));
        let names = self.pool.first.children(&register);
        async move {
            let (mut entries, mut listeners) = (Vec::new(), 0);
            for name in names.await? {
                let name = String::from_utf8_lossy(&name);
                match Entry::parse(&name) {
                    Some(it) if it.lock == lock => entries.push((it, format!("{register}/{name}"))),
                    Some(_) => {}
                    None => listeners += 1,
                }
            }
            entries.sort_unstable_by_key(|(entry, _)| entry.sequence);
            Ok(Children { entries, listeners })
        }
    }
}

impl ZookeeperStore {
    /// Reads the lock and its queue. Returns `None` if the client has no entry in the queue.
    ///
    /// A session outlives its connection, so after a reconnect the client still has an entry from its previous session.
    /// That entry is deleted, or the client would wait behind itself.
    async fn read_queue(
        &self,
        key: &[u8],
        client: ClientId,
    ) -> Result<Option<(Entry, View)>, Error> {
        let (children, lock) = tokio::try_join!(self.locks.children(key), self.read_lock(key))?;
        let mut entries = children.entries;
        let Some(position) = entries
            .iter()
            .rposition(|(entry, _)| entry.client == client)
        else {
            return Ok(None);
        };
        let (own, own_path) = entries.swap_remove(position);
        let mut ahead = Vec::new();
        for (entry, path) in entries.into_iter().take(position) {
            if entry.client == client {
                self.remove(path.as_bytes()).await?;
            } else {
                ahead.push((path.into_bytes(), entry.turn));
            }
        }
        let view = View {
            lock,
            own: own_path.into_bytes(),
            ahead,
            listeners: children.listeners,
        };
        Ok(Some((own, view)))
    }
}

fn lock_value(node: Option<&Node>) -> LockValue {
    let value = |node| Holder::read(node).owner.map(LockValue::Held);
    node.map_or(LockValue::Free, |it| {
        value(it).unwrap_or(LockValue::Foreign)
    })
}

// These reads do not sync with the leader, so they may be stale. The watches report any change that the server applies
// later.
impl Backend for ZookeeperStore {
    type Error = Error;

    async fn enter(
        &self,
        key: &[u8],
        own: Option<&[u8]>,
        place: &Place,
    ) -> Result<Option<View>, Error> {
        if own.is_some()
            && let Some((_, view)) = self.read_queue(key, place.client).await?
        {
            return Ok(Some(view));
        }
        let (session, root) = (&self.locks.pool.first, &self.locks.root);
        let name = Entry::name_before_sequence(key, place.client, turn_of(place));
        let path = format!("{}/{name}", root.path_of(&register(key)));
        let create = Multi::new().create(&path, "", CreateMode::EphemeralSequential, root.acl());
        session.make_room(&create).await?;
        // The result is not awaited. The creation fails if the register was deleted or the session is full, and the
        // read below then finds no entry.
        drop(session.commit(create));
        match self.read_queue(key, place.client).await? {
            Some((entry, view)) if !entry.is_ordered() => {
                self.remove(&view.own).await.map(|()| None)
            }
            entered => Ok(entered.map(|(_, view)| view)),
        }
    }

    async fn read_lock(&self, key: &[u8]) -> Result<LockValue, Error> {
        let node = self.locks.pool.first.get(&self.locks.root.path_of(key));
        Ok(lock_value(node.await?.as_ref()))
    }

    async fn watch_lock(&self, key: &[u8]) -> Result<LockValue, Error> {
        let watched = self.waiters.watch(Purpose::Queue, key);
        Ok(tokio::try_join!(watched, self.read_lock(key))?.1)
    }

    fn unwatch_lock(&self, key: &[u8]) {
        self.waiters.unwatch(Purpose::Queue, key);
    }

    async fn watch_entry(&self, entry: &[u8]) -> Result<bool, Error> {
        let path = String::from_utf8_lossy(entry);
        self.locks.pool.first.watch_once(&path).await
    }

    async fn remove(&self, entry: &[u8]) -> Result<(), Error> {
        let path = String::from_utf8_lossy(entry);
        self.locks.pool.first.delete(&path).await.map(drop)
    }

    async fn take(&self, grant: Grant<'_>, entry: Option<&[u8]>) -> Result<Reply, Error> {
        if let Some(entry) = entry {
            match self.locks.grant(grant, Queueing::Served(entry)).await {
                // The conflict may mean that another client has removed the entry, so retry below without deleting it
                // in the same write.
                Err(error) if error.is_conflict() => {}
                reply => return reply,
            }
        }
        let reply = retry(|| self.locks.grant(grant, Queueing::Contended)).await?;
        if let (Reply::Granted { .. }, Some(entry)) = (&reply, entry) {
            self.remove(entry).await?;
        }
        Ok(reply)
    }

    /// Does nothing, because every holder already counts the queue's entries as waiters.
    async fn ask_to_yield(&self, _key: &[u8]) -> Result<(), Error> {
        Ok(())
    }
}
