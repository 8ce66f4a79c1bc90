//! The finding about a name that leads to several servers.

use std::net::SocketAddr;

use super::super::report::{Finding, Severity};

/// `servers` has an entry for each distinct server, sorted by address.
pub(super) fn finding(servers: &[Option<SocketAddr>]) -> Option<Finding> {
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
    let count = servers.len();
    let measured = format!(
        "it leads to {count} independent servers {place}, so two clients can hold one lock"
    );
    let remedy = "give each server a name that leads to it alone, and list those names";
    (count > 1).then(|| Finding::new(Severity::Critical, measured, remedy))
}
