//! The report of the nodes that this client does not count, which stops a rolling restart.
//!
//! All clients miss an overloaded node at once, and it comes and goes every second. Their reports must not keep it
//! overloaded. So they go to the other nodes, and only the first is prompt: any report stops a restart.

use std::time::Duration;

use super::Writer;
use crate::clock::Instant;
use crate::engine::parts::Parts;
use crate::proto::reports::Topic;
use crate::quorum::NodeSet;

/// A client counts as active for this long after its last call, which covers one that locks once a minute.
const ACTIVE_FOR: Duration = Duration::from_secs(120);

/// A node is reported if it is missing for about this long. So a reconnect writes nothing.
const DELAY: Duration = Duration::from_secs(1);

/// A node that is too slow, or that drops its connections, counts most of the time and still fails calls. It is
/// reported once it has dropped out `FLAPS` times, each within `FLAP_GAP` of the last or with no timely reply between.
const FLAPS: u32 = 3;
const FLAP_GAP: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct MissingNodes {
    active_until: Option<Instant>,
    /// The nodes that counted in the last step.
    counted: NodeSet,
    dropouts: Vec<Dropouts>,
    /// The nodes whose latest reply was too late.
    late: NodeSet,
    /// Whether the last report has named any node.
    has_reported: bool,
    due: Option<Instant>,
}

/// The recent times that one node has ceased to count.
struct Dropouts {
    node: usize,
    count: u32,
    last: Instant,
    state: String,
}

impl MissingNodes {
    pub(super) fn on_lock_used(&mut self, now: Instant) {
        self.active_until = Some(now.after(ACTIVE_FOR));
    }

    /// A node that answers steadily is never silent, even if each reply is too late for its round. The replies that one
    /// stall has delayed count once.
    pub(super) fn on_late_reply(&mut self, node: usize, sent: Instant, now: Instant) {
        self.late.insert(node);
        if self
            .dropouts
            .iter()
            .all(|dropouts| dropouts.node != node || dropouts.last < sent)
        {
            self.count_dropout(node, "slower than node_timeout".to_owned(), now);
        }
    }

    pub(super) fn on_timely_reply(&mut self, node: usize) {
        self.late.remove(node);
    }

    fn count_dropout(&mut self, node: usize, state: String, now: Instant) {
        let earlier = self
            .dropouts
            .extract_if(.., |dropouts| dropouts.node == node)
            .next();
        let count = earlier.map_or(1, |earlier| earlier.count.saturating_add(1));
        self.dropouts.push(Dropouts {
            node,
            count,
            last: now,
            state,
        });
    }

    pub(super) fn due(&self) -> Option<Instant> {
        self.due
    }

    pub(super) fn poll(&mut self, writer: &mut Writer, parts: &mut Parts, now: Instant) {
        // With fewer than three nodes, none may be restarted anyway.
        if parts.quorum.spare() == 0 {
            return;
        }
        if parts.leases > 0 || parts.waiters.len() > 0 {
            self.on_lock_used(now);
        }
        let mut missing = self.observe(parts, now);
        if self.active_until <= Some(now) {
            missing = NodeSet::EMPTY;
        }
        if !self.has_reported {
            if missing.is_empty() {
                self.due = None;
            } else if self.is_rejected(missing, parts, now) {
                self.due = Some(now);
            } else if self.due.is_none() {
                self.due = Some(now.after(writer.jittered(DELAY)));
            }
        }
        if self.due.is_some_and(|due| due <= now) {
            let (details, usable) = (self.describe(missing, parts, now), parts.nodes.usable(now));
            let others = usable.minus(missing);
            let nodes = if others.is_empty() { usable } else { others };
            let repeat_at = writer.write_to(nodes, Topic::MissingNodes, &details, parts, now);
            self.has_reported = !missing.is_empty();
            self.due = self.has_reported.then_some(repeat_at);
        }
    }

    /// Whether a node rejects this client, as for a wrong password, while the others serve it. That does not
    /// pass by itself, and a short-lived process would end before the usual delay.
    fn is_rejected(&self, missing: NodeSet, parts: &Parts, now: Instant) -> bool {
        let rejects = |node| {
            parts
                .nodes
                .skip_reason(node, now)
                .is_some_and(|why| why.is_permanent())
        };
        parts.quorum.reached_by(self.counted) && missing.iter().any(rejects)
    }

    /// Returns the nodes that rounds cannot count on.
    fn observe(&mut self, parts: &mut Parts, now: Instant) -> NodeSet {
        let counted = parts.nodes.healthy(now);
        self.dropouts.retain(|dropouts| {
            now.since(dropouts.last) < FLAP_GAP || self.late.contains(dropouts.node)
        });
        for node in std::mem::replace(&mut self.counted, counted)
            .minus(counted)
            .iter()
        {
            self.count_dropout(node, parts.nodes.statuses(now)[node].state.to_string(), now);
        }
        let flapping = self
            .dropouts
            .iter()
            .filter(|dropouts| dropouts.count >= FLAPS);
        parts
            .quorum
            .all()
            .minus(counted)
            .or(flapping.map(|dropouts| dropouts.node).collect())
    }

    fn describe(&self, missing: NodeSet, parts: &Parts, now: Instant) -> Vec<String> {
        let statuses = parts.nodes.statuses(now);
        let describe = |node: usize| {
            let state = match self.dropouts.iter().find(|dropouts| dropouts.node == node) {
                Some(dropouts) if self.counted.contains(node) => {
                    format!("repeatedly {}", dropouts.state)
                }
                _ => statuses[node].state.to_string(),
            };
            [statuses[node].name.to_string(), state]
        };
        missing.iter().flat_map(describe).collect()
    }
}
