//! Tells the operator how much of the drift allowance the nodes' clocks use. No decision depends on it.

use crate::engine::outbox::Outbox;
use crate::engine::reporting::log_event::LogEvent;
use crate::engine::reporting::meters::Meter;
use crate::engine::spec::EngineConfig;
use crate::quorum::NodeSet;
use crate::quorum::clock_rate::{self, RateTracker, Reading, WARN_SHARE};

pub(super) struct ClockRates {
    trackers: Vec<RateTracker>,
    allowed: f64,
    /// The log names each node once. The gauge shows what happens afterwards.
    warned: NodeSet,
}

impl ClockRates {
    pub(super) fn new(config: &EngineConfig) -> Self {
        ClockRates {
            trackers: vec![RateTracker::default(); config.names.len()],
            // An allowance of zero must not make the gauge a division by zero.
            allowed: clock_rate::allowed(config.drift, config.max_ttl).max(1e-9),
            warned: NodeSet::EMPTY,
        }
    }

    pub(super) fn add(&mut self, node: usize, reading: Reading, outbox: &mut Outbox) {
        let Some(rate) = self.trackers[node].add(reading, self.allowed) else {
            return;
        };
        let used = rate.at_least() / self.allowed;
        outbox.count(Meter::Drift { node, used });
        if used > WARN_SHARE && !self.warned.contains(node) {
            self.warned.insert(node);
            let at_least = rate.at_least().copysign(rate.middle());
            outbox.log(LogEvent::Drift { node, at_least });
        }
    }
}
