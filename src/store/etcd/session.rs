//! Requests as transactions of etcd.
//!
//! A lock is a key with the owner token as its value, and a lease whose number follows from that
//! token. So whoever knows the token can end the lease, also one that is still on its way. Fencing
//! tokens are in registers beside the locks, as on Redis (P9).

use std::sync::OnceLock;

use bytes::Bytes;

use super::forms::*;
use super::grpc::{self, Channel, Status};
use super::proto::{Message, Reader};
use super::watch::Watch;
use crate::proto::side_keys::label_key;
use crate::proto::{FaultKind, Op, OwnerToken, Reply};
use crate::store::replies::{HELD, refused};
use crate::store::token::{proposed, register};

pub(crate) struct Session {
    pub(super) channel: Channel,
    pub(super) watch: Watch,
    /// The store's revision when it first answered over this connection.
    pub(super) began: OnceLock<i64>,
}

/// What stands under a lock's key.
pub(super) struct Held {
    pub(super) owner: Vec<u8>,
    pub(super) lease: i64,
    /// The revision that changed it last.
    changed: i64,
}

impl Held {
    /// Whether nobody has written it since.
    fn unchanged(&self, key: &[u8]) -> Message {
        compare(EQUAL, CHANGED, key).number(6, self.changed)
    }
}

/// What became of a try to take a lock.
enum Taken {
    Done,
    /// By another owner: the answer to the grant.
    Held(Reply),
    /// It is free, and its register has this number since this revision.
    TokenTooLow {
        stored: u64,
        revision: i64,
    },
}

/// So often a transaction is tried whose ground has changed meanwhile.
pub(super) const TRIES: usize = 8;

