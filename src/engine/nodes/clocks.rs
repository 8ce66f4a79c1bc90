//! Compares the nodes' clocks with the client's, warns of gains, and suspends the nodes whose clocks jump (P5).

use std::time::Duration;

use super::clock_rates::ClockRates;
use super::{Nodes, WARN_EVERY};
use crate::clock::Instant;
use crate::engine::id::LockId;
use crate::engine::outbox::Outbox;
use crate::engine::reporting::log_event::LogEvent;
use crate::engine::spec::EngineConfig;
use crate::proto::{AdminOp, Op, TIME_EVERY};
use crate::quorum::clock_rate::Reading;
use crate::quorum::{ClockJumps, ClockMonitor, Gain, Quorum};

pub(super) struct Clocks {
    monitor: ClockMonitor,
    jumps: ClockJumps,
    rates: ClockRates,
    /// For each node, the time from which its next gain is logged.
    next_warning: Vec<Instant>,
    ttl: Duration,
    last_gain: Instant,
}

impl Clocks {
    pub(super) fn new(config: &EngineConfig, quorum: Quorum) -> Self {
        // After this time, a request yields a reading that is newer than the jump.
        let confirmation_wait = config.node_timeout.max(TIME_EVERY);
        Clocks {
            monitor: ClockMonitor::new(quorum.nodes(), config.drift, config.ttl),
            jumps: ClockJumps::new(quorum, confirmation_wait, config.restart_delay),
            rates: ClockRates::new(config),
            next_warning: vec![Instant::default(); quorum.nodes()],
            ttl: config.ttl,
            last_gain: Instant::default(),
        }
    }

    /// When [`Nodes::suspend_jumped_clocks`] must be called.
    pub(super) fn due(&self) -> Instant {
        self.jumps.due()
    }
}

impl Nodes {
    /// Records a reading of a node's clock, and returns the gain that it shows.
    pub(in crate::engine) fn read_clock(
        &mut self,
        node: usize,
        reading: Reading,
        outbox: &mut Outbox,
    ) -> Option<Gain> {
        self.roster.heard(node, reading.sent);
        let clocks = &mut self.clocks;
        clocks.rates.add(node, reading, outbox);
        let gain = clocks.monitor.read(node, reading)?;
        if reading.received >= clocks.next_warning[node] {
            clocks.next_warning[node] = reading.received.after(WARN_EVERY);
            let ttl = clocks.ttl;
            outbox.log(LogEvent::ClockGained { node, gain, ttl });
        }
        Some(gain)
    }

    /// Decides what a gain means for the nodes' votes. See [`ClockJumps::record`].
    pub(in crate::engine) fn on_gain(
        &mut self,
        node: usize,
        gain: Gain,
        had_key: bool,
        now: Instant,
    ) {
        self.clocks.last_gain = now;
        if self.clocks.jumps.record(node, gain, had_key, now) {
            self.roster.end_jump_waits(now);
        }
    }

    /// When a reading of any node's clock last showed a gain.
    pub(in crate::engine) fn last_gain(&self) -> Instant {
        self.clocks.last_gain
    }

    /// Takes the vote from each node whose jump no quorum has shared.
    pub(in crate::engine) fn suspend_jumped_clocks(&mut self, outbox: &mut Outbox, now: Instant) {
        for node in self.clocks.jumps.take_due(now).iter() {
            let voters = self.voters(now);
            self.roster.begin_jump_wait(node, now);
            // The node may be waiting already, and without a restart guard it keeps its vote.
            if self.voters(now) != voters {
                outbox.log(LogEvent::ClockSet { node });
                // The other nodes may have jumped just after their last readings. A client without a quorum of votes
                // sends no rounds, so it would not find that out.
                outbox.request(self.healthy(now), LockId::NONE, &Op::Admin(AdminOp::Time));
            }
        }
    }
}
