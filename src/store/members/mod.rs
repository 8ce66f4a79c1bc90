//! Code shared by etcd and ZooKeeper: the list of a cluster's members, and the choice of a member to connect to.

use std::net::SocketAddr;
use std::time::Duration;

use futures::future::{Either, ready};
use futures::stream::{self, FuturesUnordered, Stream, StreamExt};
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout, timeout_at};

use crate::net::attempts::lookup;
use crate::net::dial::{configure_tcp, socket_fault};
use crate::net::no_signal::NoSignal;
use crate::net::tls::{self, TlsOptions};
use crate::proto::{Credentials, Fault, FaultKind, HostPort, NodeIdentity};

mod url;

pub(super) use self::url::UrlSyntax;

/// The most addresses of one name that are tried.
const MAX_ADDRESSES: usize = 16;

/// How long to wait for the other members after one has refused permanently.
const WAIT_AFTER_REFUSAL: Duration = Duration::from_secs(1);

/// How long to wait for the cluster ids of the other members after one has connected.
pub(super) const WAIT_AFTER_SUCCESS: Duration = Duration::from_millis(300);

/// With slow logins the client waits longer for the other members' cluster ids, but only until this time after the
/// start of the attempt. By default connecting may take 2 s, and a member that hangs must not use up that time.
const SLOW_LOGINS_LIMIT: Duration = Duration::from_millis(1500);

/// Whether members report their cluster id only after a slow login, whose duration varies between members.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Logins {
    Quick,
    /// etcd's gRPC proxies need a login for that, and bcrypt is slow.
    #[cfg_attr(not(feature = "etcd"), allow(dead_code))]
    Slow,
}

/// The configured members of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Members {
    pub(super) all: Vec<HostPort>,
    /// `Some` if the URLs ask for TLS.
    pub(crate) tls: Option<TlsOptions>,
    /// The path in ZooKeeper's URLs: empty, or with a slash at the start and none at the end.
    pub(super) chroot: String,
}

impl Members {
    /// Adds the members of `other`. Returns `false` if their TLS settings or paths differ.
    pub(super) fn join(&mut self, other: &Members) -> bool {
        // The first member's TLS settings apply to all, as its account does.
        let has_none = other.tls.as_ref().is_some_and(TlsOptions::is_empty);
        let same_tls = self.tls == other.tls || (self.tls.is_some() && has_none);
        let same = same_tls && self.chroot == other.chroot;
        if same {
            self.all.extend(other.all.iter().cloned());
        }
        same
    }

    /// Connects to all addresses of all members at once, keeps the first connection that succeeds, and drops the
    /// others. Every address is tried because one name may resolve to several servers, some of which accept connections
    /// but cannot serve requests.
    pub(super) async fn connect_any<C>(
        &self,
        logins: Logins,
        connect: impl AsyncFn(Endpoint) -> Result<(C, NodeIdentity), Fault>,
    ) -> Result<(C, NodeIdentity), Fault> {
        let resolve = async |member: &HostPort| lookup(&member.host, member.port).await;
        self.race(logins, resolve, connect).await
    }

