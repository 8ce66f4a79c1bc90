//! Leaves the client's shared settings on the nodes, and warns of other clients' settings that endanger exclusion.
//!
//! The announcement travels behind requests for locks, and no caller waits for it. There is no timer, so a client that
//! is idle, or that only inspects locks, sends nothing.

use std::sync::Arc;
use std::time::Duration;

use super::common::CommonState;
use super::id::LockId;
use super::log_event::LogEvent;
use crate::clock::Instant;
use crate::proto::shared_settings::{NodeView, SharedSettings};
use crate::proto::{AdminOp, AdminReply, Event, Op, Reply, RequestId};

/// The longest time between two announcements of a busy client, and so until it notices another client's settings.
const MAX_INTERVAL: Duration = Duration::from_secs(15);

pub(super) struct Announcer {
    settings: SharedSettings,
    /// For each connected node, when it identified itself and how old its data was then.
    connected: Vec<Option<(Instant, Duration)>>,
    /// The latest announcement, and the replies to it.
    request: Option<RequestId>,
    views: Vec<NodeView>,
    /// From this time on, a request for a lock renews the announcement.
    renew_at: Instant,
    is_due: bool,
    /// The settings that the log has warned of.
    reported: Vec<&'static str>,
}

impl Announcer {
    pub(super) fn new(settings: SharedSettings) -> Self {
        Announcer {
            connected: vec![None; settings.nodes.len()],
            request: None,
            views: vec![NodeView::default(); settings.nodes.len()],
            renew_at: Instant::from_nanos(0),
            is_due: false,
            reported: Vec::new(),
            settings,
        }
    }

    /// Called when the client acquires, extends or releases a lock.
    pub(super) fn on_lock_used(&mut self, now: Instant) {
        if now >= self.renew_at {
            self.renew_at = now.after(MAX_INTERVAL.min(self.settings.lifetime() / 4));
            self.is_due = true;
        }
    }

    pub(super) fn send_if_due(&mut self, common: &mut CommonState) {
        if !std::mem::take(&mut self.is_due) {
            return;
        }
        let announcement = Arc::new(self.settings.announcement());
        let op = Op::Admin(AdminOp::Settings(Some(announcement)));
        let nodes = (0..self.connected.len()).filter(|&node| self.connected[node].is_some());
        self.request = Some(common.outbox.request(nodes.collect(), LockId::NONE, &op));
        self.views.fill(NodeView::default());
    }

    pub(super) fn on_event(
        &mut self,
        node: usize,
        event: &Event,
        common: &mut CommonState,
        now: Instant,
    ) {
        match event {
            Event::Ready(identity) => {
                self.connected[node] = Some((now, identity.data_age));
                let member = &mut self.settings.nodes[node];
                let before = member.clone();
                member.set_run_id(identity.run_id.as_deref());
                // The first round needs only a quorum, so the entry may lack this node's process.
                self.is_due |= now < self.renew_at && *member != before;
            }
            Event::Disconnected(_) => self.connected[node] = None,
            Event::Down(_) => {
                self.connected[node] = None;
                // The server may restart while this client cannot reach it.
                self.settings.nodes[node].set_run_id(None);
            }
            Event::Reply {
                id,
                reply: Reply::Admin(reply),
            } if self.request == Some(*id) => {
                if let (Ok(AdminReply::Settings(entries)), Some((at, age))) =
                    (&**reply, self.connected[node])
                {
                    self.views[node] = NodeView {
                        entries: Some(entries.clone()),
                        data_age: age.saturating_add(now.since(at)),
                        has_vote: common.nodes.voters(now).contains(node),
                    };
                    self.warn(common);
                }
            }
            _ => {}
        }
    }

    fn warn(&mut self, common: &mut CommonState) {
        for found in self.settings.disagreements(&self.views) {
            if found.is_dangerous && !self.reported.contains(&found.setting) {
                self.reported.push(found.setting);
                common.outbox.log(LogEvent::Disagreement(Box::new(found)));
            }
        }
    }
}
