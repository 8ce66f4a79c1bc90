//! What operators ask.

use std::time::Duration;

use futures::future::try_join_all;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::connection::{Failure, GET_CHILDREN, SYNC};
use super::jute::{Fields, Record};
use super::locks::ZookeeperStore;
use super::tree::{Held, ROOT, data, key_of, path};
use crate::net::dial::socket_fault;
use crate::proto::{AdminOp, AdminReply, Fault, KeyState, OwnerToken, ServerInfo, printable};

impl ZookeeperStore {
    pub(super) async fn question(&self, admin_op: &AdminOp) -> Result<AdminReply, Failure> {
        Ok(match admin_op {
            AdminOp::Read(keys) => {
                let locks = keys.iter().map(|key| self.state(key));
                AdminReply::Keys(try_join_all(locks).await?)
            }
            AdminOp::ReadAndNotify(key) => AdminReply::Keys(vec![self.state(key).await?]),
            AdminOp::ReadRecord(_) | AdminOp::WriteRecord(_) => {
                let detail = "ZooKeeper does not store records";
                return Err(Fault::new(crate::proto::FaultKind::ServerError, detail).into());
            }
            AdminOp::List { start, .. } => {
                self.root().await?;
                let children = Record::new().text(ROOT).flag(false);
                let answer = self.connection.call(GET_CHILDREN, children).await?;
                let mut answer = Fields(&answer);
                let names = (0..answer.int()?).map(|_| Ok(key_of(answer.text()?)));
                let names = names.collect::<Result<Vec<_>, Fault>>()?.into_iter();
                AdminReply::Names {
                    names: names.filter(|name| name.starts_with(start)).collect(),
                    next: None,
                }
            }
            AdminOp::ForceRelease(key) => {
                let seen = self.look(key).await?;
                let before = seen.held.as_ref().map_or(KeyState::Absent, Held::state);
                // This lock and no other. What is not a lock is left alone.
                if before.owner().is_some() {
                    let delete = seen.raise(seen.token).delete(&seen.lock);
                    self.connection.commit(delete).await?;
                }
                AdminReply::Keys(vec![before])
            }
            AdminOp::Label {
                locks,
                text,
                lasts,
                leave,
            } => {
                let lasts = leave.then_some(*lasts);
                let labels = locks.iter();
                let labels = labels.map(|(key, owner)| self.label(key, owner, text, lasts));
                let done = try_join_all(labels).await?;
                AdminReply::Done(done.into_iter().all(|done| done))
            }
            AdminOp::Inspect(_) => AdminReply::Server(Box::new(ServerInfo {
                product: Some("ZooKeeper".into()),
                version: self.version().await?,
                ..ServerInfo::default()
            })),
            // It tells none; the trip is what is measured.
            AdminOp::Time | AdminOp::CountWaiters(_) => {
                self.connection.read(ROOT).await?;
                AdminReply::Time(None)
            }
        })
    }

    async fn state(&self, key: &[u8]) -> Result<KeyState, Failure> {
        let path = path(key);
        let synced = self.connection.call(SYNC, Record::new().text(&path));
        let node = self.connection.read(&path);
        synced.await?;
        let held = node.await?.as_ref().map(Held::read);
        Ok(held.map_or(KeyState::Absent, |held| held.state()))
    }

    async fn label(
        &self,
        key: &[u8],
        owner: &OwnerToken,
        text: &str,
        lasts: Option<Duration>,
    ) -> Result<bool, Failure> {
        let seen = self.look(key).await?;
        let Some(held) = seen.held_by(owner) else {
            return Ok(false);
        };
        if let Some(lasts) = lasts {
            self.lend_anew(&seen, owner, text, lasts).await?;
        } else {
            let same = seen.raise(seen.token);
            let change = same.set(&seen.lock, &data(owner, &held.session, text));
            self.connection.commit(change).await?;
        }
        Ok(true)
    }

    /// As the member says where it is asked without a session, if it is allowed to.
    async fn version(&self) -> Result<Option<String>, Fault> {
        let mut tcp = self.member.place.dial().await?;
        let mut said = String::new();
        tcp.write_all(b"srvr").await.map_err(socket_fault)?;
        tcp.read_to_string(&mut said).await.map_err(socket_fault)?;
        let version = said.strip_prefix("Zookeeper version: ");
        let version = version.and_then(|it| it.split(['-', ',']).next());
        Ok(version.map(printable))
    }
}

impl Held {
    /// Nobody can tell how long ago a session was heard of, so what is left is the most that it can be.
    fn state(&self) -> KeyState {
        let label = Some(self.label.clone()).filter(|label| !label.is_empty());
        self.owner.map_or(KeyState::Foreign, |owner| {
            KeyState::read(&owner.hex(), Some(self.session.lasts), label)
        })
    }
}
