//! What the nodes' clocks say: whether this process stood still, or a clock was set (P5).

use std::time::Duration;

use super::{Engine, Notice};
use crate::clock::Instant;
use crate::error::Loss;

impl Engine {
    /// A node has told its time: is it where it can be (P5)?
    pub(super) fn clock_read(&mut self, node: usize, time: Duration, sent: Instant, now: Instant) {
        // The answer came after the turn had begun, perhaps long after it: the thread may have had to wait.
        let received = now.max(self.clock.now());
        self.proposals.read(node, time, sent, received);
        if !self.nodes.pace.is_ahead(node, time, sent, received) {
            return;
        }
        self.ask_anew(now);
        if self.held == 0 && self.nodes.pace.due() == Instant::FAR {
            // The others need not say the same of a time that concerns nobody.
            self.nodes.pace.forget_before(sent);
        } else if self.nodes.pace.stood_still(node, now) {
            let lost: Vec<_> = self.locks.leases().map(|(lock, _)| lock).collect();
            for lock in lost {
                self.lose(lock, Loss::Frozen, now);
            }
        }
    }

    /// Time may have passed that our clock did not count: a round cannot tell how long its first keys
    /// stand, and is begun anew.
    pub(super) fn ask_anew(&mut self, now: Instant) {
        for lock in self.locks.asking() {
            if let Some(asking) = self.end_round(lock, now) {
                self.roll_back(lock, &asking, now);
                self.queue_round(lock, now);
                self.settle(lock);
            }
        }
    }

    /// What expired early on a node whose clock was set forward may have been granted again.
    pub(super) fn judge_clocks(&mut self, now: Instant) {
        for node in self.nodes.pace.set_forward(now).iter() {
            self.nodes.roster.suspend(node, now);
            self.notice(Notice::ClockSet { node });
        }
    }
}
