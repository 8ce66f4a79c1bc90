//! Estimates how long a crashed primary is unavailable, and finds a TTL with which held locks survive that.

use std::iter::successors;
use std::time::Duration;

use super::{is_needed, tolerated_outage};
use crate::admin::check::report::{Finding, NodeReport};
use crate::admin::check::topology::locator;
use crate::admin::text::short;
use crate::config::{Settings, show};
use crate::proto::Locator;
use crate::quorum::Timing;

/// The time from the detection of a crash until a majority of the witnesses names the new primary, if the first
/// election succeeds. Agreeing on the failure, the election and the promotion each take up to about a second.
const ELECTION: Duration = Duration::from_secs(3);

/// How long the primary of `node` is unavailable after a crash, and the setting that this follows from.
fn outage(settings: &Settings, node: &NodeReport) -> Option<(Duration, String)> {
    let (detection, setting) = match locator(settings, node)? {
        Locator::Service(_) => {
            let longest = node
                .witnesses
                .iter()
                .filter_map(|witness| witness.down_after)
                .max()?;
            (
                longest,
                format!("down-after-milliseconds {}", longest.as_millis()),
            )
        }
        Locator::Slot(_) => {
            // The timeout counts from the next ping, which may be half a timeout away.
            let timeout = node.cluster_node_timeout?;
            (
                timeout + timeout / 2,
                format!("cluster-node-timeout {}", timeout.as_millis()),
            )
        }
    };
    Some((detection + ELECTION, setting))
}

/// Compares the TTL with the slowest failover of a primary that all locks need. `grace` gives a holder's grace from the
/// [notice](crate::Lock::notice) of its lock. Returns `None` if there is no such failover, or its length cannot be read.
pub(in crate::admin::check) fn finding(
    settings: &Settings,
    nodes: &[NodeReport],
    grace: impl Fn(Duration) -> Duration,
) -> Option<Finding> {
    let at_risk = nodes
        .iter()
        .filter(|node| node.replicas != Some(0) && is_needed(node, nodes));
    let (outage, setting) = at_risk.filter_map(|node| outage(settings, node)).max()?;
    let survives = |ttl: &Duration| {
        let Ok((timing, Some(every))) = settings.lease_times_within(Some(*ttl), true, None) else {
            return false;
        };
        let notice = timing
            .max_validity()
            .saturating_sub(every + timing.extension_timeout());
        // A holder with a grace extends more often, so either kind of holder may be the first to lose its lock.
        [Duration::ZERO, grace(notice)]
            .into_iter()
            .all(|grace| tolerated_outage(settings, &timing, every, grace) >= outage)
    };
    let takes = format!(
        "with {setting}, an automatic failover after a crash takes about {}",
        short(outage)
    );
    let ttl = show(settings.ttl);
    if survives(&settings.ttl) {
        return Some(Finding::note(
            format!("{takes}, which leases of {ttl} survive"),
            "none",
        ));
    }
    let mut remedy = String::new();
    if let Some(enough) = round_ttls()
        .filter(|ttl| *ttl > settings.ttl)
        .find(survives)
    {
        let is_capped = settings
            .lease_limit(settings.long_leases)
            .is_some_and(|limit| limit < enough);
        remedy = format!("set ttl to {}", show(enough));
        if is_capped {
            remedy += " and long_leases to true, which accepts a second holder if the new primary has missed the lock,";
        }
        remedy += " or ";
    }
    remedy += "lower that timeout, at the price of more failovers for every application";
    Some(Finding::note(
        format!("{takes}, which can end leases of {ttl}"),
        remedy,
    ))
}

/// Ascending multiples of 5 s, about 5 % apart where that is more.
fn round_ttls() -> impl Iterator<Item = Duration> {
    let seconds = successors(Some(5_u64), |ttl| {
        Some((ttl + ttl.div_ceil(20)).next_multiple_of(5))
    });
    seconds
        .map(Duration::from_secs)
        .take_while(|ttl| *ttl <= Timing::LONGEST_TTL)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;

    /// The remedy for a cluster whose three slots lie on so many primaries.
    fn remedy(ttl: u64, timeout: Option<u64>, primaries: usize) -> Option<String> {
        let config = Config::new(["redis+cluster://a,b,c"]).ttl(Duration::from_secs(ttl));
        let settings = config.check().unwrap();
        let node = |(index, name)| NodeReport {
            name,
            primary: Some(format!("primary {}", index % primaries)),
            cluster_node_timeout: timeout.map(Duration::from_secs),
            ..NodeReport::default()
        };
        let nodes = Vec::from_iter(settings.node_names().into_iter().enumerate().map(node));
        finding(&settings, &nodes, |_| Duration::ZERO).map(|finding| finding.remedy)
    }

    #[test]
    fn proposed_ttl_is_the_first_that_survives() {
        for ttl in [10, 40] {
            assert!(
                remedy(ttl, Some(15), 1)
                    .unwrap()
                    .starts_with("set ttl to 45s or")
            );
        }
        assert_eq!(remedy(45, Some(15), 1).unwrap(), "none");
    }

    #[test]
    fn ttl_above_max_ttl_needs_long_leases() {
        assert!(remedy(600, Some(60), 1).unwrap().contains("long_leases"));
    }

    #[test]
    fn harmless_or_unknown_failover_gets_no_proposal() {
        assert_eq!(remedy(10, Some(15), 3), None);
        assert_eq!(remedy(10, None, 1), None);
    }
}
