//! The engine's output: requests for the nodes, events for the log, and metrics.

use std::collections::VecDeque;

use super::id::LockId;
use super::log_event::LogEvent;
use super::meters::{Meter, Meters};
use crate::proto::{Op, Request, RequestId};
use crate::quorum::NodeSet;

#[derive(Default)]
pub(crate) struct Outbox {
    requests: VecDeque<(usize, Request)>,
    log_events: VecDeque<LogEvent>,
    meters: Meters,
    sequence: u32,
}

impl Outbox {
    /// A new id for a request about `lock`. The copies of a request to several nodes share one id.
    pub(super) fn new_id(&mut self, lock: LockId) -> RequestId {
        self.sequence = self.sequence.wrapping_add(1);
        lock.request(self.sequence)
    }

    pub(super) fn send(&mut self, node: usize, id: RequestId, op: Op) {
        self.requests.push_back((node, Request { id, op }));
    }

    pub(super) fn send_all(&mut self, nodes: NodeSet, id: RequestId, op: &Op) {
        for node in nodes.iter() {
            self.send(node, id, op.clone());
        }
    }

    pub(super) fn log(&mut self, event: LogEvent) {
        self.log_events.push_back(event);
    }

    #[inline]
    pub(super) fn count(&mut self, meter: Meter) {
        self.meters.count(meter);
    }

    pub(super) fn has_requests(&self) -> bool {
        !self.requests.is_empty()
    }

    pub(super) fn poll_request(&mut self) -> Option<(usize, Request)> {
        self.requests.pop_front()
    }

    pub(super) fn poll_log_event(&mut self) -> Option<LogEvent> {
        self.log_events.pop_front()
    }

    #[cfg(feature = "metrics")]
    pub(super) fn meters(&mut self) -> &mut Meters {
        &mut self.meters
    }
}
