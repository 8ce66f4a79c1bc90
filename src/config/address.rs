//! The address of a node after parsing, with everything that a connection to it needs.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use super::password::{Password, SentinelLogin};
use crate::net::dial::{Endpoint, ReadPassword, Target};
use crate::net::discovery::Discovery;
use crate::net::hook::Hooks;
use crate::net::tls::TlsVerify;
use crate::proto::{HostPort, Locator};
use crate::store::{self, ParsedUrl};

/// A node's network location, and the kind of store that runs there.
#[derive(Clone)]
pub(crate) enum Location {
    Redis(Endpoint),
    Store(store::Address),
}

/// A node that a client can connect to.
#[derive(Clone)]
pub(crate) struct NodeAddress {
    /// The name for messages: `host:port` or `unix:/path`, and the database unless it is 0.
    pub(crate) name: String,
    pub(crate) location: Location,
    pub(super) database: i64,
    pub(super) username: Option<String>,
    pub(super) password: Option<Password>,
    /// For Sentinel and Cluster, how the primary is discovered. `location` then gives only the TLS settings.
    pub(crate) topology: Option<Topology>,
}

impl NodeAddress {
    /// The name, database, credentials and hooks with which a connection to this node logs in.
    pub(crate) fn target(&self, hooks: &Hooks) -> Target {
        Target {
            name: self.name.clone(),
            database: self.database,
            username: self.username.clone(),
            password: reader(self.password.clone(), "password_env"),
            hooks: hooks.clone(),
        }
    }

    /// The address of a store other than Redis.
    pub(super) fn of_store(parsed: ParsedUrl<store::Address>) -> Self {
        NodeAddress {
            name: parsed.name,
            location: Location::Store(parsed.address),
            database: 0,
            username: parsed.username,
            password: parsed.password.map(Password::Given),
            topology: None,
        }
    }

    /// Adds another member of the same store to this address. Returns `false` if `other` is not such a member.
    pub(super) fn join(&mut self, other: &NodeAddress) -> bool {
        let joined = match (&mut self.location, &other.location) {
            (Location::Store(address), Location::Store(other)) => address.join(other),
            _ => false,
        };
        if joined {
            self.name = format!("{},{}", self.name, other.name);
        }
        joined
    }

    /// Whether the node is PostgreSQL, etcd or ZooKeeper, which grant locks without a client-side quorum.
    pub(super) fn is_store(&self) -> bool {
        matches!(self.location, Location::Store(_))
    }

    /// How much of the server's certificate is verified, if the node requires TLS.
    pub(crate) fn tls_verify(&self) -> Option<TlsVerify> {
        match &self.location {
            Location::Redis(Endpoint::Tls { options, .. }) => {
                Some(options.verify.unwrap_or_default())
            }
            Location::Redis(_) => None,
            Location::Store(address) => address.tls_verify(),
        }
    }

    /// Whether this node is one hash slot of a Redis cluster.
    pub(super) fn is_slot(&self) -> bool {
        (self.topology.as_ref()).is_some_and(|it| matches!(it.locator(), Locator::Slot(_)))
    }

    /// Whether both addresses evidently name the same server, ignoring the database. Host names are not resolved.
    pub(super) fn is_server_of(&self, other: &NodeAddress) -> bool {
        let place = |address: &NodeAddress| match &address.location {
            Location::Redis(Endpoint::Tcp { host, port } | Endpoint::Tls { host, port, .. }) => {
                let host = host.trim_end_matches('.').to_ascii_lowercase();
                let local = matches!(&*host, "127.0.0.1" | "::1" | "0.0.0.0");
                (if local { "localhost".into() } else { host }, *port)
            }
            // Rebuilding the path from its components removes doubled slashes.
            Location::Redis(Endpoint::Unix { path }) => {
                let path: PathBuf = path.components().collect();
                (path.display().to_string(), 0)
            }
            Location::Store(_) => (address.name.clone(), 0),
        };
        match (&self.topology, &other.topology) {
            (None, None) => place(self) == place(other),
            (Some(ours), Some(theirs)) => ours.is_same_node(theirs),
            _ => false,
        }
    }

    /// Expands a cluster's address into one node for each slot. Any other address remains a single node.
    pub(super) fn into_nodes(self) -> Vec<NodeAddress> {
        let Some(topology) = &self.topology else {
            return vec![self];
        };
        let node = |locator: &Locator| NodeAddress {
            name: match locator {
                Locator::Slot(slot) => format!("slot-{slot}@{}", self.name),
                Locator::Service(_) => self.name.clone(),
            },
            topology: Some(Topology {
                locators: vec![locator.clone()],
                ..topology.clone()
            }),
            ..self.clone()
        };
        topology.locators.iter().map(node).collect()
    }

    /// The settings for discovering the node's primary. Returns `None` unless the node uses Sentinel or Cluster.
    pub(crate) fn discovery(&self, hooks: &Hooks) -> Option<Discovery> {
        let (Some(topology), Location::Redis(endpoint)) = (&self.topology, &self.location) else {
            return None;
        };
        let primary_login = self.target(hooks);
        let mut witness_login = Target {
            database: 0,
            ..primary_login.clone()
        };
        if let Locator::Service(_) = topology.locator() {
            // The password of the data servers is never sent to a sentinel.
            let password = topology.sentinel.passwords.first().cloned();
            witness_login.username = topology.sentinel.usernames.first().cloned();
            witness_login.password = reader(password, "sentinel_password_env");
            witness_login.hooks.credentials = None;
        }
        Some(Discovery {
            locator: topology.locator().clone(),
            witnesses: topology.witnesses.clone(),
            primary_login,
            witness_login,
            endpoint: endpoint.clone(),
        })
    }
}

fn reader(password: Option<Password>, env_setting: &'static str) -> Arc<ReadPassword> {
    let read = move |source: &Password| source.read(env_setting);
    Arc::new(move || password.as_ref().map(read).transpose())
}

impl fmt::Debug for NodeAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

/// How the primary of a Sentinel service or cluster slot is found: the client queries the witnesses, which are the
/// sentinels or cluster members that the URL lists.
#[derive(Clone)]
pub(crate) struct Topology {
    /// The service, or the slots, that the URL names. Exactly one remains after [`NodeAddress::into_nodes`].
    pub(super) locators: Vec<Locator>,
    pub(super) witnesses: Vec<HostPort>,
    pub(super) sentinel: SentinelLogin,
}

impl Topology {
    /// The service or slot whose primary the witnesses report.
    pub(crate) fn locator(&self) -> &Locator {
        &self.locators[0]
    }

    /// Whether both topologies evidently name the same service or slot, because they have the same locators and a
    /// witness in common.
    fn is_same_node(&self, other: &Topology) -> bool {
        self.locators == other.locators
            && self.witnesses.iter().any(|it| other.witnesses.contains(it))
    }
}
