//! Inspects one node: its server information, our permissions, the round-trip time and its clock.
//! Nothing is stored.

use std::time::{Duration, UNIX_EPOCH};

use super::report::NodeReport;
use crate::api::broadcast::Broadcaster;
use crate::api::client::Client;
use crate::clock::{Clock, Instant};
use crate::proto::{AdminOp, AdminReply, Fault, FaultKind, NodeState, key};
use crate::quorum::clock_rate::{Bounds, Reading};

mod addresses;
mod tls;

/// The results of inspecting one node.
#[derive(Clone, Debug)]
pub(super) struct Measurement {
    pub(super) report: NodeReport,
    pub(super) samples: Vec<Sample>,
    /// The rate of the node's clock against ours.
    pub(super) rate: Option<Bounds>,
    /// The offset that this machine's wall clock would have as a [`Sample::offset`].
    pub(super) own_offset: f64,
    /// Whether the node lives in a test's virtual time, which this machine's wall clock does not follow.
    pub(super) is_virtual: bool,
}

/// One round trip, with a reading of the node's clock that was taken during it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    pub(super) sent: Instant,
    pub(super) trip: Duration,
    pub(super) time: Option<Duration>,
}

/// How many round trips are measured, and for how long at most.
const TRIPS: usize = 100;
const SPAN: Duration = Duration::from_secs(1);

/// The pause between two inspections while a witness has not answered. Each inspection runs commands on the primary.
const WITNESS_PAUSE: Duration = Duration::from_millis(50);

impl Client {
    pub(super) async fn measure(&self, nodes: &Broadcaster, node: usize) -> Measurement {
        let mut measurement = Measurement::new(nodes.names[node].to_string());
        let wall = UNIX_EPOCH.elapsed().unwrap_or_default();
        measurement.own_offset = wall.as_secs_f64() - nodes.now().as_nanos() as f64 / 1e9;
        measurement.is_virtual = !matches!(self.core().source().clock, Clock::Boot);
        if let Err(fault) = self.examine(nodes, node, &mut measurement).await {
            measurement.report.fault = Some(fault);
        } else if let Some(survey) = self.core().survey(node) {
            let finding = addresses::finding(&survey.run().await);
            measurement.report.findings.extend(finding);
        }
        let address = self.core().settings().nodes.get(node);
        if let Some(level) = address.and_then(|it| it.tls_verify()) {
            measurement.report.findings.extend(tls::finding(level));
        }
        measurement
    }

    /// Sends the inspection, which includes a dry run of a lock's writes.
    ///
    /// On a store other than Redis, a dry run that times out after a successful read is sent once more. The first dry
    /// run is then still blocked on the server, so the second one can find out what blocks writes.
    async fn inspect(
        &self,
        nodes: &Broadcaster,
        node: usize,
        inspection: &AdminOp,
    ) -> Result<AdminReply, Fault> {
        if !self.core().settings().is_store() {
            return nodes.send(node, inspection.clone()).await;
        }
        nodes.send(node, AdminOp::Time).await?;
        match nodes.send(node, inspection.clone()).await {
            Err(fault) if fault.kind() == FaultKind::Timeout => {
                nodes.send(node, inspection.clone()).await
            }
            reply => reply,
        }
    }

    async fn examine(
        &self,
        nodes: &Broadcaster,
        node: usize,
        measurement: &mut Measurement,
    ) -> Result<(), Fault> {
        let key = key::lock_key(&self.core().settings().prefix, b"");
        let admin_op = AdminOp::Inspect([&key[..], b":check"].concat());
        let AdminReply::Server(server) = self.inspect(nodes, node, &admin_op).await? else {
            return Err(FaultKind::Protocol.into());
        };
        let report = &mut measurement.report;
        let name = std::mem::take(&mut report.name);
        *report = NodeReport { name, ..*server };
        // The node was connected as soon as a majority of its witnesses (sentinels or cluster members) named the
        // primary. Give the remaining witnesses some time to answer.
        let asked = nodes.now();
        while report.witnesses.iter().any(|it| it.primary.is_none())
            && nodes.now().since(asked) < SPAN
            && nodes.sleep(WITNESS_PAUSE).await.is_ok()
        {
            if let AdminReply::Server(server) = nodes.send(node, admin_op.clone()).await? {
                report.witnesses = server.witnesses;
            }
        }
        let begin = nodes.now();
        while measurement.samples.len() < TRIPS && nodes.now().since(begin) < SPAN {
            let sent = nodes.now();
            let answer = nodes.send(node, AdminOp::Time).await?;
            measurement.samples.push(Sample {
                sent,
                trip: nodes.now().since(sent),
                time: match answer {
                    AdminReply::Time(time) => time,
                    _ => None,
                },
            });
        }
        let readings = measurement
            .samples
            .iter()
            .filter_map(Sample::reading)
            .collect();
        measurement.rate = self.glance_at_clock(nodes, node, readings).await;
        Ok(())
    }
}

impl Measurement {
    pub(super) fn new(name: String) -> Self {
        Measurement {
            report: NodeReport {
                name,
                ..NodeReport::default()
            },
            samples: Vec::new(),
            rate: None,
            own_offset: 0.0,
            is_virtual: false,
        }
    }
}

impl Sample {
    fn reading(&self) -> Option<Reading> {
        Some(Reading {
            sent: self.sent,
            received: self.sent.after(self.trip),
            time: self.time?,
        })
    }

    /// How many seconds the node's clock is ahead of ours, and the uncertainty of that offset.
    pub(super) fn offset(&self) -> Option<(f64, f64)> {
        let middle = self.sent.after(self.trip / 2);
        let ahead = self.time?.as_nanos() as i128 - i128::from(middle.as_nanos());
        Some((ahead as f64 / 1e9, self.trip.as_secs_f64() / 2.0))
    }
}

impl NodeReport {
    /// Records the node's state in this client, and derives whether its grants count towards a quorum.
    pub(super) fn record_state(&mut self, state: NodeState) {
        self.votes = state == NodeState::Ready && self.grants() && self.follows.is_none();
        self.votes_in = match state {
            NodeState::Restarting { left } => Some(left),
            _ => None,
        };
        if let Some(why) = state.why() {
            self.fault = Some(why.clone());
        }
        self.state = state;
    }
}
