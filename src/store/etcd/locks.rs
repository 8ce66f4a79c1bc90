//! Grant, extension and release as etcd transactions.
//!
//! A lock is a key whose value is the owner token. The id of its lease is derived from that token, so any client that
//! knows the token can revoke the lease, even while the grant is still in flight. As on Redis, a lock's last fencing
//! token is stored in a separate key, its *register* (P9).

use std::pin::pin;
use std::time::Duration;

use futures::future::try_join_all;
use tokio::time::timeout;

use super::EtcdStore;
use super::format::{decode_token, encode_token, lease_of, queue_prefix, seconds, waiter_key};
use super::grpc::{NOT_FOUND, Status, unless_fatal};
use super::messages::KeyValue;
use super::txn::{NO_LEASE, Txn};
use super::watch::Purpose;
use crate::proto::record::{leader_key, ticket_key};
use crate::proto::side_keys::label_key;
use crate::proto::{FaultKind, Op, OwnerToken, Reply};
use crate::quorum::BLOCK;
use crate::store::queue::watched::Queueing;
use crate::store::queue::{Grant, RESERVED, is_inbox};
use crate::store::replies::{HELD, refused};
use crate::store::token::{proposed, register};

/// The maximum number of attempts at a transaction that fails because other clients change the keys that it compares.
pub(super) const MAX_ATTEMPTS: usize = 8;

/// How long a grant waits for its lease. etcd runs calls that arrive together in any order, and logs a transaction that
/// comes first. Waiting for the reply would cost a distant client a whole round trip.
const LEASE_HEAD_START: Duration = Duration::from_millis(10);

/// The result of one attempt to create a lock's key.
enum Creation {
    Created,
    /// The key exists, or other clients wait for the lock. The value is the reply to the grant.
    Refused(Reply),
    /// The lock is free, but the register that stores its last fencing token is absent or not below the proposed token.
    TokenTooLow(Option<KeyValue>),
}

/// The condition under which a grant may write its fencing token to the lock's register.
#[derive(Clone, Copy)]
enum RegisterGuard<'a> {
    /// The stored token is below the proposed one. This condition needs no earlier read.
    BelowToken,
    /// The register has not been written since this value was read.
    Unchanged(Option<&'a KeyValue>),
}

impl EtcdStore {
    pub(super) async fn execute(&self, op: &Op) -> Result<Reply, Status> {
        match op {
            Op::Grant {
                key,
                owner,
                ttl_millis,
                proposal,
                contended,
                yields,
                ..
            } => {
                if *contended && let Some(refusal) = self.flag_waiter(key).await? {
                    return Ok(refusal);
                }
                let queueing = Queueing::outside(*yields, *contended);
                self.grant(Grant::new(key, owner, *ttl_millis, *proposal), queueing)
                    .await
            }
            Op::Queue { key, op } => self.queues.execute(self, key, op).await,
            Op::Extend {
                key,
                owner,
                ttl_millis,
                ..
            } => self.extend(key, owner, seconds(*ttl_millis)).await,
            Op::Raise {
                key,
                owner,
                to,
                past,
            } => self.raise(key, owner, *to, *past).await,
            Op::Release { key, owner, .. } => {
                let released = self.release(key, owner).await;
                self.queues.on_released(key);
                released
            }
            Op::Admin(admin_op) => {
                let reply = unless_fatal(self.admin(admin_op).await)?;
                Ok(Reply::Admin(Box::new(reply)))
            }
            // Queue messages come from the queue's own watches, so the client's inbox needs no subscription.
            Op::Subscribe { key } | Op::Unsubscribe { key } if is_inbox(key) => Ok(Reply::Done),
            Op::Subscribe { key } => {
                self.watches.add(Purpose::Subscription, key).await?;
                Ok(Reply::Done)
            }
            Op::Unsubscribe { key } => {
                self.watches.remove(Purpose::Subscription, key);
                Ok(Reply::Done)
            }
            // This store has neither a restart guard nor shared locks.
            Op::RecordFounders { .. }
            | Op::SetWriterIntent { .. }
            | Op::ClearWriterIntent { .. } => Ok(Reply::Done),
        }
    }

    /// Takes the lock if it is free.
    pub(super) async fn grant(
        &self,
        grant: Grant<'_>,
        queueing: Queueing<'_>,
    ) -> Result<Reply, Status> {
        let lease = lease_of(grant.owner);
        let mut token = proposed(grant.proposal);
        let leased = self.api.grant_lease(Some(lease), seconds(grant.ttl_millis));
        let mut leased = pin!(leased);
        let creation = self.create(grant, token, RegisterGuard::BelowToken, queueing);
        let (leased, mut creation) = match timeout(LEASE_HEAD_START, &mut leased).await {
            Ok(leased) => (Ok(leased?), creation.await),
            Err(_) => tokio::join!(leased, creation),
        };
        leased?;
        for _ in 0..MAX_ATTEMPTS {
            let guard = match &creation {
                Ok(Creation::Created) => {
                    let stored = grant.proposal.map(|_| token);
                    return Ok(Reply::Granted { stored });
                }
                Ok(Creation::Refused(refusal)) => {
                    // The lease must be gone before the reply, because a retry of this grant uses
                    // the same lease id.
                    self.api.revoke(lease).await?;
                    return Ok(refusal.clone());
                }
                Ok(Creation::TokenTooLow(register)) => {
                    token = token.max(decode_token(register.as_ref()) + BLOCK);
                    RegisterGuard::Unchanged(register.as_ref())
                }
                // etcd ran the transaction before it had created the lease, so try again.
                Err(status) if status.code == NOT_FOUND => RegisterGuard::BelowToken,
                Err(status) => return Err(status.clone()),
            };
            creation = self.create(grant, token, guard, queueing).await;
        }
        Ok(Reply::Failed(FaultKind::Busy.into()))
    }

