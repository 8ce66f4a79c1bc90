//! The settings that all clients of one set of locks must agree on, and their digest.

use std::sync::Arc;

use super::address::{Location, NodeAddress};
use super::check::least_restart_delay;
use super::value::Value;
use super::{Config, Settings};
use crate::error::ConfigError;
use crate::proto::shared_settings::{Member, SharedSettings};
use crate::store::Address;

/// The settings besides `nodes` that decide which keys are used, or that the safety of other clients
/// depends on.
pub(super) const SHARED: &[&str] = &[
    "prefix",
    "max_ttl",
    "drift.factor",
    "drift.margin",
    "restart_guard",
    "restart_delay",
    "fencing",
    "plain_keys",
];

impl Config {
    /// Eight hexadecimal digits that are a digest of every setting that clients must agree on: the store, its nodes in
    /// any order, `prefix`, `max_ttl`, `drift.*`, `restart_*`, `fencing` and `plain_keys`. Clients with different
    /// fingerprints may not exclude each other. Passwords and TLS do not count. Does no I/O.
    ///
    /// # Errors
    /// As for [`Config::validate`].
    ///
    /// # Examples
    ///
    /// ```
    /// use quorumlock::Config;
    ///
    /// let ours = Config::new(["redis://a", "redis://b", "redis://c"]);
    /// let theirs = Config::new(["redis://c", "redis://:secret@b", "redis://a:6379"]);
    /// assert_eq!(ours.fingerprint()?, theirs.fingerprint()?);
    /// assert_ne!(ours.fingerprint()?, theirs.prefix("billing:").fingerprint()?);
    /// # Ok::<(), quorumlock::ConfigError>(())
    /// ```
    pub fn fingerprint(&self) -> Result<String, ConfigError> {
        Ok(self.check()?.fingerprint())
    }
}

/// The lines that a node contributes to the fingerprint. They identify where its keys are stored, and the caller sorts
/// them.
fn identity(node: &NodeAddress) -> Vec<String> {
    let store = match &node.location {
        Location::Store(store) => store,
        // Socket paths and Sentinel service names are case-sensitive. Host names are not.
        _ if node.topology.is_some() || node.name.starts_with("unix:") => {
            return vec![node.name.clone()];
        }
        Location::Redis(_) => return vec![node.name.to_ascii_lowercase()],
    };
    // The name is `a:1,b:2/database`, and the members may be listed in any order.
    let members = node
        .name
        .split(',')
        .flat_map(|member| match member.split_once('/') {
            Some((host, path)) => vec![host.to_ascii_lowercase(), format!("/{path}")],
            None => vec![member.to_ascii_lowercase()],
        });
    members.chain([namespace(store)]).collect()
}

/// The kind of store. For PostgreSQL, also the schema and database where the node's name does not show them.
fn namespace(store: &Address) -> String {
    match *store {
        #[cfg(feature = "postgres")]
        Address::Postgres(_) => match store.namespace() {
            Some(schema) => format!("postgres {schema}"),
            None => "postgres".to_owned(),
        },
        #[cfg(feature = "etcd")]
        Address::Etcd(_) => "etcd".to_owned(),
        #[cfg(feature = "zookeeper")]
        Address::Zookeeper(_) => "zookeeper".to_owned(),
    }
}

impl Settings {
    /// The shared settings as other clients see them, for the nodes with these `names`. Returns `None` for a store that
    /// decides by itself, where neither a list of nodes nor a restart delay matters.
    pub(crate) fn shared(&self, names: &[Arc<str>]) -> Option<SharedSettings> {
        (!self.is_store()).then(|| SharedSettings {
            id: self.fingerprint(),
            max_ttl: self.max_ttl,
            drift_factor: self.given.drift_factor,
            safe_delay: least_restart_delay(self.max_ttl, self.drift),
            restart_delay: self.restart_delay,
            restart_guard: self.restart_guard.show().replace('"', ""),
            fencing: self.fencing,
            plain_keys: self.plain_keys,
            nodes: names.iter().map(|name| Member::new(name)).collect(),
        })
    }

    /// See [`Config::fingerprint`].
    pub(crate) fn fingerprint(&self) -> String {
        let mut lines: Vec<String> = self.nodes.iter().flat_map(identity).collect();
        lines.sort_unstable();
        // The digest uses effective values, so that setting a default explicitly does not change the fingerprint.
        let mut values = self.given.clone();
        values.restart_guard = self.restart_guard;
        values.restart_delay = Some(self.restart_delay);
        let rows = values.rows();
        let shared = rows.iter().filter(|row| SHARED.contains(&row.name()));
        lines.extend(shared.map(|row| format!("{} = {}", row.name(), row.value())));
        let digest = sha1_smol::Sha1::from(lines.join("\n")).digest();
        digest.to_string().chars().take(8).collect()
    }
}
