//! Starts a `Config` from the URLs of its nodes.

use super::{Config, Node};
use crate::error::Origin;

impl Config {
    /// Creates a configuration from the URLs of the nodes. Redis and Valkey use `redis://`, `valkey://` or `unix://`,
    /// and with TLS `rediss://` or `valkeys://` (feature `tls`). The other stores use `postgres://` for one PostgreSQL
    /// server (feature `postgres`), `etcd://` for the members of an etcd cluster (feature `etcd`), and `zookeeper://`
    /// for ZooKeeper servers (feature `zookeeper`). See [`Node`] for nodes that need more than a URL.
    ///
    /// One string may hold several nodes, as in `"redis://a, redis://b"` or `"etcd://a,b,c"`.
    ///
    /// Give the same list to every client of one set of locks: two clients with different lists may
    /// both find a majority.
    ///
    /// ```
    /// use quorumlock::Config;
    ///
    /// assert!(Config::new(["redis://a", "redis://b", "redis://c"]).validate().is_ok());
    /// assert!(Config::new(["a:6379"]).validate().is_err());
    /// ```
    pub fn new(urls: impl IntoIterator<Item = impl Into<String>>) -> Self {
        let empty = Config {
            nodes_origin: Origin::Code,
            ..Config::default()
        };
        urls.into_iter().fold(empty, Config::node)
    }

    /// Adds one node.
    pub fn node(mut self, node: impl Into<Node>) -> Self {
        self.nodes.extend(node.into().split());
        self.nodes_origin = Origin::Code;
        self
    }
}
