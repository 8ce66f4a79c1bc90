//! The typical duration of a round, which is the unit of all delays between contenders (P12).

use std::time::Duration;

/// A running mean of the time from a round's first request to its decision.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RttEstimator {
    mean: Duration,
    last: Duration,
}

/// The lower bound of the estimate. Shorter delays would not separate contenders, because thread scheduling alone
/// varies by this much.
const MIN_RTT: Duration = Duration::from_micros(200);

/// Each sample contributes one part in this many to the mean.
const WEIGHT: u32 = 8;

impl Default for RttEstimator {
    fn default() -> Self {
        RttEstimator {
            mean: Duration::from_millis(1),
            last: Duration::ZERO,
        }
    }
}

impl RttEstimator {
    /// Adds the duration of one round.
    pub(crate) fn record(&mut self, time: Duration) {
        self.mean = self.mean - self.mean / WEIGHT + time / WEIGHT;
        self.last = time;
    }

    /// The expected duration of a round.
    pub(crate) fn mean(self) -> Duration {
        self.mean.max(MIN_RTT)
    }

    /// The larger of the mean and the latest sample, for uses in which an underestimate is worse than an overestimate.
    /// On a slow network, the mean of a new client needs a dozen rounds to catch up.
    pub(crate) fn cautious(self) -> Duration {
        self.mean().max(self.last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latest_sample_has_weight_one_eighth_in_the_mean_round_trip_time() {
        let mut rtt = RttEstimator::default();
        assert_eq!(rtt.mean(), Duration::from_millis(1));
        rtt.record(Duration::from_millis(9));
        assert_eq!(rtt.mean(), Duration::from_millis(2));
        assert_eq!(rtt.cautious(), Duration::from_millis(9));
    }

    #[test]
    fn mean_follows_samples_down_to_a_floor() {
        let mut rtt = RttEstimator::default();
        (0..100).for_each(|_| rtt.record(Duration::from_millis(10)));
        assert!(rtt.mean().abs_diff(Duration::from_millis(10)) < Duration::from_micros(100));
        (0..200).for_each(|_| rtt.record(Duration::from_micros(3)));
        assert_eq!(rtt.mean(), MIN_RTT);
    }
}
