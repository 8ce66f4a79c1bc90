//! Locks in ZooKeeper: a node for each, with a session of its own (P24, P25).
//!
//! | file | what is in it |
//! |---|---|
//! | `connection`, `jute` | a session and its requests, over TCP |
//! | `tree` | how locks are written |
//! | `locks` | requests as reads and changes of nodes |
//! | `questions` | what operators ask |
//!
//! **Why a session for each lock.** A node lives as long as its session, and a session as long as somebody
//! goes on with it. With one session for all, a lock would have no TTL of its own, would stay when its
//! guard is gone and the client lives, and could not be handed on. A session costs the servers one more
//! commit, and needs a connection only while it begins, goes on or ends.
//!
//! **Why no client library.** The crate `zookeeper-client` brings 59 crates and a second reactor, and it keeps
//! one session alive by itself; here it must be known when the leader counted a session's time anew.

use std::time::Duration;

use futures::future::join_all;

use super::address::Address;
use super::members::{self, Account, Members, UrlSyntax};
use super::{Notifier, Store};
use crate::proto::{BatchReply, Credentials, Fault, FaultKind, NodeIdentity, Op, Reply};

mod connection;
mod jute;
mod locks;
mod questions;
mod tree;

use connection::{ADD_WATCH, Connection, Failure, Member, UNIMPLEMENTED};
use jute::Record;
pub(super) use locks::ZookeeperStore;

pub(super) const URL_SYNTAX: UrlSyntax = UrlSyntax {
    default_port: 2181,
    tls_scheme: None,
    remedy: "write zookeeper://host:2181; give user names and passwords before the host, encoded as in \
             %40 for @",
    address: Address::Zookeeper,
};

/// How long a client that is gone counts as one that waits for locks.
const LASTS: Duration = Duration::from_secs(6);

impl Store for ZookeeperStore {
    type Address = Members;

    /// Each may need a connection, and a server has 60 for one address as a rule.
    const MAX_BATCH: usize = 16;

    async fn connect(
        members: Members,
        who: Credentials,
        notifier: Notifier,
        _default_ttl: Duration,
    ) -> Result<(ZookeeperStore, NodeIdentity), Fault> {
        let account = Account::from_credentials(who)?;
        let reach = async |place: &members::Member| {
            let (place, account) = (place.clone(), account.clone());
            reach(Member { place, account }).await
        };
        let (mut locks, identity) = members.connect_any(reach).await?;
        // Only now, since the end of any other connection is no notifier.
        let session = Some(&locks.connection.session);
        locks.notifier = Some(notifier.clone());
        let connection = Connection::open(&locks.member, LASTS, session, Some(notifier)).await?;
        locks.connection = connection.ok_or(Fault::from(FaultKind::ConnectionLost))?;
        Ok((locks, identity))
    }

    async fn serve(&mut self, batch: &[Op]) -> Result<BatchReply, Fault> {
        let replies = join_all(batch.iter().map(|op| self.answer(op))).await;
        let away = |reply: &Reply| match reply {
            Reply::Failed(why)
                if why.is_silence() || why.kind() == FaultKind::ConnectionRefused =>
            {
                Some(why.clone())
            }
            _ => None,
        };
        let reached = |reply: &Reply| {
            use Reply::{Granted, Released, Renewed};
            matches!(
                reply,
                Granted { .. } | Renewed | Released { deleted: true, .. }
            )
        };
        if !replies.iter().any(reached)
            && let Some(why) = replies.iter().find_map(away)
            && let Some(notifier) = self.notifier.clone()
        {
            // It may have as many connections as it takes, and another server may have fewer. The answers go first.
            tokio::spawn(async move { notifier.disconnected(why) });
        }
        Ok(BatchReply {
            // It tells none.
            time: None,
            replies,
        })
    }
}

/// Begins a session, for which a majority is needed.
async fn reach(mut member: Member) -> Result<(ZookeeperStore, NodeIdentity), Fault> {
    let connection = Connection::open(&member, LASTS, None, None).await?;
    let connection = connection.ok_or(Fault::from(FaultKind::NotServing))?;
    // An old server hangs up on this, and so on whoever waits for a lock.
    let watch = connection.call(ADD_WATCH, Record::new().text("/").int(0));
    if watch.await == Err(Failure::Refused(UNIMPLEMENTED)) {
        let detail = "locks need ZooKeeper 3.6 or later";
        return Err(Fault::new(FaultKind::NotSetUp, detail));
    }
    // Each lock has connections of its own: to this server, also while no name can be resolved.
    member.place = members::Member {
        host: connection.there.ip().to_string(),
        port: connection.there.port(),
    };
    let locks = ZookeeperStore {
        member,
        connection,
        notifier: None,
    };
    let root = locks.root().await.map_err(Failure::fault)?;
    // The same on all members, and on no other cluster.
    let (created, since) = root.born;
    let identity = members::identity(format!("{created:x}-{since:x}"));
    Ok((locks, identity))
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::{IpAddr, TcpListener};

    use super::jute::Fields;
    use super::*;

    /// A member that says `answer` to the first request, and to all others that there is a node.
    fn member(answer: i32) -> Member {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        std::thread::spawn(move || {
            let (mut client, _) = listener.accept().unwrap();
            let mut out = client.try_clone().unwrap();
            let mut next = || {
                let mut length = [0; 4];
                client.read_exact(&mut length).ok()?;
                let mut request = vec![0; u32::from_be_bytes(length) as usize];
                client.read_exact(&mut request).ok()?;
                Some(Fields(&request).int().unwrap())
            };
            next();
            let session = Record::new().int(0).int(4000).long(7).text([1; 16]);
            out.write_all(&session.flag(false).framed()).unwrap();
            let mut code = answer;
            while let Some(number) = next() {
                // No data, and zeros for all that is told of a node.
                let node = Record::new().int(number).long(1).int(code).text("");
                let node = (0..10).fold(node, |node, _| node.long(0));
                if out.write_all(&node.framed()).is_err() {
                    return;
                }
                code = 0;
            }
        });
        Member {
            place: members::Member {
                host: "localhost".to_owned(),
                port,
            },
            account: None,
        }
    }

    #[tokio::test]
    async fn a_lock_stays_with_the_server_that_was_reached() {
        let (locks, _) = reach(member(0)).await.ok().unwrap();
        let host = &locks.member.place.host;
        assert!(host.parse::<IpAddr>().is_ok(), "{host}");
    }

    #[tokio::test]
    async fn an_old_server_is_refused() {
        let why = reach(member(UNIMPLEMENTED)).await.err().unwrap();
        assert_eq!(why.kind(), FaultKind::NotSetUp, "{why}");
    }
}
