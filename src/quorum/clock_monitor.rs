//! Detects pauses of this process and jumps of a node's clock, by comparing the two clocks (P5).
//!
//! No local clock counts the time for which a virtual machine is paused, and no local clock shows that a node's clock
//! was changed. Both events show in the node's time, which comes back with a reply. Between two replies, the node's
//! time should advance by at most the local time from sending the first request to receiving the second reply, plus the
//! drift allowance.
//!
//! ```text
//!   us     sent ───────────────────────────────► received      at most this long
//!   node       then ─────────────────► now                      moved this far
//! ```
//!
//! If a quorum of nodes is ahead of that bound, this process was paused, and its leases are lost. If fewer nodes are
//! ahead, their clocks were set forward. Their keys may have expired early, so they lose their votes as after a
//! restart. The same applies when another process or machine takes over a node's address, because the new server's
//! clock then decides when the keys expire.

use std::time::Duration;

use super::nodes::{NodeSet, Quorum};
use super::timing::Drift;
use crate::clock::Instant;

#[derive(Clone, Copy, Debug)]
struct Baseline {
    sent: Instant,
    node_time: Duration,
}

/// Tracks the last known time of each node, and which nodes' clocks have recently jumped ahead.
#[derive(Clone, Debug)]
pub(crate) struct ClockMonitor {
    quorum: Quorum,
    drift: Drift,
    baselines: Vec<Option<Baseline>>,
    /// How long to wait for other nodes to confirm a jump, after the first reported one.
    patience: Duration,
    /// How long a node's jump is remembered.
    memory: Duration,
    ahead_until: Vec<Instant>,
    /// The nodes that have reported a jump whose cause is still undecided. Unless a quorum reports a jump by `due`,
    /// their clocks are judged to have been set forward.
    open: NodeSet,
    due: Instant,
}

impl ClockMonitor {
    pub(crate) fn new(quorum: Quorum, drift: Drift, patience: Duration, memory: Duration) -> Self {
        ClockMonitor {
            quorum,
            drift,
            baselines: vec![None; quorum.nodes()],
            patience,
            memory,
            ahead_until: vec![Instant::from_nanos(0); quorum.nodes()],
            open: NodeSet::EMPTY,
            due: Instant::FAR,
        }
    }

    /// Compares `node_time` with the node's baseline, and returns whether the node's clock has advanced further than
    /// the local clock allows. The time comes from the reply to a request that was sent at `sent` and answered at
    /// `received`. Each jump is reported once.
    pub(crate) fn is_ahead(
        &mut self,
        node: usize,
        node_time: Duration,
        sent: Instant,
        received: Instant,
    ) -> bool {
        let Some(slot) = self.baselines.get_mut(node) else {
            return false;
        };
        let answer = Baseline { sent, node_time };
        let before = *slot.get_or_insert(answer);
        // Requests for different leases overlap, so this request may be older than the baseline.
        if before.sent > sent {
            return false;
        }
        let moved = node_time.saturating_sub(before.node_time);
        let (passed, between) = (received.since(before.sent), sent.since(before.sent));
        let ahead = moved > self.at_most(passed);
        // A slow reply cannot reveal a pause that is shorter than the reply's own delay. If that reply became the
        // baseline, later replies could not reveal the pause either. So the old baseline is kept until the drift
        // allowance since then covers the uncertainty of the new reply.
        if ahead || moved <= self.at_most(between) {
            self.baselines[node] = Some(answer);
        }
        ahead
    }

    /// The most that a node's clock may advance in `span`. A baseline may be old, so 0.1 % of drift is allowed on top
    /// of the configured allowance.
    fn at_most(&self, span: Duration) -> Duration {
        let drift = self.drift.allowance(span).saturating_add(span / 1000);
        span.saturating_add(drift)
    }

    /// Drops the baselines from before `moment`. No lock was held then, so earlier jumps do not matter.
    pub(crate) fn forget_before(&mut self, moment: Instant) {
        for slot in &mut self.baselines {
            slot.take_if(|before| before.sent < moment);
        }
    }

