//! Locks in etcd: a key for each, with a lease of its own (P24, P25).
//!
//! | file | what is in it |
//! |---|---|
//! | `grpc`, `proto` | calls and messages, over HTTP/2 |
//! | `session`, `forms` | requests as transactions |
//! | `watch` | notes of released locks |
//! | `questions` | what operators ask |
//!
//! A connection leads to whichever member answers first, and passes all on to the leader. When that
//! member is gone, or has lost the others, the next connection leads to another one.

use std::sync::OnceLock;

use bytes::Bytes;
use futures::future::try_join_all;
use h2::client::SendRequest;
use tokio::io::{AsyncRead, AsyncWrite};

use super::address::Address;
use super::members::{self, Form, Members};
use super::{Notifier, Store};
use crate::net::tls;
use crate::proto::{BatchReply, Credentials, Fault, FaultKind, NodeIdentity, Op, Reply};

mod forms;
mod grpc;
mod proto;
mod questions;
mod session;
mod watch;

use grpc::{Channel, Status};
use proto::{Message, Reader};
pub(super) use session::Session;
use watch::Watch;

pub(super) const FORM: Form = Form {
    port: 2379,
    secure: Some("etcds"),
    remedy: "write etcd://host:2379, or with TLS etcds://host:2379; give user names and passwords \
             before the host, encoded as in %40 for @",
    address: Address::Etcd,
};

impl Store for Session {
    type Address = Members;

    async fn connect(
        members: Members,
        who: Credentials,
        notifier: Notifier,
    ) -> Result<(Session, NodeIdentity), Fault> {
        let account = members::account(who)?;
        let reach = async |member| reach(&members, member, account.as_ref()).await;
        let (channel, identity) = members.meet(reach).await?;
        let watch = Watch::open(&channel, notifier).await;
        let watch = watch.map_err(Status::fault)?;
        let session = Session {
            channel,
            watch,
            began: OnceLock::new(),
        };
        Ok((session, identity))
    }

    async fn serve(&mut self, batch: &[Op]) -> Result<BatchReply, Fault> {
        // All at once: one after the other, many would take as long as a connection may be silent.
        for op in batch {
            let sent = match op {
                Op::Subscribe { key } => self.watch.add(key),
                Op::Unsubscribe { key } => self.watch.remove(key),
                _ => Ok(()),
            };
            sent.map_err(Status::fault)?;
        }
        let mut deaf = Vec::new();
        for (place, op) in batch.iter().enumerate() {
            if let Op::Subscribe { key } = op
                && !self.watch.confirmed(key).await.map_err(Status::fault)?
            {
                deaf.push(place);
            }
        }
        let this = &*self;
        let answers = batch.iter().map(async |op| match this.answer(op).await {
            Ok(reply) => Ok(reply),
            Err(status) if status.is_end() => Err(status.fault()),
            Err(status) => Ok(Reply::Failed(status.fault())),
        });
        let mut replies = try_join_all(answers).await?;
        for place in deaf {
            replies[place] = Reply::Failed(FaultKind::Permission.into());
        }
        // etcd tells no time.
        let time = None;
        Ok(BatchReply { time, replies })
    }
}

/// An IPv6 address stands in brackets there.
fn origin(scheme: &str, host: &str, port: u16) -> String {
    match host.contains(':') {
        true => format!("{scheme}://[{host}]:{port}"),
        false => format!("{scheme}://{host}:{port}"),
    }
}

/// Connects to one member, and makes certain that it can reach a majority.
async fn reach(
    members: &Members,
    member: &(String, u16),
    account: Option<&(String, String)>,
) -> Result<(Channel, NodeIdentity), Fault> {
    let (host, port) = member;
    let tcp = members::connect(member).await?;
    let (scheme, requests) = match &members.tls {
        Some(files) => {
            let secured = tls::handshake(tcp, host, files, &["h2"]).await?;
            ("https", begin(secured).await?)
        }
        None => ("http", begin(tcp).await?),
    };
    let channel = Channel::new(requests, origin(scheme, host, *port), account);
    // A read that the leader confirms. Nothing is under this key.
    let look = Message::new().bytes(1, b"\0quorumlock");
    let look = channel.call("KV/Range", look);
    let others = channel.call("Cluster/MemberList", Message::new());
    let (answer, others) = tokio::join!(look, others);
    let cluster = match &answer {
        Ok(answer) => Reader(answer).message(1).number(1),
        // It may not read this, and can serve all the same.
        Err(status) if status.says("permission denied") => 0,
        Err(status) => return Err(status.clone().fault()),
    };
    // Whoever may not ask this is not stopped.
    let alone = others.is_ok_and(|answer| Reader(&answer).all(2).count() == 1);
    if alone && members.all.len() > 1 {
        let detail = "several members are named, and this one is a cluster by itself";
        return Err(Fault::new(FaultKind::NotSetUp, detail));
    }
    let identity = members::introduction(format!("{:x}", cluster as u64));
    Ok((channel, identity))
}

/// The HTTP/2 flow-control window of the connection. It is a limit, and reserves no memory.
///
/// h2 charges every small DATA frame that is still unread up to 256 bytes against half of this window,
/// and closes the connection when that budget is spent. The default is spent by about 150 replies that
/// arrive together. The largest batch has 32,768 replies: 128 listings that read two keys of 128 locks.
const CONNECTION_WINDOW: u32 = 32 << 20;

/// The window of one call. A page of names or a burst of watch events fits without a round trip.
const STREAM_WINDOW: u32 = 1 << 20;

/// Begins to speak HTTP/2.
async fn begin<T>(io: T) -> Result<SendRequest<Bytes>, Fault>
where
    T: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let made = h2::client::Builder::new()
        .initial_connection_window_size(CONNECTION_WINDOW)
        .initial_window_size(STREAM_WINDOW)
        .handshake(io)
        .await;
    let (requests, connection) =
        made.map_err(|error| Fault::new(FaultKind::Protocol, error.to_string()))?;
    // Its end shows at the calls, of which one is always under way.
    tokio::spawn(connection);
    Ok(requests)
}
