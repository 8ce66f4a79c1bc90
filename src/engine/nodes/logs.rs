//! Logs outages, recoveries and waits for votes, without repeating itself.

use std::time::Duration;

use super::{ConnectionState, Nodes, WARN_EVERY};
use crate::clock::Instant;
use crate::engine::log_event::LogEvent;
use crate::engine::outbox::Outbox;
use crate::proto::{Fault, PendingVote};
use crate::quorum::Standing;

/// If a node goes down again within this time of reconnecting, it is the same outage.
const FLAP: Duration = Duration::from_secs(2);

/// What the log has said about the outages of one node.
#[derive(Default)]
pub(super) struct OutageLog {
    warned_at: Option<Instant>,
    /// Whether the current outage has been logged.
    is_logged: bool,
}

impl Nodes {
    /// Records a failed attempt to connect. Returns whether this failure begins an outage.
    pub(in crate::engine) fn on_connect_failed(
        &mut self,
        index: usize,
        why: Fault,
        outbox: &mut Outbox,
        now: Instant,
    ) -> bool {
        let node = &mut self.nodes[index];
        let is_new = !matches!(node.link, ConnectionState::Down(_));
        let began = if is_new { now } else { node.since };
        // A flapping node is not logged each time it goes down. If the node then stays down, a later failed attempt
        // logs the outage.
        let is_flapping = node.connected_at.is_some_and(|it| began.since(it) < FLAP)
            && node
                .outages
                .warned_at
                .is_some_and(|it| now.since(it) < WARN_EVERY);
        if !node.outages.is_logged && !is_flapping {
            (node.outages.warned_at, node.outages.is_logged) = (Some(now), true);
            outbox.log(LogEvent::NodeDown { node: index, why });
        }
        is_new
    }

    /// Logs that callers wait for nothing but votes, once for each such period.
    pub(in crate::engine) fn report_wait(&mut self, outbox: &mut Outbox, now: Instant) {
        let has_young_node = self.roster.next_change() < Instant::FAR;
        if !has_young_node || now < self.wait_logged_until || !self.is_unavailable(now) {
            return;
        }
        let from = |node| Some((self.roster.counts_from(node)?, node));
        let mut votes: Vec<_> = self.usable(now).iter().filter_map(from).collect();
        votes.sort_unstable();
        if let Some(&(until, node)) = votes.get(self.quorum.needed() - 1)
            && let Some(PendingVote { why, .. }) = self.pending_vote(node, now)
        {
            self.wait_logged_until = until;
            let left = until.since(now);
            outbox.log(LogEvent::AwaitingVotes { node, why, left });
        }
    }

    /// Logs what a new connection shows: that an outage is over, or that two nodes are one server.
    pub(super) fn report_connection(&mut self, index: usize, outbox: &mut Outbox, now: Instant) {
        if std::mem::take(&mut self.nodes[index].outages.is_logged) {
            outbox.log(LogEvent::NodeBack { node: index });
        }
        for node in self.quorum.all().iter() {
            if let Standing::Twin { of: other } = self.roster.standing(node, now)
                && (node == index || other == index)
            {
                outbox.log(LogEvent::SameServer { node, other });
            }
        }
    }
}