    /// Creates the lock's key and stores the token, if the key is absent and `guard` holds.
    async fn create(
        &self,
        Grant { key, owner, .. }: Grant<'_>,
        token: u64,
        guard: RegisterGuard<'_>,
        queueing: Queueing<'_>,
    ) -> Result<Creation, Status> {
        let (register, token) = (register(key), encode_token(token));
        let txn = Txn::new().if_absent(key);
        let txn = match guard {
            RegisterGuard::BelowToken => txn.if_value_below(&register, &token),
            RegisterGuard::Unchanged(seen) => txn.if_unchanged(&register, seen),
        };
        let txn = txn
            .put(key, &owner.hex(), lease_of(owner))
            .put(&register, &token, NO_LEASE)
            .else_get(key)
            .else_get(&register);
        let txn = match queueing {
            Queueing::Ignore | Queueing::Contended => txn,
            Queueing::Yield => {
                let queue = queue_prefix(key);
                txn.if_none_below(&queue).else_get_any(&queue)
            }
            Queueing::Served(entry) => txn.delete(entry),
        };
        let result = self.api.txn(txn).await?;
        if result.succeeded {
            return Ok(Creation::Created);
        }
        Ok(match result.found(0) {
            Some(lock) => Creation::Refused(refused(OwnerToken::parse(&lock.value), None)),
            None if result.found(2).is_some() => Creation::Refused(RESERVED),
            None => Creation::TokenTooLow(result.found(1).cloned()),
        })
    }

    /// If the lock is held, records that a client waits for it and returns the refusal.
    pub(super) async fn flag_waiter(&self, key: &[u8]) -> Result<Option<Reply>, Status> {
        let Some(lock) = self.api.get(key).await? else {
            return Ok(None);
        };
        let refusal = refused(OwnerToken::parse(&lock.value), None);
        // The waiter mark is deleted with the holder's lease. A key without a lease gets no mark, which would stay
        // forever.
        if lock.lease == NO_LEASE {
            return Ok(Some(refusal));
        }
        let txn = Txn::new().if_lease(key, lock.lease);
        let marked = self.api.commit(txn.put(&waiter_key(key), b"", lock.lease));
        Ok(marked.await?.then_some(refusal))
    }

    /// Reads the key's owner, and then renews its lease.
    ///
    /// The order matters. A deposed etcd leader still confirms keep-alives, so a keep-alive alone proves nothing. The
    /// read, however, needs a majority. So if another leader exists, it was elected after the read, and a new leader
    /// restarts the timers of all leases. Either way, the lease's timer has restarted since the extension began (P25).
    async fn extend(&self, key: &[u8], owner: &OwnerToken, seconds: i64) -> Result<Reply, Status> {
        for _ in 0..MAX_ATTEMPTS {
            let Some(lock) = self.api.get(key).await? else {
                return Ok(Reply::Absent);
            };
            if lock.value != owner.hex() {
                return Ok(HELD);
            }
            let extended = if self.is_proxy {
                // A proxy delays a keep-alive for up to half a second, and then repeats it on its own for another TTL.
                // Moving the lock to a new lease avoids both problems.
                let seconds = seconds.max(self.api.time_to_live(lock.lease).await?.granted_ttl);
                self.replace_lease(key, owner, &lock, seconds).await?
            } else if self.api.keep_alive(lock.lease).await? >= seconds {
                self.fence_old_connections(key, &lock).await?
            } else {
                self.replace_lease(key, owner, &lock, seconds).await?
            };
            if extended {
                return Ok(Reply::Renewed);
            }
        }
        Ok(Reply::Failed(FaultKind::Busy.into()))
    }

    /// Rewrites the lock unchanged, once for each connection.
    ///
    /// A [`replace_lease`](Self::replace_lease) may still be in flight on an earlier connection, with a lease whose
    /// timer started long ago. This write changes the lock's revision, so that the late replacement fails. Returns
    /// `false` if another write, such as that replacement, came first.
    async fn fence_old_connections(&self, key: &[u8], lock: &KeyValue) -> Result<bool, Status> {
        if self.api.is_newer_than_connection(lock) {
            return Ok(true);
        }
        let txn = Txn::new().if_unchanged(key, Some(lock));
        match self.api.commit(txn.put(key, &lock.value, lock.lease)).await {
            // A store that is out of space also rejects the late replacement, so this write is not needed.
            Err(status) if status.says("space exceeded") => Ok(true),
            written => written,
        }
    }

