//! Findings about the effect that restarts of independent nodes would have on locks, with the client's settings.

use super::report::{Finding, NodeReport, Severity};
use crate::admin::text::short;
use crate::api::core::probe_rule;
use crate::config::{Settings, show};
use crate::proto::register::origin_key;
use crate::quorum::RestartGuard;

/// Whether the nodes are several Redis servers at fixed addresses.
pub(super) fn are_independent(settings: &Settings) -> bool {
    let nodes = &settings.nodes;
    !settings.is_store() && nodes.len() > 1 && nodes.iter().all(|node| node.topology.is_none())
}

/// Whether `check --restart` has an answer for these nodes. Two independent ones cannot spare either, and a yes would
/// invite a rolling restart.
pub(super) fn can_be_checked(settings: &Settings) -> bool {
    let is_pair = are_independent(settings) && settings.nodes.len() == 2;
    !settings.is_store() && !is_pair
}

/// Returns the findings about restarts. Other findings cover a single node and replicated set-ups.
pub(super) fn findings(settings: &Settings, nodes: &[NodeReport]) -> Vec<Finding> {
    let Some(nodes) = independent_nodes(settings, nodes) else {
        return Vec::new();
    };
    if settings.restart_guard == RestartGuard::Off {
        return vec![unguarded(&nodes)];
    }
    // `check --restart` states the cost of a restart, but it refuses two nodes.
    let mut findings = Vec::from_iter((!can_be_checked(settings)).then(|| cost(settings, &nodes)));
    findings.extend(without_aof(settings, &nodes));
    for node in nodes {
        findings.extend(misplaced_trust(settings, node));
    }
    findings
}

/// The note on what an outage or a restart of the only node costs.
pub(super) fn only_node(settings: &Settings, node: Option<&NodeReport>) -> Finding {
    let delay = short(settings.vote_delay());
    let has_aof = node.is_some_and(|node| node.aof == Some(true) && !node.has_origin);
    let mut remedy = "use 3 or 5 independent nodes if that is not enough".to_owned();
    let effect = match settings.vote_guard() {
        RestartGuard::Off => "if it comes back without its data, all locks are free".to_owned(),
        RestartGuard::TrustAof if has_aof => {
            format!("it does not count for {delay} if it comes back empty")
        }
        guard => {
            if guard == RestartGuard::Auto && has_aof {
                remedy += ", or set restart_guard to trust-aof to rely on its append-only file";
            }
            format!("it does not count for {delay} after a restart")
        }
    };
    let measured = format!("one node: while it is down no lock can be had, and {effect}");
    Finding::note(measured, remedy)
}

/// The note of `check --restart` on what a restart costs.
pub(super) fn cost_note(settings: &Settings, nodes: &[NodeReport]) -> Option<Finding> {
    let nodes = independent_nodes(settings, nodes)?;
    (settings.restart_guard != RestartGuard::Off).then(|| cost(settings, &nodes))
}

/// The nodes that have answered, if there are any and they are independent. The persistence of the others is unknown,
/// and each has a finding of its own.
fn independent_nodes<'a>(
    settings: &Settings,
    nodes: &'a [NodeReport],
) -> Option<Vec<&'a NodeReport>> {
    let nodes: Vec<_> = nodes.iter().filter(|node| node.round_trips > 0).collect();
    (are_independent(settings) && !nodes.is_empty()).then_some(nodes)
}

/// The limit of `appendfsync always`.
const IO_THREADS: &str = "with I/O threads, Redis 8 and Valkey reply before they sync";

/// States the risk of `restart_guard = "off"`. The user has chosen it, so it is only a note.
fn unguarded(nodes: &[&NodeReport]) -> Finding {
    let keeps_all =
        |node: &&NodeReport| node.aof == Some(true) && node.fsync.as_deref() == Some("always");
    let lacking = if nodes.iter().all(keeps_all) {
        format!("their append-only files, or are killed while io-threads is above 1 ({IO_THREADS})")
    } else {
        "their latest writes".to_owned()
    };
    let measured = format!(
        "restart_guard is off: restarted nodes count at once, so a held lock can be granted again if they come back \
         without {lacking}"
    );
    let remedy = "none if you accept that; otherwise set restart_guard to trust-aof or auto";
    Finding::note(measured, remedy)
}

