//! Where a store is: the part of the settings that differs from store to store.

use std::sync::Arc;

#[cfg(feature = "etcd")]
use super::etcd;
#[cfg(any(feature = "etcd", feature = "zookeeper"))]
use super::members::Members;
#[cfg(feature = "postgres")]
use super::postgres;
#[cfg(feature = "zookeeper")]
use super::zookeeper;
use super::{Target, Wire};
use crate::error::ConfigError;
use crate::net::dial::{TlsFiles, Tries};

/// The address of a store other than Redis.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Address {
    #[cfg(feature = "postgres")]
    Postgres(Box<postgres::Address>),
    #[cfg(feature = "etcd")]
    Etcd(Members),
    #[cfg(feature = "zookeeper")]
    Zookeeper(Members),
}

/// What the URL of a store says.
pub(crate) struct Located {
    /// For people to read: no secret is in it.
    pub(crate) name: String,
    pub(crate) address: Address,
    pub(crate) username: Option<String>,
    pub(crate) password: Option<String>,
}

impl Address {
    /// Reads a URL. `None` where its scheme is that of Redis, or of nothing.
    pub(crate) fn read(url: &str) -> Option<Result<Located, ConfigError>> {
        match url.split_once("://")?.0.to_ascii_lowercase().as_str() {
            #[cfg(feature = "postgres")]
            "postgres" | "postgresql" => Some(postgres::Address::read(url)),
            #[cfg(not(feature = "postgres"))]
            "postgres" | "postgresql" => Some(Err(ConfigError::new(
                "names a PostgreSQL server, which this build has no support for",
                "enable the feature `postgres` of quorumlock",
            ))),
            #[cfg(feature = "etcd")]
            "etcd" | "etcds" => Some(Members::read(url, &etcd::FORM)),
            #[cfg(not(feature = "etcd"))]
            "etcd" | "etcds" => Some(Err(ConfigError::new(
                "names an etcd server, which this build has no support for",
                "enable the feature `etcd` of quorumlock",
            ))),
            #[cfg(feature = "zookeeper")]
            "zookeeper" => Some(Members::read(url, &zookeeper::FORM)),
            #[cfg(not(feature = "zookeeper"))]
            "zookeeper" => Some(Err(ConfigError::new(
                "names a ZooKeeper server, which this build has no support for",
                "enable the feature `zookeeper` of quorumlock",
            ))),
            _ => None,
        }
    }

    /// Takes in the address of another member of the same cluster. `false` where there is no such
    /// thing.
    pub(crate) fn join(&mut self, other: &Address) -> bool {
        match (self, other) {
            #[cfg(feature = "etcd")]
            (Address::Etcd(members), Address::Etcd(other)) => members.join(other),
            #[cfg(feature = "zookeeper")]
            (Address::Zookeeper(members), Address::Zookeeper(other)) => members.join(other),
            #[allow(unreachable_patterns)]
            _ => false,
        }
    }

    /// The files for TLS, where the URL asks for that.
    pub(crate) fn tls(&mut self) -> Option<&mut TlsFiles> {
        match *self {
            #[cfg(feature = "postgres")]
            Address::Postgres(ref mut address) => address.tls.as_mut(),
            #[cfg(feature = "etcd")]
            Address::Etcd(ref mut members) => members.tls.as_mut(),
            #[cfg(feature = "zookeeper")]
            Address::Zookeeper(ref mut members) => members.tls.as_mut(),
        }
    }

    /// Begins to connect.
    #[cfg_attr(
        not(any(feature = "etcd", feature = "postgres", feature = "zookeeper")),
        expect(unused_variables)
    )]
    pub(crate) fn open(&self, target: &Target, a_try: Arc<Tries>) -> Wire {
        match *self {
            #[cfg(feature = "postgres")]
            Address::Postgres(ref address) => {
                Wire::open::<postgres::Session>(address, target, a_try)
            }
            #[cfg(feature = "etcd")]
            Address::Etcd(ref members) => Wire::open::<etcd::Session>(members, target, a_try),
            #[cfg(feature = "zookeeper")]
            Address::Zookeeper(ref members) => {
                Wire::open::<zookeeper::Locks>(members, target, a_try)
            }
        }
    }
}
