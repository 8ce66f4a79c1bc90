//! The addresses of the stores other than Redis, and the dispatch from an address to its store.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

#[cfg(feature = "etcd")]
use super::etcd;
#[cfg(feature = "etcd")]
use super::members::Members;
#[cfg(feature = "postgres")]
use super::postgres;
#[cfg(feature = "zookeeper")]
use super::zookeeper;
use super::{ParsedUrl, SessionLimit, Worker};
use crate::error::ConfigError;
use crate::net::attempts::DialAttempts;
use crate::net::dial::Target;
use crate::net::tls::{TlsOptions, TlsVerify};
use crate::net::url::split_scheme;

/// The address of a store other than Redis.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Address {
    #[cfg(feature = "postgres")]
    Postgres(Box<postgres::Address>),
    #[cfg(feature = "etcd")]
    Etcd(Members),
    #[cfg(feature = "zookeeper")]
    Zookeeper(zookeeper::Ensemble),
}

/// The kind of store that an [`Address`] refers to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(dead_code, reason = "each is made only with its feature")]
pub(crate) enum StoreKind {
    Postgres,
    Etcd,
    Zookeeper,
}

impl fmt::Display for StoreKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            StoreKind::Postgres => "PostgreSQL",
            StoreKind::Etcd => "etcd",
            StoreKind::Zookeeper => "ZooKeeper",
        })
    }
}

impl Address {
    /// Parses a URL, or PostgreSQL's `key=value` pairs. Returns `None` if its scheme is Redis's or unknown.
    pub(crate) fn read(url: &str) -> Option<Result<ParsedUrl<Address>, ConfigError>> {
        match store_of(url)?.as_str() {
            #[cfg(feature = "postgres")]
            "postgres" => {
                let wrap = |address| Address::Postgres(Box::new(address));
                Some(postgres::Address::read(url).map(|it| it.map(wrap)))
            }
            #[cfg(not(feature = "postgres"))]
            "postgres" => Some(Err(ConfigError::new(
                "names a PostgreSQL server, which this build has no support for",
                "enable the feature `postgres` of quorumlock",
            ))),
            #[cfg(feature = "etcd")]
            "etcd" | "etcds" => Some(etcd::URL_SYNTAX.parse(url).map(|it| it.map(Address::Etcd))),
            #[cfg(not(feature = "etcd"))]
            "etcd" | "etcds" => Some(Err(ConfigError::new(
                "names an etcd server, which this build has no support for",
                "enable the feature `etcd` of quorumlock",
            ))),
            #[cfg(feature = "zookeeper")]
            "zookeeper" | "zookeepers" => {
                let wrap = |members| Address::Zookeeper(zookeeper::Ensemble::new(members));
                Some(zookeeper::URL_SYNTAX.parse(url).map(|it| it.map(wrap)))
            }
            #[cfg(not(feature = "zookeeper"))]
            "zookeeper" | "zookeepers" => Some(Err(ConfigError::new(
                "names a ZooKeeper server, which this build has no support for",
                "enable the feature `zookeeper` of quorumlock",
            ))),
            _ => None,
        }
    }

    /// Adds another member of the same cluster. Returns `false` if the two addresses cannot belong
    /// to one cluster.
    pub(crate) fn join(&mut self, other: &Address) -> bool {
        match (self, other) {
            #[cfg(feature = "etcd")]
            (Address::Etcd(members), Address::Etcd(other)) => members.join(other),
            #[cfg(feature = "zookeeper")]
            (Address::Zookeeper(ensemble), Address::Zookeeper(other)) => {
                ensemble.members.join(&other.members)
            }
            #[allow(unreachable_patterns)]
            _ => false,
        }
    }

    pub(crate) fn kind(&self) -> StoreKind {
        match *self {
            #[cfg(feature = "postgres")]
            Address::Postgres(_) => StoreKind::Postgres,
            #[cfg(feature = "etcd")]
            Address::Etcd(_) => StoreKind::Etcd,
            #[cfg(feature = "zookeeper")]
            Address::Zookeeper(_) => StoreKind::Zookeeper,
        }
    }

