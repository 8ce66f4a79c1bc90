//! Findings about nodes whose primary can change: their replicas, their cluster slots, and their witnesses (the
//! sentinels or cluster members that report the primary's address).

use super::report::{Finding, NodeReport, Severity};
use crate::api::admin::text::short;
use crate::config::Settings;
use crate::proto::{Cause, Fault, FaultKind, Locator};
use crate::quorum::RestartGuard;

/// The Sentinel service or cluster slot whose primary serves this node. `None` for a node at a fixed address.
pub(super) fn locator<'a>(settings: &'a Settings, node: &NodeReport) -> Option<&'a Locator> {
    let address = settings.nodes.iter().find(|it| it.name == node.name)?;
    Some(address.topology.as_ref()?.locator())
}

/// The remedy for a fault of a Sentinel or cluster node, if it differs from the remedy for a node at a fixed address.
pub(super) fn remedy(fault: &Fault) -> Option<&'static str> {
    let migrating = fault.known_cause() == Some(&Cause::SlotMigrating);
    match fault.kind() {
        FaultKind::NotServing if migrating => {
            Some("wait for the migration, or finish it with redis-cli --cluster fix")
        }
        FaultKind::NotServing => Some(
            "see that a majority of the addresses in the URL runs, and that they know a primary",
        ),
        _ => None,
    }
}

pub(super) fn findings(settings: &Settings, nodes: &[NodeReport]) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut find = |severity, node: Option<&NodeReport>, measured: String, remedy: &str| {
        let finding = Finding {
            severity,
            node: node.map(|node| node.name.clone()),
            measured,
            remedy: remedy.to_owned(),
        };
        // All slots of a cluster are located through the same members, so the same finding can come up for each slot.
        if !findings.contains(&finding) {
            findings.push(finding);
        }
    };
    for (index, node) in nodes.iter().enumerate() {
        let Some(locator) = locator(settings, node) else {
            if let Some(count @ 1..) = node.replicas {
                let (measured, remedy) = behind_one_address(settings, count);
                find(Severity::Note, Some(node), measured, remedy);
            }
            continue;
        };
        for (severity, measured, remedy) in witnesses(node) {
            find(severity, None, measured, remedy);
        }
        let shares = |other: &&NodeReport| node.primary.is_some() && other.primary == node.primary;
        if let (Locator::Slot(_), Some(other)) = (locator, nodes[..index].iter().find(shares)) {
            let primary = node.primary.as_deref().unwrap_or_default();
            let measured = format!(
                "it and {} share the primary {primary}, whose failover takes both votes for {}",
                other.name,
                short(settings.vote_delay())
            );
            let remedy = "move one of the slots to another shard; a cluster of one or two shards \
                          cannot do better";
            find(Severity::Warning, Some(node), measured, remedy);
        }
    }
    findings
}

/// The finding for a node at a fixed address whose server has replicas, so that a failover may move the address to
/// another server (P31).
fn behind_one_address(settings: &Settings, replicas: usize) -> (String, &'static str) {
    let plural = if replicas == 1 { "" } else { "s" };
    let cost = match settings.restart_guard {
        RestartGuard::Off => {
            "new locks are granted at once, also one that the replica had missed".to_owned()
        }
        _ => format!("it has no vote for {}", short(settings.vote_delay())),
    };
    let measured = format!(
        "it has {replicas} replica{plural}: after a failover {cost}, and holders follow the address \
         within one extension"
    );
    let remedy = match settings.restart_guard {
        RestartGuard::Off => {
            "write redis+sentinel:// if there are sentinels, or set restart_guard to strict"
        }
        _ => "write redis+sentinel:// if there are sentinels",
    };
    (measured, remedy)
}

/// Returns the findings about a node's witnesses, the sentinels or cluster members that report its primary. There may
/// be too few of them, or a minority may be silent or name another primary.
fn witnesses(node: &NodeReport) -> Vec<(Severity, String, &'static str)> {
    let mut found = Vec::new();
    match node.witnesses.len() {
        1 => found.push((
            Severity::Note,
            format!(
                "{} is the only witness: locks need it, and are safe only if it never names a replaced primary",
                node.witnesses[0].name
            ),
            "list three sentinels or members, unless this is the endpoint of a managed service",
        )),
        2 => found.push((
            Severity::Warning,
            "the URL lists two witnesses, and locks need both of them".to_owned(),
            "list three",
        )),
        _ => {}
    }
    for witness in &node.witnesses {
        let said = match &witness.primary {
            Some(Ok(primary)) if Some(primary.to_string()) == node.primary => continue,
            Some(Ok(primary)) => format!(
                "names {primary} as the primary of {}, against the majority",
                node.name
            ),
            Some(Err(fault)) => format!("names no primary: {fault}"),
            None => "has not answered".to_owned(),
        };
        let remedy = "repair it or replace it in the URL: locks need a majority of the witnesses";
        found.push((
            Severity::Warning,
            format!("the witness {} {said}", witness.name),
            remedy,
        ));
    }
    found
}
