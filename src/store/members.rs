//! Clusters whose members all lead to the same store: their URLs, and a connection to one of them.

use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use percent_encoding::percent_decode_str;
use socket2::SockRef;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout, timeout_at};
use url::Url;

use super::address::{Address, ParsedUrl};
use crate::error::ConfigError;
use crate::net::dial::{TlsFiles, reach, socket_fault, tune, unresolved};
use crate::proto::{Credentials, Fault, FaultKind, NodeIdentity};

/// Where a cluster is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Members {
    /// Host and port of each.
    pub(super) all: Vec<(String, u16)>,
    /// Where the URLs ask for that.
    pub(crate) tls: Option<TlsFiles>,
}

/// How the URLs of a kind of cluster are written.
pub(super) struct Form {
    pub(super) port: u16,
    /// The scheme that asks for TLS.
    pub(super) secure: Option<&'static str>,
    /// For whoever got it wrong.
    pub(super) remedy: &'static str,
    pub(super) address: fn(Members) -> Address,
}

impl Members {
    /// Reads the URL of one member.
    ///
    /// # Errors
    /// What is wrong, without any of its text.
    pub(super) fn read(url: &str, form: &Form) -> Result<ParsedUrl, ConfigError> {
        let wrong = |problem: &str| ConfigError::new(problem, form.remedy);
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
        let port = url.port().unwrap_or(form.port);
        let bare = host.trim_start_matches('[').trim_end_matches(']');
        let members = Members {
            all: vec![(bare.to_owned(), port)],
            tls: (form.secure == Some(url.scheme())).then(TlsFiles::default),
        };
        Ok(ParsedUrl {
            name: format!("{host}:{port}"),
            address: (form.address)(members),
            username: Some(decoded(url.username())).filter(|name| !name.is_empty()),
            password: url.password().map(decoded),
        })
    }

    /// Takes in another member. All are reached in the same way.
    pub(super) fn join(&mut self, other: &Members) -> bool {
        // The files of the first one are for all, as its account is.
        let plain = other.tls == Some(TlsFiles::default());
        let same = self.tls == other.tls || (self.tls.is_some() && plain);
        if same {
            self.all.extend(other.all.iter().cloned());
        }
        same
    }

    /// Connects to all members at once by `reach`. The first that is of use is taken, and the others
    /// are let go.
    pub(super) async fn meet<'a, C>(
        &'a self,
        reach: impl AsyncFn(&'a (String, u16)) -> Result<(C, NodeIdentity), Fault>,
    ) -> Result<(C, NodeIdentity), Fault> {
        let tries = self.all.iter().map(|member| Box::pin(reach(member)));
        let mut tries: FuturesUnordered<_> = tries.collect();
        let (mut why, mut end) = (Fault::from(FaultKind::Unresolved), None);
        let (connection, identity) = loop {
            let left = end.map_or(Duration::MAX, |end: Instant| end - Instant::now());
            match timeout(left, tries.next()).await {
                Ok(Some(Ok(met))) => break met,
                // What one member refuses for good the others refuse, too, or they say nothing at all.
                Ok(Some(Err(fault))) if end.is_none() => {
                    end = (fault.kind().is_permanent()).then(|| Instant::now() + SETTLED);
                    why = fault;
                }
                Ok(Some(Err(_))) => {}
                Ok(None) | Err(_) => return Err(why),
            }
        };
        // Two clusters would both grant one lock.
        let until = Instant::now() + LOOK;
        while let Ok(Some(other)) = timeout_at(until, tries.next()).await {
            if other.is_ok_and(|(_, other)| other.run_id != identity.run_id) {
                let detail = "the members are of different clusters: name those of one";
                return Err(Fault::new(FaultKind::NotSetUp, detail));
            }
        }
        Ok((connection, identity))
    }
}

/// How long the other members are waited for after one has refused us for good.
const SETTLED: Duration = Duration::from_secs(1);

/// And after one has let us in.
const LOOK: Duration = Duration::from_millis(300);

/// User name and password, where there are accounts.
///
/// # Errors
/// There is a password without a user name: nobody would look at it.
pub(super) fn account(who: Credentials) -> Result<Option<(String, String)>, Fault> {
    if who.username.is_none() && who.password.is_some() {
        return Err(Fault::new(
            FaultKind::Auth,
            "a password without a user name",
        ));
    }
    Ok(who.username.zip(Some(who.password.unwrap_or_default())))
}

/// What a cluster says of itself. All members are one store, whichever answers.
pub(super) fn introduction(cluster: String) -> NodeIdentity {
    /// The age of a store that never has to wait for its vote.
    const LONG: Duration = Duration::from_secs(1 << 32);
    NodeIdentity {
        run_id: Some(cluster.into()),
        since: Duration::ZERO,
        data_age: LONG,
        founded: LONG,
        ..NodeIdentity::default()
    }
}

/// How long an address of a member may take while others are left.
const TURN: Duration = Duration::from_millis(500);

/// Connects to a member, and notices when it is gone without a word.
pub(super) async fn connect((host, port): &(String, u16)) -> Result<TcpStream, Fault> {
    let addresses = tokio::net::lookup_host((&**host, *port)).await;
    let addresses: Vec<_> = addresses.map_err(unresolved)?.collect();
    let tcp = reach(&addresses, TURN).await?;
    tune(&SockRef::from(&tcp)).map_err(socket_fault)?;
    Ok(tcp)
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
