//! Findings about the effect that restarts of independent nodes would have on locks, with the client's settings.

use super::report::{Finding, NodeReport, Severity};
use crate::config::{Settings, show};
use crate::quorum::RestartGuard;

/// Returns the findings about restarts. Other findings cover a single node, replicated set-ups and a guard that is off.
pub(super) fn findings(settings: &Settings, nodes: &[NodeReport]) -> Vec<Finding> {
    let is_independent =
        nodes.len() > 1 && settings.nodes.iter().all(|node| node.topology.is_none());
    // The persistence of a node that has not answered is unknown, and that node has a finding of its own.
    let nodes: Vec<_> = nodes.iter().filter(|node| node.round_trips > 0).collect();
    if !is_independent || nodes.is_empty() || settings.restart_guard == RestartGuard::Off {
        return Vec::new();
    }
    let mut findings = vec![cost(settings, &nodes)];
    findings.extend(without_aof(settings, &nodes));
    findings
}

fn cost(settings: &Settings, nodes: &[&NodeReport]) -> Finding {
    let delay = show(settings.restart_delay);
    let can_be_trusted =
        |node: &&NodeReport| node.aof == Some(true) && node.replicas.unwrap_or(0) == 0;
    let waits = format!(
        "a restart costs a node its vote for {delay}; while a majority has none, there are no new locks"
    );
    let (measured, remedy) = match (settings.restart_guard, nodes.iter().all(can_be_trusted)) {
        _ if nodes.iter().all(|node| node.uptime.is_none()) => (
            format!(
                "without INFO, a restart costs a node its vote for {delay} only if it comes back empty"
            ),
            "allow +info, so that clients also notice a node that comes back with old data",
        ),
        (RestartGuard::TrustAof, true) => (
            format!(
                "a restart costs no vote, unless the node comes back empty or has ever had a replica, \
                 which includes redis-cli --rdb: then it waits for {delay}"
            ),
            "after a power failure, or with a restored backup, keep the node down for that long",
        ),
        (RestartGuard::Auto, true) => (
            waits,
            "leave that much time between restarts, lower max_ttl, or set restart_guard to trust-aof",
        ),
        _ => (
            waits,
            "leave that much time between restarts, or lower max_ttl",
        ),
    };
    Finding {
        severity: Severity::Note,
        node: None,
        measured,
        remedy: remedy.to_owned(),
    }
}

/// Reports all nodes without an append-only file in one finding. Locks work on such nodes, so the check fails only if
/// the settings rely on the file.
fn without_aof(settings: &Settings, nodes: &[&NodeReport]) -> Option<Finding> {
    let lacking = nodes.iter().filter(|node| node.aof == Some(false));
    let names: Vec<_> = lacking.map(|node| &*node.name).collect();
    let (severity, effect) = match settings.restart_guard {
        RestartGuard::TrustAof => (Severity::Warning, ", and trust-aof has no effect there"),
        RestartGuard::Auto
            if nodes
                .iter()
                .all(|node| node.aof == Some(false) && node.rdb != Some(true)) =>
        {
            (
                Severity::Note,
                ". If all nodes restart before a client notices, a held lock can be granted again",
            )
        }
        _ => (Severity::Note, ""),
    };
    (!names.is_empty()).then(|| Finding {
        severity,
        node: None,
        measured: format!(
            "no append-only file on {}: restarts lose tickets and job marks{effect}",
            names.join(", ")
        ),
        remedy: "set appendonly to yes on the servers".to_owned(),
    })
}
