//! Turns the measurements of a check into findings for the operator. This module does no I/O.

use std::time::Duration;

use super::measure::Measurement;
use super::remedies::{self, on_replicas_too};
use super::report::{ClockReading, Finding, NodeReport, Report, Severity};
use super::{drift, failover, restarts, topology, versions};
use crate::admin::text::short;
use crate::config::{Settings, show};
use crate::proto::{Cause, Fault, FaultKind, NoVote};
use crate::quorum::Quorum;

mod clocks;

/// The inputs of the checks below, and their findings so far.
struct Case<'a> {
    settings: &'a Settings,
    quorum: Quorum,
    nodes: &'a [NodeReport],
    findings: Vec<Finding>,
}

/// Builds the report from the measurements. `grace` is how long before a lock's expiry its holder stops working.
pub(super) fn judge(
    settings: &Settings,
    measurements: Vec<Measurement>,
    grace: Duration,
) -> Report {
    let quorum = Quorum::of(measurements.len());
    let of_drift = drift::findings(settings, &measurements);
    let of_host = clocks::of_host(settings, &measurements);
    let (mut nodes, clock_spread) = measured(settings, measurements);
    for node in &mut nodes {
        node.votes &= !clocks::is_behind(settings, node);
    }
    let mut of_stores = Vec::new();
    for node in &mut nodes {
        of_stores.extend(node.findings.drain(..).map(|found| found.about(&node.name)));
    }
    let mut case = Case {
        settings,
        quorum,
        nodes: &nodes,
        findings: Vec::new(),
    };
    case.votes();
    case.size();
    for node in &nodes {
        case.fault(node);
        case.server(node);
        case.memory(node);
    }
    case.without_run_id();
    let found = case.findings.len();
    case.clocks_apart();
    case.node_timeout();
    let all_keep_up = case.findings.len() == found;
    let mut findings = [case.findings, of_stores, of_drift].concat();
    findings.extend(of_host);
    findings.extend(topology::findings(settings, &nodes));
    findings.extend(failover::findings(settings, &nodes, grace));
    findings.extend(restarts::probe_rate(settings));
    findings.extend(restarts::findings(settings, &nodes));
    let votes = nodes.iter().filter(|node| node.votes).count();
    let mut report = Report {
        format: 1,
        good: true,
        quorum: quorum.needed(),
        votes,
        may_fail: votes.saturating_sub(quorum.needed()),
        may_restart: None,
        all_serve: all_keep_up && votes == nodes.len() && topology::unrecovered(&nodes).is_none(),
        clock_spread,
        nodes,
        findings: Vec::new(),
        store: settings.store().map(|it| it.kind()),
    };
    report.add(findings);
    report
}

/// Returns each node's report with its round trips and clock offset, and a lower bound on the spread of the clocks.
fn measured(
    settings: &Settings,
    measurements: Vec<Measurement>,
) -> (Vec<NodeReport>, Option<Duration>) {
    let offsets: Vec<_> = measurements.iter().map(clocks::best_offset).collect();
    let sorted = clocks::sorted_offsets(&measurements);
    let median = clocks::reference(settings, &measurements, &sorted);
    let latest = sorted.iter().map(|(offset, doubt)| offset - doubt);
    let earliest = sorted.iter().map(|(offset, doubt)| offset + doubt);
    let apart = latest.fold(f64::MIN, f64::max) - earliest.fold(f64::MAX, f64::min);
    let node = |(measurement, offset): (Measurement, Option<(f64, f64)>)| {
        let mut trips: Vec<_> = measurement
            .samples
            .iter()
            .map(|sample| sample.trip)
            .collect();
        trips.sort_unstable();
        // The percentile by the nearest-rank method.
        let rank = |percent: usize| trips.get((trips.len() * percent).div_ceil(100).max(1) - 1);
        // A server that turns out to be a replica during the handshake is not inspected, so its primary's address is
        // available only in the fault.
        let fault = measurement.report.fault.as_ref();
        let follows = match fault.and_then(Fault::known_cause) {
            Some(Cause::ReplicaOf(primary)) => Some(primary.clone()),
            _ => measurement.report.follows,
        };
        NodeReport {
            follows,
            round_trips: trips.len(),
            p50: rank(50).copied(),
            p99: rank(99).copied(),
            // Round the offset to the nearest 0.1 ms, and round the uncertainty up. Adding 0.0 turns -0.0 into 0.0.
            clock: offset.map(|(offset, doubt)| ClockReading {
                offset_ms: ((offset - median) * 1e4).round() / 10.0 + 0.0,
                offset_doubt_ms: (doubt * 1e4).ceil() / 10.0,
            }),
            ..measurement.report
        }
    };
    let nodes = measurements.into_iter().zip(offsets).map(node).collect();
    (nodes, (sorted.len() > 1).then(|| seconds(apart)))
}