    async fn race<C>(
        &self,
        logins: Logins,
        resolve: impl AsyncFn(&HostPort) -> Result<Vec<SocketAddr>, Fault>,
        connect: impl AsyncFn(Endpoint) -> Result<(C, NodeIdentity), Fault>,
    ) -> Result<(C, NodeIdentity), Fault> {
        let started = Instant::now();
        let attempts = self.all.iter().map(|member| {
            let attempts = self.attempts(member, resolve(member), &connect);
            Box::pin(attempts.map(|result| {
                result.map_err(|fault| fault.at_member(&member.host, member.port, self.all.len()))
            }))
        });
        let mut attempts = stream::select_all(attempts);
        let (mut why, mut end) = (Fault::from(FaultKind::Unresolved), None);
        let (connection, identity) = loop {
            let left = end.map_or(Duration::MAX, |end: Instant| end - Instant::now());
            match timeout(left, attempts.next()).await {
                Ok(Some(Ok(connected))) => break connected,
                // After a permanent refusal, the other members will probably refuse too or stay silent, so wait only
                // briefly for them.
                Ok(Some(Err(fault))) if end.is_none() && fault.kind().is_permanent() => {
                    (why, end) = (fault, Some(Instant::now() + WAIT_AFTER_REFUSAL));
                }
                Ok(Some(Err(fault))) if end.is_none() && relevance(&fault) >= relevance(&why) => {
                    why = fault;
                }
                Ok(Some(Err(_))) => {}
                Ok(None) | Err(_) => return Err(why),
            }
        };
        // Wait briefly for the other members, and check that they belong to the same cluster. Two clusters could both
        // grant the same lock.
        let mut until = Instant::now() + WAIT_AFTER_SUCCESS;
        if logins == Logins::Slow {
            until = until.max(started + (4 * started.elapsed()).min(SLOW_LOGINS_LIMIT));
        }
        while let Ok(Some(other)) = timeout_at(until, attempts.next()).await {
            if other.is_ok_and(|(_, other)| other.run_id != identity.run_id) {
                return Err(different_clusters());
            }
        }
        Ok((connection, identity))
    }

    /// Calls `connect` for each of the member's addresses, and yields the results in the order of completion.
    fn attempts<T>(
        &self,
        member: &HostPort,
        addresses: impl Future<Output = Result<Vec<SocketAddr>, Fault>>,
        connect: &impl AsyncFn(Endpoint) -> Result<T, Fault>,
    ) -> impl Stream<Item = Result<T, Fault>> {
        let endpoint = move |address| Endpoint {
            member: member.clone(),
            address,
            tls: self.tls.clone(),
        };
        stream::once(addresses).flat_map(move |found| match found {
            Ok(addresses) => {
                let attempts = addresses
                    .into_iter()
                    .take(MAX_ADDRESSES)
                    .map(|it| connect(endpoint(it)));
                Either::Left(attempts.collect::<FuturesUnordered<_>>())
            }
            Err(fault) => Either::Right(stream::once(ready(Err(fault)))),
        })
    }
}

pub(super) fn different_clusters() -> Fault {
    let detail = "the members are of different clusters: name those of one";
    Fault::new(FaultKind::NotSetUp, detail)
}

/// Ranks a failure by how far the connection attempt got. The failure with the highest rank is reported.
fn relevance(fault: &Fault) -> u8 {
    match fault.kind() {
        FaultKind::Unresolved => 0,
        FaultKind::Unreachable => 1,
        FaultKind::ConnectionRefused => 2,
        _ => 3,
    }
}

/// One address of a member.
#[derive(Clone)]
pub(super) struct Endpoint {
    pub(super) member: HostPort,
    address: SocketAddr,
    pub(super) tls: Option<TlsOptions>,
}

/// A connection with or without TLS.
pub(super) trait Transport: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Transport for T {}

impl Endpoint {
    /// Connects, with keep-alive probes that detect a member that has vanished. `protocols` are offered
    /// in the TLS handshake.
    pub(super) async fn dial(&self, protocols: &[&str]) -> Result<Box<dyn Transport>, Fault> {
        let tcp = TcpStream::connect(self.address)
            .await
            .map_err(socket_fault)?;
        super::worker::report_reached();
        configure_tcp(&SockRef::from(&tcp));
        Ok(match &self.tls {
            Some(options) => {
                Box::new(tls::handshake(tcp, &self.member.host, options, protocols).await?)
            }
            None => Box::new(NoSignal(tcp)),
        })
    }

    #[cfg(test)]
    pub(super) fn plain(address: SocketAddr) -> Self {
        let (host, port) = (address.ip().to_string().into(), address.port());
        Endpoint {
            member: HostPort { host, port },
            address,
            tls: None,
        }
    }
}