    /// For PostgreSQL, the schema and database that hold the locks, where the node's name does not show them. The value
    /// comes from the URL until a connection has queried the server.
    pub(crate) fn namespace(&self) -> Option<String> {
        match self {
            #[cfg(feature = "postgres")]
            Address::Postgres(address) => address.namespace.get(),
            #[allow(unreachable_patterns)]
            _ => None,
        }
    }

    /// For ZooKeeper, the longest session that its servers grant.
    pub(crate) fn session_limit(&self) -> Option<&SessionLimit> {
        match self {
            #[cfg(feature = "zookeeper")]
            Address::Zookeeper(ensemble) => Some(&ensemble.session_limit),
            #[allow(unreachable_patterns)]
            _ => None,
        }
    }

    /// The TLS settings, if the URL asks for TLS.
    pub(crate) fn tls(&mut self) -> Option<&mut TlsOptions> {
        match *self {
            #[cfg(feature = "postgres")]
            Address::Postgres(ref mut address) => address.tls.as_mut(),
            #[cfg(feature = "etcd")]
            Address::Etcd(ref mut members) => members.tls.as_mut(),
            #[cfg(feature = "zookeeper")]
            Address::Zookeeper(ref mut ensemble) => ensemble.members.tls.as_mut(),
        }
    }

    /// How much of the server's certificate is verified, if the URL asks for TLS.
    pub(crate) fn tls_verify(&self) -> Option<TlsVerify> {
        self.effective_tls().map(|it| it.verify.unwrap_or_default())
    }

    fn effective_tls(&self) -> Option<TlsOptions> {
        match *self {
            #[cfg(feature = "postgres")]
            Address::Postgres(ref address) => address.tls.as_ref().map(|_| address.effective_tls()),
            #[cfg(feature = "etcd")]
            Address::Etcd(ref members) => members.tls.clone(),
            #[cfg(feature = "zookeeper")]
            Address::Zookeeper(ref ensemble) => ensemble.members.tls.clone(),
        }
    }

    /// Starts a thread that connects to this store.
    #[cfg_attr(
        not(any(feature = "etcd", feature = "postgres", feature = "zookeeper")),
        expect(unused_variables)
    )]
    pub(crate) fn open(
        &self,
        target: &Target,
        ttl: Duration,
        attempt: Arc<DialAttempts>,
    ) -> Worker {
        match *self {
            #[cfg(feature = "postgres")]
            Address::Postgres(ref address) => {
                Worker::spawn::<postgres::Session>(address, target, ttl, attempt)
            }
            #[cfg(feature = "etcd")]
            Address::Etcd(ref members) => {
                Worker::spawn::<etcd::EtcdStore>(members, target, ttl, attempt)
            }
            #[cfg(feature = "zookeeper")]
            Address::Zookeeper(ref ensemble) => {
                Worker::spawn::<zookeeper::ZookeeperStore>(ensemble, target, ttl, attempt)
            }
        }
    }
}

/// The scheme of a URL in lower case. Every form of a PostgreSQL connection string gives `postgres`.
fn store_of(text: &str) -> Option<String> {
    let is_key =
        |key: &str| !key.is_empty() && key.chars().all(|it| it.is_ascii_lowercase() || it == '_');
    // A value in libpq's `key=value` form may contain `://`, so that form is recognised before the scheme.
    if text
        .split_once('=')
        .is_some_and(|(key, _)| is_key(key.trim()))
    {
        return Some("postgres".to_owned());
    }
    let scheme = split_scheme(text)?.0.to_ascii_lowercase();
    // JDBC puts a prefix before the scheme, and SQLAlchemy a driver after it.
    match scheme.trim_start_matches("jdbc:").split('+').next() {
        Some("postgres" | "postgresql") => Some("postgres".to_owned()),
        _ => Some(scheme),
    }
}
