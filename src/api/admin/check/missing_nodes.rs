//! The findings about active clients that do not count some node, from their reports.

use std::collections::BTreeMap;
use std::time::Duration;

use super::report::{Finding, Report};
use crate::api::client::Client;
use crate::config::show;
use crate::proto::reports::{ClientReport, MAX_LINES, Topic};

/// The allowance for a report that is repeated late.
const LATE: Duration = Duration::from_secs(1);

/// The reports on each node that has returned them.
pub(super) struct MissingNodes(Vec<Vec<ClientReport>>);

impl Client {
    pub(super) async fn missing_nodes(&self, report: &Report) -> MissingNodes {
        let is_asked =
            |node: &usize| self.quorum().spare() > 0 && report.nodes[*node].fault.is_none();
        let nodes = self.quorum().all().iter().filter(is_asked).collect();
        MissingNodes(self.read_reports(Topic::MissingNodes, nodes).await)
    }
}

impl MissingNodes {
    /// One finding for each node that a client lacks. A node without a vote in `report` has its finding already.
    pub(super) fn findings(&self, report: &Report) -> Vec<Finding> {
        let reports = ClientReport::current(self.0.clone());
        let mut by_node = BTreeMap::<&str, Vec<_>>::new();
        for client in &reports {
            for [node, state] in client.details.as_chunks().0 {
                by_node
                    .entry(node)
                    .or_default()
                    .push((&client.identity, state));
            }
        }
        by_node.retain(|name, _| {
            report
                .nodes
                .iter()
                .all(|node| node.votes || node.name != *name)
        });
        let remedy = format!(
            "wait if the client is reconnecting or awaits the node's vote; otherwise correct its password, \
             address or network, or stop it. A stopped client is forgotten within {}",
            show(Topic::MissingNodes.lifetime())
        );
        let findings = by_node.into_iter().filter_map(|(node, clients)| {
            let (identity, state) = clients.iter().min()?;
            let subject = match clients.len() - 1 {
                0 => format!("client {identity} does"),
                others => format!("client {identity} and at least {others} more do"),
            };
            Some(Finding::warning(
                format!("{subject} not count {node}, which is {state}"),
                &remedy,
            ))
        });
        findings.collect()
    }

    /// Whether the reports were read from enough nodes to include every client that has a quorum.
    pub(super) fn is_complete(&self, report: &Report) -> bool {
        self.0.len() >= report.quorum
    }

    /// For how long the reports may still hide a client. A node keeps only its latest lines, so the withdrawals of
    /// clients that have recovered can displace the line of one that has not, until that client repeats it.
    pub(super) fn crowded_for(&self) -> Option<Duration> {
        let full = self.0.iter().filter(|lines| lines.len() == MAX_LINES);
        let displaced = full
            .filter_map(|lines| lines.iter().map(|line| line.age).max())
            .min()?;
        (Topic::MissingNodes.interval() + LATE).checked_sub(displaced)
    }
}
