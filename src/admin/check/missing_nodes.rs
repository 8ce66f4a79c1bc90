//! The findings about active clients that do not count some node, from their reports.

use std::collections::BTreeMap;
use std::time::Duration;

use super::report::{Finding, Report};
use crate::api::client::Client;
use crate::config::show;
use crate::proto::reports::{Absence, ClientReport, Identity, Topic};

/// The allowance for a report that is repeated late.
const LATE: Duration = Duration::from_secs(1);

/// The reports on each node that has returned them.
pub(super) struct MissingNodes(Vec<Vec<ClientReport>>);

impl Client {
    pub(super) async fn missing_nodes(&self, report: &Report) -> MissingNodes {
        let broadcaster = &self.broadcaster();
        let is_asked =
            |node: &usize| broadcaster.quorum().spare() > 0 && report.nodes[*node].fault.is_none();
        let nodes = broadcaster.quorum().all().iter().filter(is_asked).collect();
        MissingNodes(self.read_reports(Topic::MissingNodes, nodes).await)
    }
}

impl MissingNodes {
    /// One finding for each cause and the clients that it affects.
    pub(super) fn findings(&self, report: &Report) -> Vec<Finding> {
        let reports = ClientReport::current(self.0.clone());
        let mut by_node = BTreeMap::<_, Vec<_>>::new();
        for client in &reports {
            for (node, absence) in absences(client, report) {
                let clients = by_node
                    .entry((absence.brief().to_owned(), node))
                    .or_default();
                clients.push((&client.identity, absence));
            }
        }
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for ((cause, node), mut clients) in by_node {
            clients.sort();
            let (clients, absences): (Vec<_>, Vec<_>) = clients.into_iter().unzip();
            let of_first = absences.into_iter().next().map(|absence| (node, absence));
            groups.entry((cause, clients)).or_default().extend(of_first);
        }
        groups
            .iter()
            .filter_map(|((_, clients), nodes)| finding(clients, nodes))
            .collect()
    }

    /// Whether the reports were read from enough nodes to include every client that has a quorum.
    pub(super) fn is_complete(&self, report: &Report) -> bool {
        self.0.len() >= report.quorum
    }

    /// For how long the reports may still hide a client. A node keeps only its latest lines, so the withdrawals of
    /// clients that have recovered can displace the line of one that has not, until that client repeats it.
    /// Likewise, a client whose report is out of date tells of a new fault only with its next report.
    pub(super) fn crowded_for(&self) -> Option<Duration> {
        let displaced = self
            .0
            .iter()
            .filter_map(|lines| ClientReport::displaced_age(lines));
        let reports = ClientReport::current(self.0.clone());
        let age = displaced
            .chain(reports.iter().map(|report| report.age))
            .min()?;
        (Topic::MissingNodes.interval() + LATE).checked_sub(age)
    }
}

/// The nodes that a client may still lack. A node without a vote in `report` has its finding already.
fn absences<'a>(
    client: &'a ClientReport,
    report: &Report,
) -> impl Iterator<Item = (&'a str, Absence)> {
    let nodes = client.details.as_chunks().0.iter();
    nodes.filter_map(move |[name, text]| {
        let absence = Absence::decode(text, client.age)?;
        if let Some(node) = report.nodes.iter().find(|node| node.name == *name) {
            // No client could reach the server before it started. Its uptime can be almost a second too high.
            let predates_server = node.uptime.is_some_and(|uptime| uptime < client.age + LATE);
            if !node.votes || predates_server && matches!(absence, Absence::Unavailable(_)) {
                return None;
            }
        }
        Some((name.as_str(), absence))
    })
}

fn finding(clients: &[&Identity], nodes: &[(&str, Absence)]) -> Option<Finding> {
    let (client, others) = clients.split_first()?;
    let subject = match others.len() {
        0 => format!("client {client} does"),
        others => format!("client {client} and at least {others} more do"),
    };
    let names: Vec<_> = nodes.iter().map(|(name, _)| *name).collect();
    let which = if names.len() == 1 {
        "which"
    } else {
        "each of which"
    };
    // This picks the longest countdown.
    let absence = nodes.iter().map(|(_, absence)| absence).max()?;
    let measured = format!(
        "{subject} not count {}, {which} is {}",
        names.join(", "),
        absence.describe()
    );
    Some(Finding {
        headline: Some(format!("{}: {}", names.first()?, absence.brief())),
        ..Finding::warning(measured, remedy(absence))
    })
}

fn remedy(absence: &Absence) -> String {
    let action = match absence {
        Absence::AwaitsVote { .. } => return "wait until the node counts again".to_owned(),
        Absence::FastClock => {
            "run `quorumlock check --drift` on the client's host, and correct the clock or raise drift.factor. \
             The node counts again one restart_delay after the last jump"
        }
        Absence::Excluded(_) => {
            "correct the client's credentials or address for the node, or stop the client"
        }
        Absence::Unsteady(_) => {
            "repair the client's network to the node, or raise its node_timeout"
        }
        Absence::Unavailable(_) => {
            "wait if the node has just returned; otherwise correct the client's address, TLS settings or network, \
             or stop it"
        }
    };
    let lifetime = show(Topic::MissingNodes.lifetime());
    format!("{action}. A stopped client is forgotten within {lifetime}")
}
