//! How a node without a fixed address is found.

use std::sync::Arc;

use super::dial::{Endpoint, Target};
use crate::proto::{HostPort, Locator};

/// A Sentinel service or a cluster slot: the witnesses (sentinels or cluster nodes) that report its primary, and how to
/// connect to each server.
#[derive(Clone)]
pub(crate) struct Discovery {
    pub(crate) locator: Locator,
    pub(crate) witnesses: Vec<HostPort>,
    /// The login to use on the primary.
    pub(crate) primary_login: Target,
    pub(crate) witness_login: Target,
    /// The endpoint template, with the TLS settings of all servers. Its host and port are replaced for each server.
    pub(crate) endpoint: Endpoint,
}

impl Discovery {
    /// How to connect to the primary at `address`.
    pub(crate) fn primary(&self, address: &HostPort) -> (Target, Endpoint) {
        self.server(&self.primary_login, address)
    }

    /// How to connect to the witness (a sentinel or a cluster node) at `address`.
    pub(crate) fn witness(&self, address: &HostPort) -> (Target, Endpoint) {
        self.server(&self.witness_login, address)
    }

    fn server(&self, login: &Target, address: &HostPort) -> (Target, Endpoint) {
        let mut endpoint = self.endpoint.clone();
        if let Endpoint::Tcp { host, port } | Endpoint::Tls { host, port, .. } = &mut endpoint {
            (*host, *port) = (address.host.to_string(), address.port);
        }
        let mut target = login.clone();
        target.name = address.to_string();
        (target, endpoint)
    }

    /// Whether `self` and `other` are both cluster slots, and are discovered through the same cluster nodes.
    pub(crate) fn is_same_cluster(&self, other: &Discovery) -> bool {
        let is_slot = |node: &Discovery| matches!(node.locator, Locator::Slot(_));
        is_slot(self) && is_slot(other) && self.witnesses == other.witnesses
    }

    /// The witnesses' addresses, for messages.
    pub(crate) fn witness_names(&self) -> Vec<Arc<str>> {
        self.witnesses
            .iter()
            .map(|it| it.to_string().into())
            .collect()
    }
}