impl Session {
    pub(super) async fn answer(&self, op: &Op) -> Result<Reply, Status> {
        match op {
            Op::Grant {
                key,
                owner,
                ttl_millis,
                proposal,
                wanted,
                ..
            } => {
                if *wanted && let Some(held) = self.want(key).await? {
                    return Ok(held);
                }
                self.grant(key, owner, *ttl_millis, *proposal).await
            }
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
            Op::Release { key, owner, .. } => self.release(key, owner).await,
            Op::Admin(admin_op) => {
                let answer = match self.question(admin_op).await {
                    Err(status) if status.is_end() => return Err(status),
                    answer => answer.map_err(Status::fault),
                };
                Ok(Reply::Admin(Box::new(answer)))
            }
            // Nobody shares a lock here, and nobody wishes that they did not.
            Op::Subscribe { .. }
            | Op::Unsubscribe { .. }
            | Op::SetWriterIntent { .. }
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
    ) -> Result<Reply, Status> {
        let lease = lease_of(owner);
        let mut token = proposed(proposal);
        let lasts = Message::new().number(1, seconds(ttl_millis));
        let made = self
            .channel
            .call("Lease/LeaseGrant", lasts.number(2, lease));
        // Sent behind its lease, and mostly carried out behind it, which saves a trip. If both arrive in
        // one piece, etcd often begins with the last.
        let taken = async {
            tokio::task::yield_now().await;
            self.take(key, owner, token, None).await
        };
        let (made, mut taken) = tokio::join!(made, taken);
        made?;
        for _ in 0..TRIES {
            let mut last = None;
            match taken {
                Ok(Taken::Done) => {
                    let stored = proposal.map(|_| token);
                    return Ok(Reply::Granted { stored });
                }
                Ok(Taken::Held(refused)) => {
                    // Before the answer: the same grant may be tried again, and its lease has the same
                    // number.
                    end_lease(&self.channel, lease).await?;
                    return Ok(refused);
                }
                Ok(Taken::TokenTooLow { stored, revision }) => {
                    token = token.max(stored + 128);
                    last = Some(revision);
                }
                Err(status) if status.code == grpc::NOT_FOUND => {}
                Err(status) => return Err(status),
            }
            taken = self.take(key, owner, token, last).await;
        }
        Ok(Reply::Failed(FaultKind::Busy.into()))
    }

    /// Sets the key where it is absent, and the register where it is below the token; or, with `last`,
    /// where it has not changed since that revision.
    async fn take(
        &self,
        key: &[u8],
        owner: &OwnerToken,
        token: u64,
        last: Option<i64>,
    ) -> Result<Taken, Status> {
        let register = register(key);
        let below = match last {
            None => compare(LESS, VALUE, &register).bytes(7, &digits(token)),
            Some(revision) => compare(EQUAL, CHANGED, &register).number(6, revision),
        };
        let lock = Message::new().bytes(1, key).bytes(2, &owner.hex());
        let raise = Message::new().bytes(1, &register).bytes(2, &digits(token));
        let transaction = Message::new()
            .message(1, compare(EQUAL, CREATED, key).number(5, 0))
            .message(1, below)
            .message(2, put(lock.number(3, lease_of(owner))))
            .message(2, put(raise))
            .message(3, range(key))
            .message(3, range(&register));
        let answer = self.transact(transaction).await?;
        let answer = Reader(&answer);
        if answer.number(2) != 0 {
            return Ok(Taken::Done);
        }
        let mut found = answer.all(3).map(|answer| answer.message(1).message(2));
        let (lock, register) = (found.next(), found.next().unwrap_or_default());
        Ok(match lock.filter(|lock| !lock.0.is_empty()) {
            Some(lock) => Taken::Held(refused(OwnerToken::parse(lock.bytes(5)), None)),
            None => Taken::TokenTooLow {
                stored: number(register),
                revision: register.number(3),
            },
        })
    }

    /// Notes that somebody waits for a lock that is held, and says whose it is. Nothing where it is
    /// free.
    async fn want(&self, key: &[u8]) -> Result<Option<Reply>, Status> {
        let Some(held) = self.read(key).await? else {
            return Ok(None);
        };
        let refused = refused(OwnerToken::parse(&held.owner), None);
        if held.lease == 0 {
            // Not one of ours, and the wish would stay for good.
            return Ok(Some(refused));
        }
        // The wish goes with the lease of the holder.
        let wish = Message::new().bytes(1, &[key, WISH].concat());
        let same = compare(EQUAL, LEASE, key).number(8, held.lease);
        let transaction = Message::new().message(1, same);
        let transaction = transaction.message(2, put(wish.number(3, held.lease)));
        let noted = self.commit(transaction).await?;
        Ok(noted.then_some(refused))
    }

    /// Looks whose the key is, and then keeps its lease. A leader that was replaced and does not know it
    /// yet keeps leases, too, which is worth nothing. But the read needs a majority: so whoever leads
    /// instead was chosen after it, and counts the lease anew since then.
    pub(super) async fn extend(
        &self,
        key: &[u8],
        owner: &OwnerToken,
        seconds: i64,
    ) -> Result<Reply, Status> {
        for _ in 0..TRIES {
            let Some(held) = self.read(key).await? else {
                return Ok(Reply::Absent);
            };
            if held.owner != owner.hex() {
                return Ok(HELD);
            }
            let keep = Message::new().number(1, held.lease);
            let kept = self.channel.call("Lease/LeaseKeepAlive", keep).await?;
            let extended = match Reader(&kept).number(3) >= seconds {
                true => self.confirm(key, owner, &held).await?,
                false => self.relet(key, owner, &held, seconds).await?,
            };
            if extended {
                return Ok(Reply::Renewed);
            }
        }
        Ok(Reply::Failed(FaultKind::Busy.into()))
    }

    /// Writes the lock as it is, if that was not done over this connection. A lease of another length may still be
    /// on its way over the one before, whose time began long ago: it comes to nothing then. `false` if it was
    /// faster.
    async fn confirm(&self, key: &[u8], owner: &OwnerToken, held: &Held) -> Result<bool, Status> {
        if self.began.get().is_some_and(|began| held.changed > *began) {
            return Ok(true);
        }
        let lock = Message::new().bytes(1, key).bytes(2, &owner.hex());
        let transaction = Message::new()
            .message(1, held.unchanged(key))
            .message(2, put(lock.number(3, held.lease)));
        match self.commit(transaction).await {
            // A full store writes nothing, neither this nor the other.
            Err(status) if status.says("space exceeded") => Ok(true),
            written => written,
        }
    }

    /// Gives the lock a lease of another length, since a lease keeps the one that it has. `false` if
    /// it is not this owner's, or was changed since it was read: a later extension may overtake this one.
    pub(super) async fn relet(
        &self,
        key: &[u8],
        owner: &OwnerToken,
        held: &Held,
        seconds: i64,
    ) -> Result<bool, Status> {
        let lasts = Message::new().number(1, seconds);
        let made = self.channel.call("Lease/LeaseGrant", lasts).await?;
        let lease = Reader(&made).number(2);
        let keep = Message::new().bytes(1, key).bytes(2, &owner.hex());
        let mut transaction = Message::new()
            .message(1, ours(key, owner))
            .message(1, held.unchanged(key))
            .message(2, put(keep.number(3, lease)));
        // What is beside the lock would end with the old lease.
        let (label, wish) = (label_key(key), [key, WISH].concat());
        let there = tokio::try_join!(self.read(&label), self.read(&wish))?;
        let changed = there.0.as_ref().map_or(0, |label| label.changed);
        let same = compare(EQUAL, CHANGED, &label).number(6, changed);
        transaction = transaction.message(1, same);
        for (beside, there) in [(label, there.0), (wish, there.1)] {
            if let Some(there) = there {
                let along = Message::new().bytes(1, &beside).bytes(2, &there.owner);
                transaction = transaction.message(2, put(along.number(3, lease)));
            }
        }
        let moved = self.commit(transaction).await?;
        self.revoke(if moved { held.lease } else { lease });
        Ok(moved)
    }

    async fn raise(
        &self,
        key: &[u8],
        owner: &OwnerToken,
        to: u64,
        past: bool,
    ) -> Result<Reply, Status> {
        let register = register(key);
        for _ in 0..TRIES {
            let look = Message::new().message(1, ours(key, owner));
            let answer = self.transact(look.message(2, range(&register))).await?;
            let answer = Reader(&answer);
            if answer.number(2) == 0 {
                return Ok(Reply::Raised(None));
            }
            let last = answer.message(3).message(1).message(2);
            let stored = number(last);
            let token = to.max(stored + if past { 128 } else { 0 });
            if token == stored {
                return Ok(Reply::Raised(Some(token)));
            }
            let raise = Message::new().bytes(1, &register).bytes(2, &digits(token));
            let unchanged = compare(EQUAL, CHANGED, &register).number(6, last.number(3));
            let transaction = Message::new()
                .message(1, ours(key, owner))
                .message(1, unchanged)
                .message(2, put(raise));
            if self.commit(transaction).await? {
                return Ok(Reply::Raised(Some(token)));
            }
        }
        Ok(Reply::Failed(FaultKind::Busy.into()))
    }

    /// Ends the lease, and with it the lock where it is this owner's: then
    /// a grant that is still on its way comes to nothing.
    async fn release(&self, key: &[u8], owner: &OwnerToken) -> Result<Reply, Status> {
        // A read costs no write to disk, and the end of the lease takes the keys along.
        let look = Message::new().message(1, ours(key, owner));
        let look = look.message(2, range(key));
        let look = look.message(2, range(&[key, WISH].concat()));
        let answer = self.transact(look).await?;
        let mut found = Reader(&answer).all(3).map(|it| it.message(1).message(2));
        let lock = found.next().filter(|lock| !lock.0.is_empty());
        let wanted = found.next().is_some_and(|wish| !wish.0.is_empty());
        let deleted = lock.is_some();
        let lease = lock.map_or(lease_of(owner), |lock| lock.number(6));
        end_lease(&self.channel, lease).await?;
        if !deleted {
            match self.outbid(key).await {
                Err(status) if status.is_end() => return Err(status),
                // A full store still releases.
                _ => {}
            }
        }
        // How many wait is not known: one, beside this client.
        let listeners = if wanted { 2 } else { 0 };
        Ok(Reply::Released { deleted, listeners })
    }

    /// Raises the register to the present time. A grant that is still on its way, with a lease that is not there
    /// to be ended, finds its token too low then.
    async fn outbid(&self, key: &[u8]) -> Result<(), Status> {
        let register = register(key);
        for _ in 0..TRIES {
            let look = Message::new().bytes(1, &register);
            let answer = self.channel.call("KV/Range", look).await?;
            let last = Reader(&answer).message(2);
            let token = proposed(None).max(number(last));
            let raise = Message::new().bytes(1, &register).bytes(2, &digits(token));
            let unchanged = compare(EQUAL, CHANGED, &register).number(6, last.number(3));
            let transaction = Message::new().message(1, unchanged);
            if self.commit(transaction.message(2, put(raise))).await? {
                break;
            }
        }
        Ok(())
    }

    /// Whose lock it is.
    pub(super) async fn read(&self, key: &[u8]) -> Result<Option<Held>, Status> {
        let answer = self.ask("KV/Range", Message::new().bytes(1, key)).await?;
        let there = Reader(&answer).message(2);
        Ok((!there.0.is_empty()).then(|| Held {
            owner: there.bytes(5).to_vec(),
            lease: there.number(6),
            changed: there.number(3),
        }))
    }

    async fn transact(&self, transaction: Message) -> Result<Bytes, Status> {
        self.ask("KV/Txn", transaction).await
    }

    async fn ask(&self, what: &str, admin_op: Message) -> Result<Bytes, Status> {
        let answer = self.channel.call(what, admin_op).await?;
        let revision = || Reader(&answer).message(1).number(3);
        self.began.get_or_init(revision);
        Ok(answer)
    }

    /// Makes changes if all comparisons hold, and says whether they do.
    pub(super) async fn commit(&self, transaction: Message) -> Result<bool, Status> {
        Ok(Reader(&self.transact(transaction).await?).number(2) != 0)
    }

    /// Ends a lease, and its keys with it. Nobody waits for that.
    pub(super) fn revoke(&self, lease: i64) {
        let channel = self.channel.clone();
        tokio::spawn(async move { end_lease(&channel, lease).await });
    }
}

async fn end_lease(channel: &Channel, lease: i64) -> Result<(), Status> {
    let revoke = Message::new().number(1, lease);
    match channel.call("Lease/LeaseRevoke", revoke).await {
        Err(status) if status.code == grpc::NOT_FOUND => Ok(()),
        ended => ended.map(drop),
    }
}

#[cfg(test)]
mod tests;