/// A user name and its password.
#[derive(Clone)]
pub(super) struct Account {
    pub(super) username: String,
    pub(super) password: String,
}

impl Account {
    /// Returns `None` if there are no credentials.
    ///
    /// # Errors
    /// There is a password without a user name, which would protect nothing.
    pub(super) fn from_credentials(credentials: Credentials) -> Result<Option<Self>, Fault> {
        match (credentials.username, credentials.password) {
            (None, None) => Ok(None),
            (None, Some(_)) => Err(Fault::new(
                FaultKind::Auth,
                "a password without a user name",
            )),
            (Some(username), password) => Ok(Some(Account {
                username,
                password: password.unwrap_or_default(),
            })),
        }
    }
}

/// The identity of a cluster, which is the same through every member.
pub(super) fn identity(cluster: String) -> NodeIdentity {
    /// A data age so large that the restart guard never makes the node wait for its vote.
    const LONG: Duration = Duration::from_secs(1 << 32);
    NodeIdentity {
        run_id: Some(cluster.into()),
        since: Duration::ZERO,
        data_age: LONG,
        founded: LONG,
        ..NodeIdentity::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Connects to one name whose addresses have the ports 0, 1 and so on. Nothing is dialled: `outcomes` gives each
    /// address a cluster id, a fault, or `None` for an attempt that hangs.
    async fn race(outcomes: &[Option<Result<&str, FaultKind>>]) -> Result<u16, FaultKind> {
        let address = |port| SocketAddr::from(([127, 0, 0, 1], port));
        let members = Members {
            all: vec![Endpoint::plain(address(0)).member],
            tls: None,
            chroot: String::new(),
        };
        let resolve = async |_: &HostPort| Ok((0..outcomes.len() as u16).map(address).collect());
        let connect = async |endpoint: Endpoint| {
            let port = endpoint.address.port();
            match outcomes[usize::from(port)] {
                Some(cluster) => Ok((port, identity(cluster?.to_owned()))),
                None => std::future::pending().await,
            }
        };
        let result = members.race(Logins::Quick, resolve, connect).await;
        result.map(|(port, _)| port).map_err(|fault| fault.kind())
    }

    #[tokio::test(start_paused = true)]
    async fn parallel_connect_picks_the_member_that_can_serve_requests() {
        let outcomes = [None, Some(Err(FaultKind::NotServing)), Some(Ok("a"))];
        assert_eq!(race(&outcomes).await, Ok(2));
    }

    #[tokio::test(start_paused = true)]
    async fn addresses_in_two_clusters_are_refused() {
        assert_eq!(
            race(&[Some(Ok("a")), Some(Ok("b"))]).await,
            Err(FaultKind::NotSetUp)
        );
    }

    #[tokio::test(start_paused = true)]
    async fn addresses_in_two_clusters_are_refused_even_if_one_login_is_slower() {
        let address = |port| SocketAddr::from(([127, 0, 0, 1], port));
        let members = Members {
            all: vec![Endpoint::plain(address(0)).member],
            tls: None,
            chroot: String::new(),
        };
        // Each port number doubles as the duration of that address's login in milliseconds.
        let resolve = async |_: &HostPort| Ok(vec![address(400), address(1200)]);
        let connect = async |endpoint: Endpoint| {
            let port = endpoint.address.port();
            tokio::time::sleep(Duration::from_millis(port.into())).await;
            Ok(((), identity(port.to_string())))
        };
        let result = members.race(Logins::Slow, resolve, connect).await;
        assert_eq!(result.err().map(|it| it.kind()), Some(FaultKind::NotSetUp));
    }

    #[tokio::test(start_paused = true)]
    async fn tls_fault_is_reported_over_a_refused_connection() {
        let outcomes = [FaultKind::Tls, FaultKind::ConnectionRefused].map(|it| Some(Err(it)));
        assert_eq!(race(&outcomes).await, Err(FaultKind::Tls));
    }
}
