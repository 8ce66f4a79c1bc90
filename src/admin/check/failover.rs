//! Findings about the effect that a failover of a primary would have on locks, with the client's settings.

use std::time::Duration;

use super::remedies::on_replicas_too;
use super::report::{Finding, NodeReport, Severity};
use super::topology::locator;
use crate::admin::text::short;
use crate::config::Settings;
use crate::proto::Locator;
use crate::quorum::{Quorum, RestartGuard, Timing};

mod crash;

pub(super) use crash::finding as crash_finding;

/// How long a client may take to find a primary that is available again. At least this often, the client asks the
/// sentinels or cluster members for the primary's address, and retries a failed connection.
const RECONNECT: Duration = Duration::from_millis(500);

/// Returns the findings about failovers. `grace` is how long before a lock's expiry its holder stops working.
pub(super) fn findings(settings: &Settings, nodes: &[NodeReport], grace: Duration) -> Vec<Finding> {
    let mut findings = Vec::new();
    let is_needed = |node| is_needed(node, nodes);
    for (index, node) in nodes.iter().enumerate() {
        if nodes[..index]
            .iter()
            .any(|other| share_primary(node, other))
        {
            continue;
        }
        findings.extend(min_replicas(node, is_needed(node)));
        let Some(locator) = locator(settings, node) else {
            continue;
        };
        if let (Some(0), Some(primary)) = (node.replicas, &node.primary) {
            let mut measured =
                format!("its primary {primary} has no replica, so nothing can take over");
            if matches!(locator, Locator::Slot(_)) && !is_needed(node) {
                measured += ", and all locks stop while it is down unless cluster-require-full-coverage is no";
            }
            findings.push(Finding::note(measured, "add a replica").about(&node.name));
        }
    }

    let with_witnesses =
        || (nodes.iter()).filter_map(|node| Some((node, locator(settings, node)?)));
    if with_witnesses().next().is_none() {
        return findings;
    }
    let pause = short(settings.vote_delay());
    if settings.restart_guard == RestartGuard::Off {
        // The user has chosen this risk, so it is only a note.
        let measured = "restart_guard is off: a new or restarted primary counts at once, and may grant a lock that is held";
        let remedy = "none if you accept that; otherwise set restart_guard to auto";
        findings.push(Finding::note(measured, remedy));
    } else if let Some((_, locator)) = with_witnesses().find(|(node, _)| is_needed(node)) {
        let held = held_locks(settings, grace);
        let crash = match locator {
            Locator::Service(_) => {
                "After a crash the primary is unavailable for down-after-milliseconds and an election"
            }
            Locator::Slot(_) => {
                "After a crash the primary is unavailable for cluster-node-timeout and an election, and with fewer \
                 than three shards until something forces a failover"
            }
        };
        let measured = format!("a failover stops new locks for {pause}, and {held}. {crash}");
        let remedy = "a higher ttl protects held locks. A lower max_ttl shortens the stop, but must cover every ttl and at_least";
        findings.push(Finding::note(measured, remedy));
    } else {
        let measured = format!(
            "a failover of one primary costs no held lock and stops no new ones; its node then does not count for {pause}"
        );
        let remedy =
            "run `quorumlock check --restart --wait 5m` before each restart or planned failover";
        findings.push(Finding::note(measured, remedy));
    }
    findings
}

fn share_primary(one: &NodeReport, other: &NodeReport) -> bool {
    one.primary.is_some() && one.primary == other.primary
}

/// Whether every quorum needs the primary of `node`, because the nodes on other servers are too few.
fn is_needed(node: &NodeReport, nodes: &[NodeReport]) -> bool {
    let votes = nodes
        .iter()
        .filter(|other| share_primary(node, other))
        .count();
    votes.max(1) > Quorum::of(nodes.len()).spare()
}

/// The longest outage of the primary that a held lock survives, regardless of when the outage begins.
///
/// In the worst case the outage begins just before an extension. After the outage, the client must reconnect, and wait
/// for the switchover, during which a new primary's replies do not count. Its next attempt to extend may then be
/// another half extension timeout away.
fn tolerated_outage(
    settings: &Settings,
    timing: &Timing,
    every: Duration,
    grace: Duration,
) -> Duration {
    let recovery = RECONNECT + settings.switchover() + timing.extension_timeout() / 2;
    let every = settings.extension_period(every, grace);
    timing
        .max_validity()
        .saturating_sub(grace.saturating_add(every + recovery))
}

