//! Finds the nodes that keep dropping out.

use std::time::Duration;

use crate::clock::Instant;
use crate::engine::nodes::Nodes;
use crate::proto::reports::Absence;
use crate::quorum::NodeSet;

/// A node that is too slow, or that drops its connections, counts most of the time and still fails calls. It is
/// reported once it has dropped out `FLAPS` times, each within `FLAP_GAP` of the last or with no timely reply between.
const FLAPS: u32 = 3;
const FLAP_GAP: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Dropouts {
    /// The nodes that counted in the last step.
    pub(super) counted: NodeSet,
    series: Vec<Series>,
    /// The nodes whose latest reply was too late.
    late: NodeSet,
}

/// The recent times that one node has ceased to count.
struct Series {
    node: usize,
    count: u32,
    last: Instant,
    state: String,
}

impl Dropouts {
    /// A node that answers steadily is never silent, even if each reply is too late for its round. The replies that one
    /// stall has delayed count once.
    pub(super) fn on_late_reply(&mut self, node: usize, sent: Instant, now: Instant) {
        self.late.insert(node);
        if self
            .series
            .iter()
            .all(|series| series.node != node || series.last < sent)
        {
            self.count_dropout(node, "slower than node_timeout".to_owned(), now);
        }
    }

    pub(super) fn on_timely_reply(&mut self, node: usize) {
        self.late.remove(node);
    }

    fn count_dropout(&mut self, node: usize, state: String, now: Instant) {
        let earlier = self
            .series
            .extract_if(.., |series| series.node == node)
            .next();
        let count = earlier.map_or(1, |earlier| earlier.count.saturating_add(1));
        self.series.push(Series {
            node,
            count,
            last: now,
            state,
        });
    }

    /// Notes which nodes count now, and returns the unsteady ones.
    pub(super) fn observe(&mut self, nodes: &mut Nodes, now: Instant) -> NodeSet {
        let counted = nodes.healthy(now);
        self.series
            .retain(|series| now.since(series.last) < FLAP_GAP || self.late.contains(series.node));
        let before = std::mem::replace(&mut self.counted, counted);
        for node in before.minus(counted).iter() {
            self.count_dropout(
                node,
                Absence::of(&nodes.statuses(now)[node]).to_string(),
                now,
            );
        }
        let unsteady = self.series.iter().filter(|series| series.count >= FLAPS);
        unsteady.map(|series| series.node).collect()
    }

    /// What is wrong with an unsteady node that counts at the moment.
    pub(super) fn absence(&self, node: usize) -> Option<Absence> {
        let series = self.series.iter().find(|series| series.node == node)?;
        self.counted
            .contains(node)
            .then(|| Absence::Unsteady(series.state.clone()))
    }
}
