//! The finding about a name that leads to several servers.

use std::net::SocketAddr;

use super::super::report::{Finding, Severity};

/// `servers` has an entry for each distinct server, sorted by address.
pub(super) fn finding(node: &str, servers: &[Option<SocketAddr>]) -> Option<Finding> {
    let mut addresses: Vec<_> = servers
        .iter()
        .flatten()
        .map(SocketAddr::to_string)
        .collect();
    addresses.dedup();
    let place = match addresses.len() {
        0 | 1 => "behind one address".to_owned(),
        _ => format!("at {}", addresses.join(", ")),
    };
    (servers.len() > 1).then(|| Finding {
        severity: Severity::Critical,
        node: Some(node.to_owned()),
        measured: format!(
            "it leads to {} independent servers {place}, so two clients can hold one lock",
            servers.len()
        ),
        remedy: "give each server a name that leads to it alone, and list those names".to_owned(),
    })
}