fn held_locks(settings: &Settings, grace: Duration) -> String {
    let tolerated = |grace| match settings.lease_times(None, true) {
        Ok((timing, Some(every))) => tolerated_outage(settings, &timing, every, grace),
        _ => Duration::ZERO,
    };
    let outage = tolerated(Duration::ZERO);
    if outage.is_zero() {
        return "can end held locks, since ttl is too short for the switchover".to_owned();
    }
    let survive = "held locks survive if the primary is unavailable for less than about";
    let (whole, early) = (short(outage), short(grace));
    match tolerated(grace) {
        _ if grace.is_zero() => format!("{survive} {whole}"),
        Duration::ZERO => format!(
            "can stop the command of `run`, whose grace of {early} leaves no time for the switchover. Without a grace, \
             a lock survives an outage of {whole}"
        ),
        left => format!(
            "{survive} {} under `run` with its grace of {early}, or {whole} without a grace",
            short(left)
        ),
    }
}

/// Returns the finding for a primary with `min-replicas-to-write`, which refuses grants and extensions while it has too
/// few replicas. After a failover the new primary has no replicas at first. It then has one fewer than the old primary
/// had, until the old primary rejoins as a replica.
fn min_replicas(node: &NodeReport, is_needed: bool) -> Option<Finding> {
    let required = node.min_replicas.filter(|required| *required > 0)?;
    let setting = format!("min-replicas-to-write is {required}");
    if node.replicas? > required {
        let measured =
            format!("{setting}: a new primary is unavailable until enough replicas have joined it");
        let remedy = "allow for that time in ttl";
        return is_needed.then(|| Finding::note(measured, remedy).about(&node.name));
    }
    let (severity, cost) = match is_needed {
        true => (Severity::Warning, "stops new locks and can end held ones"),
        false => (Severity::Note, "keeps this node from counting"),
    };
    let measured = format!(
        "{setting}, and no replica is spare: after a failover, even a planned one, or the loss of a replica, the \
         primary refuses writes until a replica is back, which {cost}"
    );
    let remedy =
        "add a replica, or set min-replicas-to-write to 0 if no other data needs that protection";
    Some(Finding::new(severity, measured, on_replicas_too(remedy, node)).about(&node.name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;

    const SENTINEL: &str = "redis+sentinel://a,b,c/main";
    const CLUSTER: &str = "redis+cluster://a,b,c";

    /// Returns the findings for `config`. Each node has its own primary with one replica, unless `change` alters that.
    fn found(config: Config, grace_ms: u64, change: impl Fn(&mut NodeReport)) -> Vec<Finding> {
        let settings = config.check().expect("valid settings");
        let node = |name: String| {
            let mut node = NodeReport {
                primary: Some(format!("primary of {name}")),
                name,
                replicas: Some(1),
                ..NodeReport::default()
            };
            change(&mut node);
            node
        };
        let nodes: Vec<_> = settings.node_names().into_iter().map(node).collect();
        findings(&settings, &nodes, Duration::from_millis(grace_ms))
    }

    #[track_caller]
    fn severity_of(findings: &[Finding], words: &str) -> Option<Severity> {
        let finding = findings.iter().find(|it| it.measured.contains(words));
        finding.map(|it| it.severity)
    }

    /// With the defaults, the tolerated outage is about 3.8 s: the TTL of 10 s, minus 102 ms of drift, 3333 ms until
    /// the extension, 500 ms to reconnect, 2022 ms of switchover and 250 ms until the retry. A grace period is
    /// subtracted too, but `run` extends after 1000 ms.
    #[test]
    fn reported_tolerable_outage_excludes_recovery_time_and_grace_period() {
        let says = |config, grace_ms, words| {
            let findings = found(config, grace_ms, |_| {});
            assert!(severity_of(&findings, words).is_some(), "{findings:#?}");
        };
        let config = || Config::new([SENTINEL]);
        says(config(), 0, "less than about 3.8 s.");
        says(
            config(),
            2000,
            "about 4.1 s under `run` with its grace of 2.0 s, or 3.8 s without",
        );
        says(config(), 7000, "can stop the command of `run`");
        says(config().ttl(Duration::from_secs(3)), 0, "ttl is too short");
    }

    #[test]
    fn check_warns_if_required_primary_has_no_spare_replica() {
        let severity = |url, required, replicas| {
            let change = |node: &mut NodeReport| {
                (node.min_replicas, node.replicas) = (Some(required), Some(replicas));
            };
            severity_of(
                &found(Config::new([url]), 0, change),
                "min-replicas-to-write",
            )
        };
        assert_eq!(severity(SENTINEL, 1, 1), Some(Severity::Warning));
        assert_eq!(severity("redis://a", 2, 2), Some(Severity::Warning));
        assert_eq!(severity(SENTINEL, 1, 2), Some(Severity::Note));
        assert_eq!(severity(CLUSTER, 1, 1), Some(Severity::Note));
        assert_eq!(severity(CLUSTER, 1, 2), None);
        assert_eq!(severity(SENTINEL, 0, 1), None);
    }

    #[test]
    fn check_reports_cluster_shard_without_a_replica() {
        let findings = found(Config::new([CLUSTER]), 0, |node| node.replicas = Some(0));
        assert!(severity_of(&findings, "cluster-require-full-coverage").is_some());
    }
}
