//! Connects to one etcd member, and learns which cluster it belongs to.

use std::ffi::OsString;

use bytes::Bytes;
use h2::client::SendRequest;
use tokio::io::{AsyncRead, AsyncWrite};

use super::grpc::{Channel, ResponseStream, Status, UNAVAILABLE, decode, framed, unless_fatal};
use super::messages::{
    LeaseRequest, LeaseResponse, MemberListResponse, RangeResponse, WatchChange,
    WatchCreateRequest, WatchRequest, WatchResponse,
};
use super::txn::{NO_LEASE, range};
use crate::net::first_reply::FirstReply;
use crate::net::tls::TlsOptions;
use crate::proto::{Fault, FaultKind, NodeIdentity};
use crate::store::members::{self, Account, Endpoint};
use crate::store::worker::spawn_socket_task;

/// A key that is read only to make a round trip. Nothing is stored under it.
pub(super) const UNUSED_KEY: &[u8] = b"\0quorumlock";

/// The HTTP/2 flow-control window of the connection. It is a limit, and reserves no memory.
///
/// h2 charges every small DATA frame that is still unread up to 256 bytes against half of this window, and closes the
/// connection when that budget is spent. With the default window, about 150 replies that arrive together exhaust it.
/// The largest batch has 32,768 replies: 128 listings, each of which reads two keys for each of 128 locks.
const CONNECTION_WINDOW: u32 = 32 << 20;

/// The flow-control window of one call. A page of names or a burst of watch events fits without a window update.
const STREAM_WINDOW: u32 = 1 << 20;

/// If no TLS file is configured, takes the files from etcdctl's environment variables.
pub(super) fn default_tls_files(
    files: &mut TlsOptions,
    variable: impl Fn(&str) -> Option<OsString>,
) {
    let path = |name| variable(name).filter(|it| !it.is_empty()).map(Into::into);
    if files.ca.is_none() && files.certificate.is_none() && files.key.is_none() {
        files.ca = path("ETCDCTL_CACERT");
        files.certificate = path("ETCDCTL_CERT");
        files.key = path("ETCDCTL_KEY");
    }
}

/// Connects, and checks that the member can reach a majority. `several` is true if more than one member is configured.
///
/// A login costs a member a password hash and the cluster a write, so it is left to the chosen member where possible.
/// The channel then still needs [`inspect`]. Otherwise it comes with the answer to whether it leads to a proxy.
pub(super) async fn connect(
    endpoint: Endpoint,
    account: Option<&Account>,
    several: bool,
) -> Result<((Channel, Option<bool>), NodeIdentity), Fault> {
    let stream = endpoint.dial(&["h2"]).await?;
    let (scheme, requests) = match endpoint.tls {
        Some(_) => ("https", handshake(stream).await?),
        None => ("http", handshake(FirstReply::plain(stream, "etcds")).await?),
    };
    let origin = format!("{scheme}://{}", endpoint.member);
    let channel = Channel::new(requests.clone(), origin.clone(), account);
    if account.is_some() {
        match cluster_id_without_login(&Channel::new(requests, origin, None)).await {
            Ok(id @ 1..) => return Ok(((channel, None), members::identity(format!("{id:x}")))),
            Err(status) if status.code == UNAVAILABLE => return Err(status.fault()),
            _ => {}
        }
    }
    let (is_proxy, identity) = inspect(&channel, several).await?;
    Ok(((channel, Some(is_proxy)), identity))
}

/// A member names its cluster even when it refuses a watch, and confirms a read with a majority before it refuses that.
/// A proxy's refusal has the id zero.
async fn cluster_id_without_login(channel: &Channel) -> Result<u64, Status> {
    let request = Some(WatchChange::Create(WatchCreateRequest {
        key: UNUSED_KEY.to_vec(),
        ..Default::default()
    }));
    let (response, mut watches) = channel.open("Watch/Watch", None).await?;
    watches.send_data(framed(&WatchRequest { request }), false)?;
    let _ = unless_fatal(channel.call::<()>("KV/Range", range(UNUSED_KEY)).await)?;
    let refusal = ResponseStream::new(response).await?.next().await?;
    let refusal: WatchResponse = decode(refusal.unwrap_or_default())?;
    Ok(refusal.header.map_or(0, |header| header.cluster_id))
}

/// Logs in, and returns whether the channel leads to a proxy, and to which cluster.
pub(super) async fn inspect(
    channel: &Channel,
    several: bool,
) -> Result<(bool, NodeIdentity), Fault> {
    // The cluster id is in the header of etcd's responses. Three calls are made, because the first two may yield no
    // header: an account that is limited to the lock prefix may not read the unused key, and a gRPC proxy answers
    // `MemberList` itself, without a header. Any account may query a lease that does not exist.
    let no_lease = LeaseRequest { id: NO_LEASE };
    let (read, member_list, lease) = tokio::join!(
        channel.call::<RangeResponse>("KV/Range", range(UNUSED_KEY)),
        channel.call::<MemberListResponse>("Cluster/MemberList", ()),
        channel.call::<LeaseResponse>("Lease/LeaseTimeToLive", no_lease)
    );
    // etcd confirms a read with a majority before it checks the permission. So "permission denied" also proves that the
    // member can reach a majority.
    if let Err(status) = &read
        && !status.says("permission denied")
    {
        return Err(status.clone().fault());
    }
    let member_list = member_list.unwrap_or_default();
    let headers = [
        read.unwrap_or_default().header,
        member_list.header,
        lease.unwrap_or_default().header,
    ];
    let mut cluster_ids = headers.iter().flatten().map(|header| header.cluster_id);
    let cluster_id = cluster_ids.find(|id| *id != 0);
    let member_ids = Vec::from_iter(member_list.members.iter().map(|member| member.id));
    // A proxy lists proxies, which have no ids.
    let is_proxy = member_ids.contains(&0);
    // Standalone servers with default settings all have the same cluster id, so comparing ids would not reveal that
    // they are separate clusters.
    if several && member_ids.len() == 1 && !is_proxy {
        let detail = "several members are named, and this one is a cluster by itself";
        return Err(Fault::new(FaultKind::NotSetUp, detail));
    }
    if several && cluster_id.is_none() {
        let detail =
            "it does not tell this account its cluster id: allow MemberList, or name one member";
        return Err(Fault::new(FaultKind::NotSetUp, detail));
    }
    let identity = members::identity(format!("{:x}", cluster_id.unwrap_or(0)));
    Ok((is_proxy, identity))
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
    // The task's result is not needed: the watch stream is always open, and reports the end of the connection.
    spawn_socket_task(async { drop(connection.await) });
    Ok(requests)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_of_etcdctl_apply_only_if_no_file_is_configured() {
        let variable = |name: &str| (name != "ETCDCTL_KEY").then(|| name.into());
        let mut files = TlsOptions::default();
        default_tls_files(&mut files, variable);
        assert_eq!(files.ca, Some("ETCDCTL_CACERT".into()));
        assert_eq!(files.certificate, Some("ETCDCTL_CERT".into()));
        let own = TlsOptions {
            ca: Some("own".into()),
            ..TlsOptions::default()
        };
        let mut files = own.clone();
        default_tls_files(&mut files, variable);
        assert_eq!(files, own);
    }
}
