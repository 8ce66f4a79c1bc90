//! Measures how much a node's clock has gained on the client's (P5).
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
//! A node that is ahead of that bound has *gained*: more time has passed there than here, so its keys expire earlier.
//! The cause does not matter. It may also be that another server has taken over the node's address, because the new
//! server's clock then decides when the keys expire.

use std::time::Duration;

use super::clock_rate::Reading;
use super::timing::Drift;

/// How much further a node's clock has advanced than the client's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Gain {
    /// An upper bound, which includes the round trips of both readings. The drift allowance is not taken off, because
    /// a lease needs its allowance for the gains that are too small to be reported.
    pub(crate) at_most: Duration,
    /// A lower bound: the part that the round trips cannot explain.
    pub(crate) at_least: Duration,
    /// The part that neither round trips nor the drift allowance can explain.
    pub(crate) unexplained: Duration,
    /// The local time in which the clock has gained.
    pub(crate) within: Duration,
}

/// Keeps a reading of each node's clock as the baseline for the next ones.
#[derive(Clone, Debug)]
pub(crate) struct ClockMonitor {
    drift: Drift,
    ttl: Duration,
    baselines: Vec<Option<Reading>>,
}

impl ClockMonitor {
    pub(crate) fn new(nodes: usize, drift: Drift, ttl: Duration) -> Self {
        ClockMonitor {
            drift,
            ttl,
            baselines: vec![None; nodes],
        }
    }

    /// Compares `reading` with the node's baseline, and returns the gain if the node's clock has advanced further than
    /// the local clock allows. Each gain is reported once.
    pub(crate) fn read(&mut self, node: usize, reading: Reading) -> Option<Gain> {
        let before = *self.baselines.get_mut(node)?.get_or_insert(reading);
        // Requests for different leases overlap, so this request may be older than the baseline.
        if before.sent > reading.sent {
            return None;
        }
        let moved = reading.time.saturating_sub(before.time);
        let (within, between) = (
            reading.received.since(before.sent),
            reading.sent.since(before.sent),
        );
        let unexplained = moved.saturating_sub(self.at_most(within));
        let has_gained = !unexplained.is_zero();
        // A slow reply cannot reveal a pause that is shorter than the reply's own delay. If that reply became the
        // baseline, later replies could not reveal the pause either. So the old baseline is kept until the drift
        // allowance since then covers the uncertainty of the new reply.
        if has_gained || moved <= self.forgivable(between) {
            self.baselines[node] = Some(reading);
        }
        has_gained.then(|| Gain {
            at_most: before.received.after(moved).since(reading.sent),
            at_least: moved.saturating_sub(within),
            unexplained,
            within,
        })
    }

    /// The advance in `span` up to which a reading replaces the baseline, so that its gain is forgotten. A lease sets
    /// the margin aside only once, so gains within the margin add up for a TTL.
    fn forgivable(&self, span: Duration) -> Duration {
        if span >= self.ttl {
            return self.at_most(span);
        }
        self.at_most(span) - self.drift.allowance(Duration::ZERO)
    }

    /// The most that a node's clock may advance in `span`. A baseline may be old, so 0.1 % of drift is allowed on top
    /// of the configured allowance.
    fn at_most(&self, span: Duration) -> Duration {
        let drift = self.drift.allowance(span).saturating_add(span / 1000);
        span.saturating_add(drift)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::Instant;
    use crate::quorum::tests::{at, ms};
    use proptest::prelude::*;

    /// A monitor with a fixed drift allowance of 5 ms.
    fn clock_monitor() -> ClockMonitor {
        ClockMonitor::new(3, Drift::new(0.0, ms(5)).unwrap(), ms(10_000))
    }

    fn reading(time: Duration, sent: Instant, received: Instant) -> Reading {
        Reading {
            sent,
            received,
            time,
        }
    }

    impl ClockMonitor {
        fn is_ahead(
            &mut self,
            node: usize,
            time: Duration,
            sent: Instant,
            received: Instant,
        ) -> bool {
            self.read(node, reading(time, sent, received)).is_some()
        }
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
        let mut clock_monitor = ClockMonitor::new(3, drift, ms(10_000));
        clock_monitor.is_ahead(0, ms(5000), at(1000), at(1000));
        assert!(!clock_monitor.is_ahead(0, ms(15_100), at(11_000), at(11_000)));
        assert!(clock_monitor.is_ahead(0, ms(25_211), at(21_000), at(21_000)));
    }

    #[test]
    fn correcting_a_clock_that_was_set_back_counts_as_a_jump() {
        let mut clock_monitor = clock_monitor();
        clock_monitor.is_ahead(0, ms(7000), at(100), at(110));
        assert!(!clock_monitor.is_ahead(0, ms(1000), at(200), at(900)));
        assert!(clock_monitor.is_ahead(0, ms(7900), at(1000), at(1010)));
    }

    #[test]
    fn frequent_readings_do_not_hide_drift() {
        let mut monitor = ClockMonitor::new(1, Drift::new(0.01, ms(2)).unwrap(), ms(10_000));
        assert!((0..10).any(|n| monitor.is_ahead(0, ms(n * 102), at(n * 100), at(n * 100))));
    }

    proptest! {
        /// The two requests may overlap.
        #[test]
        fn bounds_enclose_the_true_step(step in 0u64..3_000, pause in 0u64..500, ways: [u8; 4]) {
            let [there, back, there_again, back_again] = ways.map(u64::from);
            let mut monitor = clock_monitor();
            monitor.read(0, reading(ms(there), at(0), at(there + back)));
            let seen = there.max(pause + there_again);
            let trips = there + back + seen - pause + back_again;
            match monitor.read(0, reading(ms(seen + step), at(pause), at(seen + back_again))) {
                Some(gain) => {
                    prop_assert!(gain.unexplained <= gain.at_least && gain.at_least <= ms(step));
                    prop_assert!((ms(step)..=ms(step + trips)).contains(&gain.at_most));
                }
                None => prop_assert!(step <= trips + 6),
            }
        }

        /// Clocks that drift within the factor never raise an alarm, for any order of requests, replies and idle hours.
        #[test]
        fn clocks_within_the_drift_factor_never_raise_an_alarm(
            asks in prop::collection::vec(
                (0u64..2_000, 0u64..400, 0u64..3_000), 2..60),
            idle in prop::collection::vec((0usize..60, 0u64..20_000_000), 0..3),
            rate in -10_000i64..=10_000,
        ) {
            let drift = Drift::new(0.01, ms(1)).unwrap();
            let mut clock_monitor = ClockMonitor::new(1, drift, ms(10_000));
            let mut now = 1_000;
            let mut answers = Vec::new();
            for (index, (pause, there, back)) in asks.into_iter().enumerate() {
                let gap: u64 = idle.iter().filter(|(at, _)| *at == index).map(|(_, gap)| gap).sum();
                now += pause + gap;
                answers.push((now + there + back, now, now + there));
            }
            // Deliver the replies in the order of their arrival.
            answers.sort_unstable();
            for (received, sent, seen) in answers {
                let gone = seen * 1_000;
                let node = 90_000_000_000 + gone.saturating_add_signed(gone as i64 / 1_000_000 * rate);
                let node = Duration::from_micros(node);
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
