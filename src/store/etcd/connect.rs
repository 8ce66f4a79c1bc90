//! Connects to one etcd member, and learns which cluster it belongs to.

use bytes::Bytes;
use h2::client::SendRequest;
use tokio::io::{AsyncRead, AsyncWrite};

use super::fields::{member_list_response, response, response_header};
use super::grpc::Channel;
use super::protobuf::{Message, Reader};
use super::txn::range;
use crate::net::tls;
use crate::proto::{Fault, FaultKind, NodeIdentity};
use crate::store::members::{self, Account, Member, Members};

/// A key that is read for the sake of the round trip. Nothing is stored under it.
pub(super) const PROBE_KEY: &[u8] = b"\0quorumlock";

/// The HTTP/2 flow-control window of the connection. It is a limit, and reserves no memory.
///
/// h2 charges every small DATA frame that is still unread up to 256 bytes against half of this window,
/// and closes the connection when that budget is spent. The default is spent by about 150 replies that
/// arrive together. The largest batch has 32,768 replies: 128 listings that read two keys of 128 locks.
const CONNECTION_WINDOW: u32 = 32 << 20;

/// The window of one call. A page of names or a burst of watch events fits without a round trip.
const STREAM_WINDOW: u32 = 1 << 20;

/// Connects to `member`, and checks that it can reach a majority.
pub(super) async fn connect(
    members: &Members,
    member: &Member,
    account: Option<&Account>,
) -> Result<(Channel, NodeIdentity), Fault> {
    let tcp = member.dial().await?;
    let (scheme, requests) = match &members.tls {
        Some(files) => {
            let secured = tls::handshake(tcp, &member.host, files, &["h2"]).await?;
            ("https", handshake(secured).await?)
        }
        None => ("http", handshake(tcp).await?),
    };
    let channel = Channel::new(requests, format!("{scheme}://{member}"), account);
    let (probe, member_list) = tokio::join!(
        channel.call("KV/Range", range(PROBE_KEY)),
        channel.call("Cluster/MemberList", Message::new())
    );
    let cluster_id = match &probe {
        Ok(reply) => Reader(reply)
            .message(response::HEADER)
            .number(response_header::CLUSTER_ID),
        // An account that is limited to the prefix may not read this key, but can take locks.
        Err(status) if status.says("permission denied") => 0,
        Err(status) => return Err(status.clone().fault()),
    };
    // An account that may not list the members skips this check.
    let is_alone = member_list.is_ok_and(|reply| {
        let listed = Reader(&reply).repeated(member_list_response::MEMBERS);
        listed.count() == 1
    });
    if is_alone && members.all.len() > 1 {
        let detail = "several members are named, and this one is a cluster by itself";
        return Err(Fault::new(FaultKind::NotSetUp, detail));
    }
    let identity = members::identity(format!("{:x}", cluster_id as u64));
    Ok((channel, identity))
}

/// Starts HTTP/2.
async fn handshake<T>(io: T) -> Result<SendRequest<Bytes>, Fault>
where
    T: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let (requests, connection) = h2::client::Builder::new()
        .initial_connection_window_size(CONNECTION_WINDOW)
        .initial_window_size(STREAM_WINDOW)
        .handshake(io)
        .await
        .map_err(|error| Fault::new(FaultKind::Protocol, error.to_string()))?;
    // The task's result is not needed: the watch stream is always open, and fails when it ends.
    tokio::spawn(connection);
    Ok(requests)
}