    /// Records that the clock of `node` was found ahead at `now`. Returns whether a quorum of nodes was found ahead
    /// recently, which means that this process was paused. Jumps are remembered for a while, because a node that had to
    /// reconnect reports its jump later than the other nodes.
    pub(crate) fn is_local_pause(&mut self, node: usize, now: Instant) -> bool {
        if let Some(until) = self.ahead_until.get_mut(node) {
            *until = now.after(self.memory);
        }
        let ahead = self.ahead_until.iter().filter(|until| **until > now);
        if ahead.count() >= self.quorum.needed() {
            for (until, baseline) in self.ahead_until.iter_mut().zip(&mut self.baselines) {
                // Drop the baselines of the nodes that have not reported this pause yet, so that they do not report it
                // later as a new jump.
                baseline.take_if(|_| *until <= now);
                *until = now;
            }
            (self.open, self.due) = (NodeSet::EMPTY, Instant::FAR);
            return true;
        }
        self.open.insert(node);
        self.due = self.due.min(now.after(self.patience));
        false
    }

    /// Removes and returns the nodes whose clocks are judged to have been set forward. These nodes reported a jump, and
    /// no quorum confirmed it as a local pause in time.
    pub(crate) fn take_jumped(&mut self, now: Instant) -> NodeSet {
        if self.due > now {
            return NodeSet::EMPTY;
        }
        self.due = Instant::FAR;
        std::mem::take(&mut self.open)
    }

