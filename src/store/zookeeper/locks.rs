//! Requests as reads and changes of nodes.
//!
//! A lock is a node with a session of its own, which is its lease: it goes when nobody has gone on with
//! that session for a TTL. Beside it is a register with the fencing token, as on Redis (P9). Whoever
//! changes the lock changes the register, too, and only in the version that was read before the lock. So
//! what was seen of a lock is still true when it is changed, or the change fails and is tried again.

use std::time::Duration;

use super::connection::*;
use super::jute::Record;
use super::tree::{Changes, Held, Node, ROOT, Stays, data, path};
use crate::proto::{Fault, FaultKind, Op, OwnerToken, Reply};
use crate::store::Notifier;
use crate::store::replies::{HELD, refused};
use crate::store::token::{proposed, register};

pub(crate) struct ZookeeperStore {
    pub(super) member: Member,
    pub(super) connection: Connection,
    /// Who is told when this server is of no use.
    pub(super) notifier: Option<Notifier>,
}

/// A lock and its register, as they were at one moment.
pub(super) struct Seen {
    /// The paths of both.
    pub(super) lock: String,
    pub(super) register: String,
    pub(super) held: Option<Held>,
    pub(super) token: u64,
    fence: Node,
}

/// So often something is tried that others keep changing.
const TRIES: usize = 8;

impl ZookeeperStore {
    pub(super) async fn answer(&self, op: &Op) -> Reply {
        for _ in 0..TRIES {
            match self.attempt(op).await {
                // Somebody has changed it meanwhile.
                Err(Failure::Refused(NO_NODE | NODE_EXISTS | BAD_VERSION)) => {}
                Err(why) => return failed(op, why.fault()),
                Ok(reply) => return reply,
            }
        }
        failed(op, FaultKind::Busy.into())
    }

    async fn attempt(&self, op: &Op) -> Result<Reply, Failure> {
        match op {
            Op::Grant {
                key,
                owner,
                ttl_millis,
                proposal,
                ..
            } => self.grant(key, owner, *ttl_millis, *proposal).await,
            Op::Extend {
                key,
                owner,
                ttl_millis,
                ..
            } => self.extend(key, owner, *ttl_millis).await,
            Op::Raise {
                key,
                owner,
                to,
                past,
            } => self.raise(key, owner, *to, *past).await,
            Op::Release { key, owner, .. } => self.release(key, owner).await,
            Op::Subscribe { key } => self.subscribe(key).await,
            Op::Unsubscribe { key } => self.unsubscribe(key).await,
            Op::Admin(admin_op) => {
                let answer = self.question(admin_op).await?;
                Ok(Reply::Admin(Box::new(Ok(answer))))
            }
            // Nobody shares a lock here, and nobody wishes that they did not.
            Op::SetWriterIntent { .. }
            | Op::Queue { .. }
            | Op::ClearWriterIntent { .. }
            | Op::RecordFounders { .. } => Ok(Reply::Done),
        }
    }

    /// Takes the lock if it is free.
    async fn grant(
        &self,
        key: &[u8],
        owner: &OwnerToken,
        ttl_millis: u64,
        proposal: Option<u64>,
    ) -> Result<Reply, Failure> {
        let seen = self.look(key).await?;
        if let Some(held) = seen.held {
            return Ok(refused(held.owner, None));
        }
        let token = proposed(proposal).max(seen.token + 128);
        let lasts = Duration::from_millis(ttl_millis);
        let before = seen.raise(token);
        self.lend(&seen.lock, before, owner, "", lasts).await?;
        let stored = proposal.map(|_| token);
        Ok(Reply::Granted { stored })
    }

    /// Creates a lock's node, with a session that lasts for so long, behind other changes.
    async fn lend(
        &self,
        lock: &str,
        before: Changes,
        owner: &OwnerToken,
        label: &str,
        lasts: Duration,
    ) -> Result<(), Failure> {
        let lease = Connection::open(&self.member, lasts, None, None).await?;
        let lease = lease.ok_or(Fault::from(FaultKind::NotServing))?;
        let longest = lease.session.lasts;
        let made = if longest < lasts {
            let detail = format!("a lock lasts {longest:?} at most: see maxSessionTimeout");
            Err(Fault::new(FaultKind::NotSetUp, detail).into())
        } else {
            let data = data(owner, &lease.session, label);
            let create = before.create(lock, &data, Stays::WithSession, &self.member);
            lease.commit(create).await
        };
        if made.is_err() {
            let _ = lease.close().await;
        }
        made
    }

    /// Gives a lock that is held a session of another length. Going on with the old one would not do: a
    /// new leader counts the time that a session began with.
    pub(super) async fn lend_anew(
        &self,
        seen: &Seen,
        owner: &OwnerToken,
        label: &str,
        lasts: Duration,
    ) -> Result<(), Failure> {
        let before = seen.raise(seen.token).delete(&seen.lock);
        self.lend(&seen.lock, before, owner, label, lasts).await
    }