/// Reports a node whose append-only file will not be trusted after a restart, or should not be.
fn misplaced_trust(settings: &Settings, node: &NodeReport) -> Option<Finding> {
    if settings.restart_guard != RestartGuard::TrustAof || node.aof != Some(true) {
        return None;
    }
    let mut remedy = format!(
        "set restart_guard to auto. Or set appendfsync to always, which slows all clients' writes, and io-threads \
         to 1: {IO_THREADS}"
    );
    let measured = match node.fsync.as_deref() {
        _ if node.has_origin => {
            remedy = format!(
                "set restart_guard to auto. Or, if nothing needs its replicas or its former primary any more, shut \
                 those down, restart it, wait until it counts again, and then DEL {}",
                origin_key(settings.prefix.as_bytes()).escape_ascii()
            );
            "it has had a replica or been one, so it does not count for restart_delay after each restart"
        }
        Some("no") => "appendfsync is no: after a power failure, the trusted file lacks many locks",
        Some("everysec") | None if node.delayed_fsyncs > 0 => {
            // The count covers the server's lifetime, so it must not fail the check of a disk that has long recovered.
            let measured = format!(
                "its disk has been slow since the server started (aof_delayed_fsync is {}): if the server is killed \
                 at such a time, the trusted file may lack locks",
                node.delayed_fsyncs
            );
            let remedy = format!("none unless the count keeps growing; then {remedy}");
            return Some(Finding::note(measured, remedy).about(&node.name));
        }
        _ => return None,
    };
    Some(Finding::warning(measured, remedy).about(&node.name))
}

/// Reports a `restart_delay` so short that clients probe their nodes more than five times a minute (P31).
pub(super) fn probe_rate(settings: &Settings) -> Option<Finding> {
    let is_probed =
        !settings.is_store() && settings.nodes.iter().any(|node| node.topology.is_none());
    let rate = (60.0 / probe_rule(settings).interval().as_secs_f64()).round();
    let measured = format!(
        "with a restart_delay of {}, each client that uses locks opens about {rate} connections \
             a minute to each node",
        show(settings.restart_delay)
    );
    let remedy = "with many clients, above all on TLS, raise max_ttl or restart_delay towards 1m";
    (is_probed && rate > 5.0).then(|| Finding::note(measured, remedy))
}

/// Whether [`probe_rate`] advises a higher `max_ttl`, so that no other finding may advise a lower one.
pub(super) fn is_delay_short(settings: &Settings) -> bool {
    probe_rate(settings).is_some()
}

fn cost(settings: &Settings, nodes: &[&NodeReport]) -> Finding {
    let delay = show(settings.restart_delay);
    let can_be_trusted = |node: &&NodeReport| {
        node.aof == Some(true) && !node.has_origin && node.replicas.unwrap_or(0) == 0
    };
    let waits = format!(
        "a restarted node does not count for {delay}; unless a majority counts, there are no new locks"
    );
    // A fixed pause is no advice: the wait of an empty node begins only when a client sees it, and a lease may still
    // lack its key there afterwards.
    let gate = if can_be_checked(settings) {
        "run `quorumlock check --restart` before each restart"
    } else {
        "add a third node, so that locks go on while one restarts"
    };
    let (measured, remedy) = match (settings.restart_guard, nodes.iter().all(can_be_trusted)) {
        _ if nodes.iter().all(|node| node.uptime.is_none()) => (
            format!(
                "without INFO, a restarted node counts again at once, and waits for {delay} only if it comes back empty"
            ),
            "allow +info, so that clients also notice a node that comes back with old data".to_owned(),
        ),
        _ if nodes.iter().all(|node| node.run_id.is_none()) => (
            format!(
                "without a run_id, a restarted node counts again at once, and waits for {delay} only if it comes back empty"
            ),
            "keep a node that may come back with old data down for that long".to_owned(),
        ),
        (RestartGuard::TrustAof, true) => (
            format!(
                "a restarted node counts again at once, or after {delay} if it comes back empty"
            ),
            "a crashed node, or one with a stale or restored file, may lack locks: keep it down for that long".to_owned(),
        ),
        (RestartGuard::Auto, true) => (
            waits,
            format!("{gate}; for efficiency locks, set restart_guard to trust-aof"),
        ),
        _ if is_delay_short(settings) => (waits, gate.to_owned()),
        _ => (
            waits,
            format!("{gate}; a lower max_ttl shortens the wait, but must cover every ttl and at_least"),
        ),
    };
    Finding::note(measured, remedy)
}