    /// When [`ClockMonitor::take_jumped`] has nodes to return.
    pub(crate) fn due(&self) -> Instant {
        self.due
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::quorum::tests::{at, ms};
    use proptest::prelude::*;

    /// A monitor with a fixed drift allowance of 5 ms.
    fn clock_monitor() -> ClockMonitor {
        ClockMonitor::new(
            Quorum::of(3),
            Drift::new(0.0, ms(5)).unwrap(),
            ms(50),
            ms(5000),
        )
    }

    #[test]
    fn node_clock_running_at_the_clients_rate_is_not_reported_as_a_jump() {
        let mut clock_monitor = clock_monitor();
        assert!(!clock_monitor.is_ahead(0, ms(5000), at(100), at(110)));
        assert!(!clock_monitor.is_ahead(0, ms(6000), at(1100), at(1110)));
    }

    #[test]
    fn client_pause_shows_as_node_clock_jump() {
        let mut clock_monitor = clock_monitor();
        clock_monitor.is_ahead(0, ms(5000), at(100), at(110));
        // The local clock has advanced by 110 ms, and the node's clock by 2 s.
        assert!(clock_monitor.is_ahead(0, ms(7000), at(200), at(210)));
        // The jump becomes the new baseline, so it is reported only once.
        assert!(!clock_monitor.is_ahead(0, ms(7100), at(300), at(310)));
    }

    #[test]
    fn clock_lead_within_round_trip_and_drift_is_not_a_jump() {
        let mut clock_monitor = clock_monitor();
        clock_monitor.is_ahead(0, ms(5000), at(100), at(190));
        assert!(!clock_monitor.is_ahead(0, ms(5115), at(200), at(210)));
        let mut clock_monitor = self::clock_monitor();
        clock_monitor.is_ahead(0, ms(5000), at(100), at(190));
        assert!(clock_monitor.is_ahead(0, ms(5116), at(200), at(210)));
    }

    #[test]
    fn only_a_quorum_of_jumps_means_a_client_pause() {
        let mut clock_monitor = clock_monitor();
        assert!(!clock_monitor.is_local_pause(2, at(100)));
        assert_eq!(
            (
                clock_monitor.due(),
                clock_monitor.take_jumped(at(149)).len()
            ),
            (at(150), 0)
        );
        assert!(clock_monitor.take_jumped(at(150)).contains(2));
        assert_eq!(
            (
                clock_monitor.due(),
                clock_monitor.take_jumped(at(151)).len()
            ),
            (Instant::FAR, 0)
        );
        // A second node's jump counts within the 5 s for which the first is remembered, and not later.
        assert!(clock_monitor.clone().is_local_pause(0, at(5099)));
        assert!(!clock_monitor.is_local_pause(0, at(5100)));
        assert!(clock_monitor.is_local_pause(1, at(5101)));
        assert!(
            !clock_monitor.is_local_pause(0, at(5102)),
            "it is told once"
        );
    }

    #[test]
    fn older_clock_reading_does_not_replace_the_reference_reading() {
        let mut clock_monitor = clock_monitor();
        clock_monitor.is_ahead(0, ms(7000), at(2000), at(2010));
        assert!(!clock_monitor.is_ahead(0, ms(9000), at(1000), at(4000)));
        assert!(!clock_monitor.is_ahead(0, ms(9000), at(4000), at(4010)));
    }

    #[test]
    fn clock_reading_requested_before_the_reference_reading_is_ignored() {
        let mut clock_monitor = clock_monitor();
        clock_monitor.is_ahead(0, ms(7000), at(2000), at(2010));
        assert!(!clock_monitor.is_ahead(0, ms(12_000), at(1000), at(4000)));
        assert!(clock_monitor.is_ahead(0, ms(9000), at(2000), at(2010)));
    }

    #[test]
    fn delayed_reply_does_not_hide_a_pause() {
        let mut clock_monitor = clock_monitor();
        clock_monitor.is_ahead(0, ms(5000), at(100), at(110));
        // The process pauses for two seconds, and the next reply takes another two seconds to arrive.
        assert!(!clock_monitor.is_ahead(0, ms(7100), at(200), at(2210)));
        assert!(clock_monitor.is_ahead(0, ms(9110), at(2210), at(2220)));
    }

    #[test]
    fn clock_drift_within_the_factor_is_not_a_jump() {
        let drift = Drift::new(0.01, ms(0)).unwrap();
        let mut clock_monitor = ClockMonitor::new(Quorum::of(3), drift, ms(50), ms(5000));
        clock_monitor.is_ahead(0, ms(5000), at(1000), at(1000));
        assert!(!clock_monitor.is_ahead(0, ms(15_100), at(11_000), at(11_000)));
        assert!(clock_monitor.is_ahead(0, ms(25_211), at(21_000), at(21_000)));
    }

    #[test]
    fn clock_jump_is_not_reported_once_the_earlier_reading_is_discarded() {
        let mut clock_monitor = clock_monitor();
        clock_monitor.is_ahead(0, ms(5000), at(100), at(110));
        clock_monitor.is_ahead(1, ms(5000), at(200), at(210));
        clock_monitor.forget_before(at(200));
        assert!(!clock_monitor.is_ahead(0, ms(7000), at(300), at(310)));
        assert!(clock_monitor.is_ahead(1, ms(7000), at(300), at(310)));
    }

    #[test]
    fn correcting_a_clock_that_was_set_back_counts_as_a_jump() {
        let mut clock_monitor = clock_monitor();
        clock_monitor.is_ahead(0, ms(7000), at(100), at(110));
        assert!(!clock_monitor.is_ahead(0, ms(1000), at(200), at(900)));
        assert!(clock_monitor.is_ahead(0, ms(7900), at(1000), at(1010)));
    }

    proptest! {
        /// Clocks that drift within the factor never raise an alarm, for any order of requests, replies and idle hours.
        #[test]
        fn clocks_within_the_drift_factor_never_raise_an_alarm(
            asks in prop::collection::vec(
                (0u64..2_000, 0u64..400, 0u64..3_000, any::<bool>()), 2..60),
            idle in prop::collection::vec((0usize..60, 0u64..20_000_000), 0..3),
            rate in -10_000i64..=10_000,
        ) {
            let drift = Drift::new(0.01, ms(1)).unwrap();
            let mut clock_monitor = ClockMonitor::new(Quorum::of(1), drift, ms(50), ms(5000));
            let mut now = 1_000;
            let mut answers = Vec::new();
            for (index, (pause, there, back, held)) in asks.into_iter().enumerate() {
                let gap: u64 = idle.iter().filter(|(at, _)| *at == index).map(|(_, gap)| gap).sum();
                now += pause + gap;
                answers.push((now + there + back, now, now + there, held));
            }
            // Deliver the replies in the order of their arrival.
            answers.sort_unstable();
            for (received, sent, seen, held) in answers {
                let gone = seen * 1_000;
                let node = 90_000_000_000 + gone.saturating_add_signed(gone as i64 / 1_000_000 * rate);
                let node = Duration::from_micros(node);
                if !held {
                    clock_monitor.forget_before(at(sent));
                }
                let ahead = clock_monitor.is_ahead(0, node, at(sent), at(received));
                prop_assert!(!ahead, "sent {sent}, seen {seen}, received {received}");
            }
        }

        /// Clocks that run at the same rate never raise an alarm, for any latencies.
        #[test]
        fn equal_clock_rates_never_raise_an_alarm(
            trips in prop::collection::vec((0u64..500, 0u64..200, 0u64..200), 2..40),
        ) {
            let mut clock_monitor = clock_monitor();
            let mut now = 1000;
            for (pause, there, back) in trips {
                now += pause;
                let (sent, seen, received) = (now, now + there, now + there + back);
                let ahead = clock_monitor.is_ahead(0, ms(90_000 + seen), at(sent), at(received));
                prop_assert!(!ahead);
                now = received;
            }
        }
    }
}