fn seconds(seconds: f64) -> Duration {
    Duration::try_from_secs_f64(seconds.max(0.0)).unwrap_or(Duration::MAX)
}

impl Case<'_> {
    /// Adds a finding about one node.
    fn find(
        &mut self,
        severity: Severity,
        node: &NodeReport,
        measured: impl Into<String>,
        remedy: impl Into<String>,
    ) {
        let mut finding = Finding::new(severity, measured, remedy).about(&node.name);
        // The node's name is that of a witness, and the remedy is for the primary. A fault names that itself.
        if let (Some(primary), None) = (&node.primary, &node.fault) {
            finding.remedy += &format!(" (the primary is {primary})");
        }
        self.findings.push(finding);
    }

    /// A problem is critical if fewer than a quorum of the nodes are `good`, and otherwise a warning.
    fn severity(&self, good: impl Fn(&&NodeReport) -> bool) -> Severity {
        match self.nodes.iter().filter(good).count() < self.quorum.needed() {
            true => Severity::Critical,
            false => Severity::Warning,
        }
    }

    fn votes(&mut self) {
        let (all, needed) = (self.quorum.nodes(), self.quorum.needed());
        let votes = self.nodes.iter().filter(|node| node.votes).count();
        let count = if votes == 1 { "counts" } else { "count" };
        if let Some(store) = self.settings.store().filter(|_| votes < needed) {
            let measured = format!(
                "no lock can be had: {} does not serve this client",
                store.kind()
            );
            let remedy = "fix what is named below";
            self.findings
                .push(Finding::new(Severity::Critical, measured, remedy));
        } else if votes < needed {
            let measured =
                format!("no lock can be had: {votes} of {all} nodes {count}, {needed} needed");
            let wait = |node: &NodeReport| {
                let needs_start = node.no_vote.as_ref().is_some_and(|vote| !vote.has_begun);
                Some((needs_start, node.votes_in?))
            };
            // Waits that have not begun come last, since time alone does not end them.
            let mut waits: Vec<_> = self.nodes.iter().filter_map(wait).collect();
            waits.sort_unstable();
            let remedy = match waits.get(needed - votes - 1) {
                Some(&(false, wait)) => {
                    format!("wait for {}, or fix the nodes named below", short(wait))
                }
                Some(&(true, wait)) => format!(
                    "a wait of {} has not begun: start it by asking for any lock (quorumlock run -n NAME true), \
                     or fix the nodes named below",
                    short(wait)
                ),
                None => "fix the nodes named below".to_owned(),
            };
            self.findings
                .push(Finding::new(Severity::Critical, measured, remedy));
        } else if votes == needed && votes < all {
            let measured = format!("{votes} of {all} nodes {count}, and all of them are needed");
            let remedy = "fix the nodes named below before another one fails";
            self.findings.push(Finding::warning(measured, remedy));
        }
    }

    fn size(&mut self) {
        let nodes = self.quorum.nodes();
        let has_witnesses = |node| topology::locator(self.settings, node).is_some();
        if self.settings.is_store() || nodes == 1 && self.nodes.iter().any(has_witnesses) {
            return;
        }
        if nodes == 1 {
            let note = restarts::only_node(self.settings, self.nodes.first());
            self.findings.push(note);
        } else if nodes.is_multiple_of(2) {
            let measured = format!(
                "{nodes} nodes tolerate no more failures than {} would",
                nodes - 1
            );
            self.findings
                .push(Finding::note(measured, "remove one, or add one"));
        }
    }

    /// Reports why a node's grants do not count: a restart delay, missing permissions, a fault, or its role as a
    /// replica.
    fn fault(&mut self, node: &NodeReport) {
        if let (Some(left), Some(vote)) = (node.votes_in, &node.no_vote) {
            let measured = if vote.has_begun {
                // The node's row has the time left. Without it, nodes that restarted together share one note.
                format!("does not count yet: {}", vote.why)
            } else {
                format!(
                    "does not count until {} after the next acquire: {}",
                    short(left),
                    vote.why
                )
            };
            let remedy = match vote.has_begun {
                true if vote.cause == NoVote::NewMajority
                    || restarts::is_delay_short(self.settings) =>
                {
                    "wait, and start any missing nodes"
                }
                true => {
                    "wait, and start any missing nodes. Afterwards, a lower max_ttl shortens such waits, but must cover \
                     every ttl and at_least"
                }
                false if restarts::can_be_checked(self.settings) => {
                    "start any missing nodes, and ask for any lock to begin the wait, or run quorumlock check --restart"
                }
                false => "start any missing nodes, and ask for any lock to begin the wait",
            };
            self.find(Severity::Note, node, measured, remedy);
        }
        if !node.missing_permissions.is_empty() {
            let rules = node.missing_permissions.join(" ");
            let measured = format!("the user lacks permissions that a lock needs: {rules}");
            let remedy = on_replicas_too(&format!("ACL SETUSER its-user {rules}"), node);
            self.find(Severity::Critical, node, measured, remedy);
        } else if let Some(fault) = &node.fault {
            let severity = match fault.kind().is_permanent() {
                true => Severity::Critical,
                false => Severity::Warning,
            };
            let mut remedy = match topology::locator(self.settings, node) {
                Some(locator) => topology::remedy(fault, locator),
                None => self.remedy(fault),
            };
            if remedies::changes_server(fault) {
                remedy = on_replicas_too(&remedy, node);
            }
            self.find(severity, node, fault.to_string(), remedy);
        }
        if let (Some(master), None) = (&node.follows, &node.fault) {
            let measured = format!("a replica of {master}: its keys are overwritten by its master");
            let remedy = self.independence();
            self.find(Severity::Critical, node, measured, remedy);
        }
    }

    fn independence(&self) -> String {
        format!(
            "list its master instead, or another independent server. If nothing needs this replica, REPLICAOF NO ONE and \
             CONFIG REWRITE make it independent; it then does not count for restart_delay ({})",
            show(self.settings.restart_delay)
        )
    }

    fn remedy(&self, fault: &Fault) -> String {
        match (self.settings.store(), fault.kind()) {
            (Some(store), _) => remedies::for_store(store.kind(), fault),
            (None, FaultKind::ReadOnly) => self.independence(),
            (None, _) => remedies::for_redis(fault).to_owned(),
        }
    }

    /// Checks the server's product and version.
    fn server(&mut self, node: &NodeReport) {
        let version = node.version.as_deref().unwrap_or_default();
        let product = node.product.as_deref();
        let too_old = versions::too_old(product, version);
        self.findings
            .extend(too_old.map(|found| found.about(&node.name)));
        match product {
            Some("Garnet") => {
                let measured = "Garnet runs scripts atomically only in transaction mode: otherwise a \
                                release can delete the next owner's lock";
                let remedy = "see that it was started with --lua-transaction-mode";
                self.find(Severity::Warning, node, measured, remedy);
            }
            Some("PostgreSQL") if node.fsync.as_deref() == Some("off") => {
                let measured = "fsync is off: after a crash of its machine a lock that is held can be \
                                granted again";
                let remedy =
                    "set fsync to on, which makes all applications' commits wait for the disk";
                self.find(Severity::Critical, node, measured, remedy);
            }
            _ => {}
        }
        if node.cluster == Some(true) && node.primary.is_none() {
            let measured = "part of a Redis Cluster: it serves only the locks whose slot it owns";
            let remedy = "stop all clients, and then write redis+cluster://, which uses other keys";
            self.find(Severity::Warning, node, measured, remedy);
        }
    }

    /// Reports an eviction policy other than `noeviction`, which can evict the keys of held locks.
    fn memory(&mut self, node: &NodeReport) {
        let Some(policy) = node.eviction_policy.as_deref() else {
            return;
        };
        if policy != "noeviction" {
            let (severity, effect) = match node.max_memory {
                Some(0) => (Severity::Note, "of no effect without maxmemory"),
                _ => (
                    Severity::Critical,
                    "drops locks that are held when memory is short",
                ),
            };
            let measured = format!("maxmemory-policy {policy}: {effect}");
            let remedy = "if this server is a cache, give the locks a server of their own. Otherwise set \
                          maxmemory-policy to noeviction, with which a full server refuses all clients' writes";
            self.find(severity, node, measured, on_replicas_too(remedy, node));
        }
    }

    /// Reports the Redis nodes that gave no `run_id`, by which clients tell one server process from another. There is one
    /// note for the nodes that forbid `INFO`, and one for those whose `INFO` lacks that line, such as Dragonfly.
    fn without_run_id(&mut self) {
        if self.settings.is_store() {
            return;
        }
        let lacks_id = |node: &&NodeReport| node.round_trips > 0 && node.run_id.is_none();
        let (answered, refused): (Vec<_>, Vec<_>) = self
            .nodes
            .iter()
            .filter(lacks_id)
            .partition(|node| node.product.is_some());
        let note = |cause: &str, nodes: &[&NodeReport], remedy: String| {
            let names: Vec<_> = nodes.iter().map(|node| &*node.name).collect();
            let measured = format!(
                "{cause} on {}: a restart without the last writes, data copied from another \
                 server, and one server under two addresses are not noticed",
                names.join(", ")
            );
            Finding::note(measured, remedy)
        };
        if let Some(first) = refused.first() {
            let remedy = on_replicas_too("ACL SETUSER its-user +info", first);
            self.findings
                .push(note("INFO is not allowed", &refused, remedy));
        }
        if !answered.is_empty() {
            let remedy =
                "use Redis or Valkey servers, without a proxy that changes INFO".to_owned();
            self.findings
                .push(note("INFO has no run_id", &answered, remedy));
        }
    }

    /// Reports each node that is too slow for `node_timeout`. The timeout must cover two round trips, which an
    /// acquisition needs if the lock is contended or the nodes must raise their stored fencing token.
    fn node_timeout(&mut self) {
        let timing = self.settings.timing(None);
        let timeout = timing.map_or(Duration::MAX, |timing| timing.node_timeout());
        // Stores other than Redis need room for three round trips: they serve one batch of requests at a time, and some
        // need several round trips for a grant.
        let (count, word) = match self.settings.is_store() {
            true => (3, "three"),
            false => (2, "two"),
        };
        let trips = |node: &NodeReport| node.p99.map(|trip| trip.saturating_mul(count));
        let in_time = |node: &&NodeReport| trips(node).is_some_and(|trips| trips <= timeout);
        let severity = self.severity(in_time);
        for node in self.nodes {
            let Some(trips) = trips(node).filter(|trips| *trips > timeout) else {
                continue;
            };
            let measured = format!(
                "{word} round trips take up to {}, and answers after node_timeout ({}) are lost",
                short(trips),
                show(timeout)
            );
            // Suggest about twice the measured time, as headroom.
            let wanted = Duration::from_millis(trips.as_millis() as u64 / 10 * 20 + 20);
            // A timeout that leaves no time for an extension would be refused.
            let ttl = if wanted * 2 > self.settings.ttl {
                format!(" and ttl to {}", show(wanted * 2))
            } else {
                String::new()
            };
            let remedy = format!(
                "raise node_timeout to {}{ttl}, or use a nearer node",
                show(wanted)
            );
            self.find(severity, node, measured, remedy);
        }
    }
}

#[cfg(test)]
mod tests;