/// Reports all nodes without an append-only file in one finding. Locks work on such nodes, so the check fails only if
/// the settings rely on the file.
fn without_aof(settings: &Settings, nodes: &[&NodeReport]) -> Option<Finding> {
    let lacking = nodes.iter().filter(|node| node.aof == Some(false));
    let names: Vec<_> = lacking.map(|node| &*node.name).collect();
    let is_volatile = |node: &&NodeReport| node.aof == Some(false) && node.rdb != Some(true);
    let (severity, effect) = match settings.restart_guard {
        RestartGuard::TrustAof => (
            Severity::Warning,
            ", and the node then does not count for restart_delay. But if a restart turns the file on again, \
             trust-aof trusts its stale data, and a held lock can be granted again",
        ),
        RestartGuard::Auto if nodes.iter().all(is_volatile) => (
            Severity::Note,
            ". If all nodes restart before a client notices, a held lock can be granted again",
        ),
        _ => (Severity::Note, ""),
    };
    let measured = format!(
        "no append-only file on {}: restarts lose tickets and job marks{effect}",
        names.join(", ")
    );
    let remedy = "run CONFIG SET appendonly yes, let the rewrite finish, and then set it in the configuration too. \
                  Changing only the configuration empties the server at its next start";
    (!names.is_empty()).then(|| Finding::new(severity, measured, remedy))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::Config;

    #[test]
    fn restart_advice_fits_the_number_of_nodes() {
        let node = NodeReport {
            run_id: Some("a".into()),
            uptime: Some(Duration::ZERO),
            ..NodeReport::default()
        };
        for (urls, start, names_check) in [
            ("redis://a,redis://b", "add a third", false),
            ("redis://a,redis://b,redis://c", "run", true),
        ] {
            let remedy = cost(&Config::new([urls]).check().unwrap(), &[&node]).remedy;
            assert!(
                remedy.starts_with(start) && remedy.contains("check --restart") == names_check,
                "{remedy}"
            );
        }
    }

    #[test]
    fn only_node_note_names_its_wait() {
        use RestartGuard::{Auto, Off, Strict, TrustAof};
        for (guard, aof, effect, advises_trust) in [
            (Auto, false, "for 11.1 s after a restart", false),
            (Auto, true, "for 11.1 s after a restart", true),
            (TrustAof, true, "for 11.1 s if it comes back empty", false),
            (TrustAof, false, "for 11.1 s after a restart", false),
            (Strict, true, "for 62.0 s after a restart", false),
            (Off, true, "all locks are free", false),
        ] {
            let config = Config::new(["redis://a"]).restart_guard(guard);
            let node = NodeReport {
                aof: Some(aof),
                ..NodeReport::default()
            };
            let note = only_node(&config.check().unwrap(), Some(&node));
            assert!(note.measured.ends_with(effect), "{note:?}");
            assert_eq!(note.remedy.contains("trust-aof"), advises_trust);
        }
    }

    #[test]
    fn only_a_short_restart_delay_raises_the_probe_rate() {
        let config = || Config::new(["redis://a", "redis://b", "redis://c"]);
        assert!(probe_rate(&config().check().unwrap()).is_none());
        let short = config().max_ttl(Duration::from_secs(10)).check().unwrap();
        assert!(
            probe_rate(&short)
                .unwrap()
                .measured
                .contains("about 20 connections")
        );
    }
}
