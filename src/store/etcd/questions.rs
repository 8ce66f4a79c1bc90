//! What operators ask.

use std::time::Duration;

use futures::future::try_join_all;

use super::forms::{CREATED, EQUAL, LEASE, VALUE, compare, delete, end_of, ours, put, seconds};
use super::grpc::Status;
use super::proto::{Message, Reader};
use super::session::{Session, TRIES};
use crate::proto::side_keys::{label_key, label_of};
use crate::proto::{AdminOp, AdminReply, FaultKind, KeyState, OwnerToken, ServerInfo, printable};

/// The most names in one answer.
const STEP: i64 = 500;

impl Session {
    pub(super) async fn question(&self, admin_op: &AdminOp) -> Result<AdminReply, Status> {
        Ok(match admin_op {
            AdminOp::Read(keys) => {
                let locks = keys.iter().map(|key| self.lock(key));
                AdminReply::Keys(try_join_all(locks).await?)
            }
            AdminOp::List { start, from } => self.names(start, from.as_ref()).await?,
            AdminOp::ForceRelease(key) => AdminReply::Keys(vec![self.free(key).await?]),
            AdminOp::Label {
                locks,
                text,
                lasts,
                leave,
            } => {
                let lasts = leave.then_some(*lasts);
                let labels = locks
                    .iter()
                    .map(|(key, owner)| self.label(key, owner, text, lasts));
                let done = try_join_all(labels).await?;
                AdminReply::Done(done.into_iter().all(|done| done))
            }
            AdminOp::Inspect(key) => {
                // Nothing was created by revision 1, so this changes nothing; but it is refused wherever a
                // lock would be.
                let never = compare(EQUAL, CREATED, key).number(5, 1);
                let change = put(Message::new().bytes(1, key));
                let rehearsal = Message::new().message(1, never).message(2, change);
                let fault = match self.commit(rehearsal).await {
                    Err(status) if status.is_end() => return Err(status),
                    tried => tried.err().map(Status::fault),
                };
                let status = self.channel.call("Maintenance/Status", Message::new());
                let version = status.await?;
                let version = String::from_utf8_lossy(Reader(&version).bytes(2)).into_owned();
                AdminReply::Server(Box::new(ServerInfo {
                    product: Some("etcd".into()),
                    version: Some(printable(&version)),
                    fault,
                    tried: true,
                    ..ServerInfo::default()
                }))
            }
            // It tells none; the trip is what is measured.
            AdminOp::Time => {
                match self.read(b"\0quorumlock").await {
                    // Nor need it be allowed to read this.
                    Err(status) if !status.says("permission denied") => return Err(status),
                    _ => AdminReply::Time(None),
                }
            }
        })
    }

    async fn lock(&self, key: &[u8]) -> Result<KeyState, Status> {
        let label = label_key(key);
        let (held, label) = tokio::try_join!(self.read(key), self.read(&label))?;
        let Some(held) = held else {
            return Ok(KeyState::Absent);
        };
        let lasts = Message::new().number(1, held.lease);
        let lasts = self.channel.call("Lease/LeaseTimeToLive", lasts).await?;
        let left = Duration::from_secs(Reader(&lasts).number(3).max(0) as u64);
        let label = label.and_then(|label| label_of(&held.owner, &label.owner));
        Ok(KeyState::read(&held.owner, Some(left), label))
    }

    async fn names(&self, start: &[u8], from: Option<&Vec<u8>>) -> Result<AdminReply, Status> {
        let range = Message::new().bytes(1, from.map_or(start, |from| from));
        let range = range.bytes(2, &end_of(start)).number(3, STEP);
        // Names alone.
        let answer = self.channel.call("KV/Range", range.number(8, 1)).await?;
        let names = Reader(&answer).all(2).map(|entry| entry.bytes(1).to_vec());
        let names: Vec<_> = names.collect();
        // The first name behind the last one.
        let next = names.last().map(|last| [&last[..], b"\0"].concat());
        let next = next.filter(|_| Reader(&answer).number(3) != 0);
        Ok(AdminReply::Names { names, next })
    }

    /// Deletes the lock that it tells of, and no other. What is not a lock is left alone.
    async fn free(&self, key: &[u8]) -> Result<KeyState, Status> {
        for _ in 0..TRIES {
            let Some(held) = self.read(key).await? else {
                return Ok(KeyState::Absent);
            };
            let before = self.lock(key).await?;
            if before.owner().is_none() {
                return Ok(before);
            }
            let transaction = Message::new()
                .message(1, compare(EQUAL, VALUE, key).bytes(7, &held.owner))
                .message(1, compare(EQUAL, LEASE, key).number(8, held.lease))
                .message(2, delete(key));
            if self.commit(transaction).await? {
                // What is beside the lock goes with its lease.
                self.revoke(held.lease);
                return Ok(before);
            }
        }
        Ok(KeyState::Failed(FaultKind::Busy.into()))
    }

    async fn label(
        &self,
        key: &[u8],
        owner: &OwnerToken,
        text: &str,
        lasts: Option<Duration>,
    ) -> Result<bool, Status> {
        let Some(mut held) = self.read(key).await? else {
            return Ok(false);
        };
        if let Some(lasts) = lasts {
            let seconds = seconds(lasts.as_millis() as u64);
            if !self.relet(key, owner, &held, seconds).await? {
                return Ok(false);
            }
            held = self.read(key).await?.unwrap_or(held);
        }
        let change = match text {
            "" => delete(&label_key(key)),
            _ => {
                let text = format!("{} {text}", owner.text());
                let label = Message::new().bytes(1, &label_key(key));
                // It goes with the lock.
                put(label.bytes(2, text.as_bytes()).number(3, held.lease))
            }
        };
        let transaction = Message::new().message(1, ours(key, owner));
        self.commit(transaction.message(2, change)).await
    }
}
