//! What etcd and ZooKeeper share: a list of members that all serve one store, and the choice of one.

use std::fmt;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use percent_encoding::percent_decode_str;
use socket2::SockRef;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout, timeout_at};
use url::Url;

use super::address::{Address, ParsedUrl};
use crate::error::ConfigError;
use crate::net::dial::{TlsFiles, configure_tcp, connect_any, socket_fault, unresolved};
use crate::proto::{Credentials, Fault, FaultKind, NodeIdentity};

/// The configured members of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Members {
    pub(super) all: Vec<Member>,
    /// `Some` if the URLs ask for TLS.
    pub(crate) tls: Option<TlsFiles>,
}

/// The host and port of one member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Member {
    /// An IPv6 address has no brackets here.
    pub(super) host: String,
    pub(super) port: u16,
}

/// How the URLs of one kind of cluster are written.
pub(super) struct UrlSyntax {
    pub(super) default_port: u16,
    /// The scheme that asks for TLS.
    pub(super) tls_scheme: Option<&'static str>,
    /// The advice in an error about a URL.
    pub(super) remedy: &'static str,
    pub(super) address: fn(Members) -> Address,
}

impl Members {
    /// Reads the URL of one member.
    ///
    /// # Errors
    /// The URL is invalid. The error does not quote it, because it may contain a password.
    pub(super) fn read(url: &str, syntax: &UrlSyntax) -> Result<ParsedUrl, ConfigError> {
        let wrong = |problem: &str| ConfigError::new(problem, syntax.remedy);
        let url = Url::parse(url).map_err(|_| wrong("the URL cannot be read"))?;
        let allowed = |c: char| c.is_ascii_alphanumeric() || "-_.[]:".contains(c);
        let host = url.host_str().unwrap_or_default();
        if host.is_empty() || !host.chars().all(allowed) {
            return Err(wrong("the host is neither a name nor an address"));
        }
        if !matches!(url.path(), "" | "/") || url.query().is_some() || url.fragment().is_some() {
            return Err(wrong("something stands behind host and port"));
        }
        let decoded = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let port = url.port().unwrap_or(syntax.default_port);
        let bare = host.trim_start_matches('[').trim_end_matches(']');
        let members = Members {
            all: vec![Member {
                host: bare.to_owned(),
                port,
            }],
            tls: (syntax.tls_scheme == Some(url.scheme())).then(TlsFiles::default),
        };
        Ok(ParsedUrl {
            name: members.all[0].to_string(),
            address: (syntax.address)(members),
            username: Some(decoded(url.username())).filter(|name| !name.is_empty()),
            password: url.password().map(decoded),
        })
    }

    /// Adds the members of `other`. Returns `false` if their TLS settings differ.
    pub(super) fn join(&mut self, other: &Members) -> bool {
        // The first member's TLS files apply to all, as its account does.
        let plain = other.tls == Some(TlsFiles::default());
        let same = self.tls == other.tls || (self.tls.is_some() && plain);
        if same {
            self.all.extend(other.all.iter().cloned());
        }
        same
    }

    /// Connects to all members at once, keeps the first connection that succeeds, and drops the others.
    pub(super) async fn connect_any<'a, C>(
        &'a self,
        connect: impl AsyncFn(&'a Member) -> Result<(C, NodeIdentity), Fault>,
    ) -> Result<(C, NodeIdentity), Fault> {
        let tries = self.all.iter().map(|member| Box::pin(connect(member)));
        let mut tries: FuturesUnordered<_> = tries.collect();
        let (mut why, mut end) = (Fault::from(FaultKind::Unresolved), None);
        let (connection, identity) = loop {
            let left = end.map_or(Duration::MAX, |end: Instant| end - Instant::now());
            match timeout(left, tries.next()).await {
                Ok(Some(Ok(met))) => break met,
                // After a permanent refusal, the other members will refuse too or stay silent.
                Ok(Some(Err(fault))) if end.is_none() => {
                    end =
                        (fault.kind().is_permanent()).then(|| Instant::now() + WAIT_AFTER_REFUSAL);
                    why = fault;
                }
                Ok(Some(Err(_))) => {}
                Ok(None) | Err(_) => return Err(why),
            }
        };
        // Members of two clusters would both grant the same lock.
        let until = Instant::now() + WAIT_AFTER_SUCCESS;
        while let Ok(Some(other)) = timeout_at(until, tries.next()).await {
            if other.is_ok_and(|(_, other)| other.run_id != identity.run_id) {
                let detail = "the members are of different clusters: name those of one";
                return Err(Fault::new(FaultKind::NotSetUp, detail));
            }
        }
        Ok((connection, identity))
    }
}

/// How long to wait for the other members after one has refused permanently.
const WAIT_AFTER_REFUSAL: Duration = Duration::from_secs(1);

/// How long to wait for the cluster ids of the other members after one has connected.
const WAIT_AFTER_SUCCESS: Duration = Duration::from_millis(300);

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
    /// A data age that no restart guard waits for.
    const LONG: Duration = Duration::from_secs(1 << 32);
    NodeIdentity {
        run_id: Some(cluster.into()),
        since: Duration::ZERO,
        data_age: LONG,
        founded: LONG,
        ..NodeIdentity::default()
    }
}

/// The timeout for one address of a member while it has others left to try.
const ADDRESS_TIMEOUT: Duration = Duration::from_millis(500);

impl Member {
    /// Opens a TCP connection, with keep-alive probes that detect a member that has vanished.
    pub(super) async fn dial(&self) -> Result<TcpStream, Fault> {
        let addresses = tokio::net::lookup_host((&*self.host, self.port)).await;
        let addresses: Vec<_> = addresses.map_err(unresolved)?.collect();
        let tcp = connect_any(&addresses, ADDRESS_TIMEOUT).await?;
        configure_tcp(&SockRef::from(&tcp)).map_err(socket_fault)?;
        Ok(tcp)
    }
}

/// As in a URL: an IPv6 address stands in brackets.
impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host.contains(':') {
            true => write!(f, "[{}]:{}", self.host, self.port),
            false => write!(f, "{}:{}", self.host, self.port),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_names_a_member_and_an_error_no_secret() {
        fn read(url: &str) -> Result<ParsedUrl, String> {
            let read = Address::read(url).expect("the URL of a store");
            read.map_err(|error| error.to_string())
        }
        #[cfg(feature = "etcd")]
        for (url, name) in [
            ("etcd://a", "a:2379"),
            ("etcds://ada:se%40cret@a.example:7000/", "a.example:7000"),
            ("etcd://[::1]:7000", "[::1]:7000"),
        ] {
            assert_eq!(read(url).ok().map(|it| it.name).as_deref(), Some(name));
        }
        #[cfg(feature = "zookeeper")]
        assert_eq!(read("zookeeper://a").ok().unwrap().name, "a:2181");
        let scheme = match cfg!(feature = "etcd") {
            true => "etcd",
            false => "zookeeper",
        };
        let parsed = read(&format!("{scheme}://ada:se%40cret@a")).ok().unwrap();
        assert_eq!(parsed.password.as_deref(), Some("se@cret"));
        for rest in ["", "a/secret", "a?secret=1", "a b:secret"] {
            let error = read(&format!("{scheme}://{rest}")).err().unwrap();
            let remedy = format!("write {scheme}://");
            assert!(
                error.contains(&remedy) && !error.contains("secret"),
                "{error}"
            );
        }
    }
}