    /// Moves the lock to a new lease, because the TTL of a lease cannot be changed.
    ///
    /// Returns `false` if `owner` does not hold the lock, or if the key has been written since `lock` was read.
    pub(super) async fn replace_lease(
        &self,
        key: &[u8],
        owner: &OwnerToken,
        lock: &KeyValue,
        seconds: i64,
    ) -> Result<bool, Status> {
        let lease = self.api.grant_lease(None, seconds).await?;
        // The lock's side keys move too, or they would be deleted with the old lease.
        let waiter_key = waiter_key(key);
        let (leader, ticket) = (leader_key(key), ticket_key(key, None));
        let side_keys = [&label_key(key), &leader, &ticket, &waiter_key];
        let found = try_join_all(side_keys.map(|key| self.api.get(key))).await?;
        let mut txn = Txn::new()
            .if_value(key, &owner.hex())
            .if_unchanged(key, Some(lock))
            .put(key, &owner.hex(), lease);
        for (side_key, found) in side_keys.into_iter().zip(found) {
            // A waiter's mark is only a hint, and waiters must not be able to fail an extension.
            if *side_key != waiter_key {
                txn = txn.if_unchanged(side_key, found.as_ref());
            }
            if let Some(found) = found {
                txn = txn.put(side_key, &found.value, lease);
            }
        }
        let moved = self.api.commit(txn).await?;
        let unused = if moved { lock.lease } else { lease };
        self.api.revoke_in_background(unused);
        Ok(moved)
    }

    /// Raises the fencing token in the lock's register, provided that `owner` holds the lock.
    async fn raise(
        &self,
        key: &[u8],
        owner: &OwnerToken,
        to: u64,
        past: bool,
    ) -> Result<Reply, Status> {
        let register = register(key);
        let if_ours = || Txn::new().if_value(key, &owner.hex());
        for _ in 0..MAX_ATTEMPTS {
            let read = self.api.txn(if_ours().get(&register)).await?;
            if !read.succeeded {
                return Ok(Reply::Raised(None));
            }
            let stored = decode_token(read.found(0));
            let token = to.max(stored + if past { BLOCK } else { 0 });
            let txn = if_ours().if_unchanged(&register, read.found(0));
            let txn = txn.put(&register, &encode_token(token), NO_LEASE);
            if token == stored || self.api.commit(txn).await? {
                return Ok(Reply::Raised(Some(token)));
            }
        }
        Ok(Reply::Failed(FaultKind::Busy.into()))
    }

    /// Revokes the owner's lease. That deletes the lock if `owner` holds it, and makes the owner's grant fail if it is
    /// still in flight.
    async fn release(&self, key: &[u8], owner: &OwnerToken) -> Result<Reply, Status> {
        // This transaction only reads, so the revocation is the only write to disk.
        let txn = Txn::new().if_value(key, &owner.hex());
        let txn = txn.get(key).get(&waiter_key(key));
        let read = self.api.txn(txn.get(&ticket_key(key, None))).await?;
        let lock = read.found(0);
        let lease = lock.map_or(lease_of(owner), |lock| lock.lease);
        self.api.revoke(lease).await?;
        // Another client with the lock's ticket may have moved it to a new lease since the read. A ticket can lack its
        // record, so a lock that has moved before, or that moves at each extension, is checked too.
        if read.found(2).is_some() || lease != lease_of(owner) || self.is_proxy {
            self.delete_if_moved(key, owner).await?;
        }
        if lock.is_none() {
            // Other errors are ignored, because a release must succeed even if the store is out of space.
            let _ = unless_fatal(self.fence_late_grant(key).await)?;
        }
        Ok(Reply::Released {
            deleted: lock.is_some(),
            // The waiter mark does not say how many clients wait, so report this client and one other.
            listeners: if read.found(1).is_some() { 2 } else { 0 },
        })
    }

    /// Deletes the lock if `owner` still holds it, in one step that no further move can escape.
    async fn delete_if_moved(&self, key: &[u8], owner: &OwnerToken) -> Result<(), Status> {
        let if_ours = || Txn::new().if_value(key, &owner.hex()).get(key);
        if self.api.txn(if_ours()).await?.succeeded
            && let Some(lock) = self.api.txn(if_ours().delete(key)).await?.found(0)
        {
            self.api.revoke(lock.lease).await?;
        }
        Ok(())
    }

    /// Raises the stored fencing token to one derived from the current time. This stops a grant that is still in
    /// flight, and whose lease could not be revoked because it does not exist yet: the grant's token is then too low.
    async fn fence_late_grant(&self, key: &[u8]) -> Result<(), Status> {
        let register = register(key);
        for _ in 0..MAX_ATTEMPTS {
            let seen = self.api.get(&register).await?;
            let token = encode_token(proposed(None).max(decode_token(seen.as_ref())));
            let txn = Txn::new().if_unchanged(&register, seen.as_ref());
            if self
                .api
                .commit(txn.put(&register, &token, NO_LEASE))
                .await?
            {
                break;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
