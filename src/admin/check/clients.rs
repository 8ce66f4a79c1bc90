//! The findings of `check` about other clients of the same nodes: their settings, their leases, and the nodes that they lack.

use std::time::Duration;

use humantime::format_duration;

use super::report::{Finding, Report};
use crate::admin::scan::SAMPLE;
use crate::api::client::Client;
use crate::error::Printable;
use crate::proto::shared_settings::{NodeView, SharedSettings};
use crate::proto::{AdminOp, AdminReply};

const REMEDY: &str = "give all clients one value, or unrelated applications a prefix each";

impl Client {
    /// The findings about other clients. `report` has the nodes' measurements.
    pub(super) async fn other_clients(&self, report: &Report) -> Vec<Finding> {
        let nodes = &self.broadcaster();
        let Some(mut ours) = self.core().settings().shared(&nodes.names) else {
            return Vec::new();
        };
        for (member, node) in ours.nodes.iter_mut().zip(&report.nodes) {
            member.set_run_id(node.run_id.as_deref());
        }
        let views = nodes.on_each(|node| self.view_of(node, report)).await;
        let mut findings = self.missing_nodes(report).await.findings(report);
        for found in ours.disagreements(&views) {
            // The time is rounded up, so that the next check is not too early.
            let measured = format!(
                "a client used {} = {} ({} here) {} s ago; unless used again, its settings ({}) expire in {} s",
                found.setting,
                found.theirs,
                found.ours,
                found.last_seen.as_secs(),
                found.fingerprint,
                found.expires_in.as_millis().div_ceil(1000)
            );
            let remedy = format!("if this lasts, {REMEDY}: {}", found.effect);
            findings.push(if found.is_dangerous {
                Finding::warning(measured, remedy)
            } else {
                Finding::note(measured, remedy)
            });
        }
        if report.votes >= report.quorum {
            findings.extend(self.longest_lease(&ours).await);
        }
        findings
    }

    pub(super) async fn view_of(&self, node: usize, report: &Report) -> NodeView {
        let measured = &report.nodes[node];
        if measured.fault.is_some() {
            return NodeView::default();
        }
        let Ok(AdminReply::Settings(entries)) =
            self.broadcaster().send(node, AdminOp::Settings(None)).await
        else {
            return NodeView::default();
        };
        // The uptime is a difference of whole seconds, so it can be almost one too high.
        let uptime = measured.uptime.unwrap_or_default();
        NodeView {
            entries: Some(entries),
            data_age: uptime.saturating_sub(Duration::from_secs(1)),
            has_vote: measured.votes,
        }
    }

    /// Notes a lease that outlasts the wait of a restarted node. Its key does not tell whether `long_leases` allowed it,
    /// so it is no warning. A client with another `max_ttl` gets one from its record of settings.
    async fn longest_lease(&self, ours: &SharedSettings) -> Option<Finding> {
        // Plain keys cannot be told from the application's own keys, which may have any expiry.
        if ours.plain_keys || !ours.has_restart_guard() {
            return None;
        }
        let locks = self.list_within(b"", SAMPLE).await.locks;
        let longest = locks.iter().max_by_key(|lock| lock.state.left())?;
        let left = longest.state.left();
        let left = left.filter(|left| *left > ours.restart_delay)?;
        let name = Printable(&longest.resource);
        let [left, max_ttl] = [left, ours.max_ttl].map(format_duration);
        let measured = format!(
            "lock {name} has a lease of {left}, but max_ttl is {max_ttl} here: it can get a second holder after nodes restart"
        );
        let remedy = "none if its holder sets long_leases; otherwise give all clients the same max_ttl and restart_guard";
        Some(Finding::note(measured, remedy))
    }
}