    /// Goes on with the lock's session. That is a matter of the leader, which may have lost the others
    /// and not know it yet: so a change is made as well, of nothing.
    async fn extend(
        &self,
        key: &[u8],
        owner: &OwnerToken,
        ttl_millis: u64,
    ) -> Result<Reply, Failure> {
        let seen = self.look(key).await?;
        let Some(held) = &seen.held else {
            return Ok(Reply::Absent);
        };
        if held.owner != Some(*owner) {
            return Ok(HELD);
        }
        let (old, lasts) = (&held.session, Duration::from_millis(ttl_millis));
        if old.lasts < lasts {
            self.lend_anew(&seen, owner, &held.label, lasts).await?;
            return Ok(Reply::Renewed);
        }
        let lease = Connection::open(&self.member, old.lasts, Some(old), None).await?;
        // A server that allows less has brought the end forward: what was promised before is not true
        // any more.
        let Some(lease) = lease.filter(|lease| lease.session.lasts >= old.lasts) else {
            return Ok(Reply::Absent);
        };
        lease.commit(Changes::default().check(&seen.lock)).await?;
        match lease.read(&seen.lock).await? {
            Some(node) if Held::read(&node) == *held => Ok(Reply::Renewed),
            _ => Err(Failure::Refused(BAD_VERSION)),
        }
    }

    async fn raise(
        &self,
        key: &[u8],
        owner: &OwnerToken,
        to: u64,
        past: bool,
    ) -> Result<Reply, Failure> {
        let seen = self.look(key).await?;
        if seen.held_by(owner).is_none() {
            return Ok(Reply::Raised(None));
        }
        let token = to.max(seen.token + if past { 128 } else { 0 });
        let raise = seen.raise(token).check(&seen.lock);
        self.connection.commit(raise).await?;
        Ok(Reply::Raised(Some(token)))
    }

    /// Ends the lock's session, and its node with it.
    async fn release(&self, key: &[u8], owner: &OwnerToken) -> Result<Reply, Failure> {
        let seen = self.look(key).await?;
        let ours = seen.held_by(owner).map(|held| &held.session);
        if let Some(session) = ours {
            let lease = Connection::open(&self.member, session.lasts, Some(session), None);
            if let Some(lease) = lease.await? {
                lease.close().await?;
            }
        } else if seen.held.is_none() {
            // A grant that is still on its way has looked at the register before, and fails now.
            self.connection.commit(seen.raise(seen.token)).await?;
        }
        Ok(Reply::Released {
            deleted: ours.is_some(),
            listeners: seen.fence.children,
        })
    }

    /// Who waits for a lock has a node below its register: so whoever lets it go sees how many do.
    async fn subscribe(&self, key: &[u8]) -> Result<Reply, Failure> {
        const FOR_GOOD: i32 = 0;
        let watch = Record::new().text(path(key)).int(FOR_GOOD);
        let watched = self.connection.call(ADD_WATCH, watch);
        let name = self.place(key);
        let wait = Changes::default().create(&name, "", Stays::WithSession, &self.member);
        let _ = self.connection.commit(wait).await;
        watched.await?;
        Ok(Reply::Done)
    }

    async fn unsubscribe(&self, key: &[u8]) -> Result<Reply, Failure> {
        const ANY: i32 = 3;
        let watch = Record::new().text(path(key)).int(ANY);
        let ended = self.connection.call(REMOVE_WATCHES, watch);
        let gone = Changes::default().delete(&self.place(key));
        let _ = (self.connection.commit(gone).await, ended.await);
        Ok(Reply::Done)
    }

    fn place(&self, key: &[u8]) -> String {
        let session = self.connection.session.id;
        format!("{}/{session:x}", path(&register(key)))
    }

    /// Reads a lock and its register as the leader has them. The register comes first: whoever takes the
    /// lock afterwards changes it.
    pub(super) async fn look(&self, key: &[u8]) -> Result<Seen, Failure> {
        let (lock, register) = (path(key), path(&register(key)));
        let synced = self.connection.call(SYNC, Record::new().text(&lock));
        let fence = self.connection.read(&register);
        let held = self.connection.read(&lock);
        synced.await?;
        let Some(fence) = fence.await? else {
            self.make(&register).await?;
            return Err(Failure::Refused(NO_NODE));
        };
        let held = held.await?.as_ref().map(Held::read);
        Ok(Seen {
            lock,
            register,
            held,
            token: fence.token()?,
            fence,
        })
    }

    /// What all nodes are below.
    pub(super) async fn root(&self) -> Result<Node, Failure> {
        loop {
            if let Some(root) = self.connection.read(ROOT).await? {
                return Ok(root);
            }
            self.make(ROOT).await?;
        }
    }

    async fn make(&self, register: &str) -> Result<(), Failure> {
        for node in [ROOT, register] {
            let create = Changes::default().create(node, "", Stays::ForGood, &self.member);
            match self.connection.commit(create).await {
                Err(Failure::Refused(NODE_EXISTS)) => {}
                made => made?,
            }
        }
        Ok(())
    }
}

impl Seen {
    pub(super) fn held_by(&self, owner: &OwnerToken) -> Option<&Held> {
        let held = self.held.as_ref();
        held.filter(|held| held.owner == Some(*owner))
    }

    /// Stores this token, if nothing has changed since.
    pub(super) fn raise(&self, token: u64) -> Changes {
        Changes::default().raise(&self.register, &self.fence, token)
    }
}

/// What goes wrong with an operator's question says nothing of the store.
fn failed(op: &Op, why: Fault) -> Reply {
    match op {
        Op::Admin(_) => Reply::Admin(Box::new(Err(why))),
        _ => Reply::Failed(why),
    }
}
