//! The delay between two rounds (P12).

use std::num::NonZeroU32;
use std::time::Duration;

/// How much of the delay between two rounds is random: the setting `retry.jitter`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Jitter {
    /// Anything from zero to the whole delay. This separates colliding contenders soonest.
    #[default]
    Full,
    /// At least half of the delay.
    Equal,
    /// No jitter, for tests.
    None,
}

/// The settings `retry.*`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Retry {
    /// The first delay, before jitter.
    pub(crate) delay: Duration,
    /// The longest delay.
    pub(crate) max_delay: Duration,
    /// How much of a delay is random.
    pub(crate) jitter: Jitter,
    /// The number of attempts, the first included; `None` for as many as `wait` allows.
    pub(crate) attempts: Option<NonZeroU32>,
}

impl Retry {
    /// Delays that double from `delay` up to `max_delay`, for any number of attempts.
    pub(crate) const fn doubling(delay: Duration, max_delay: Duration, jitter: Jitter) -> Self {
        Retry {
            delay,
            max_delay,
            jitter,
            attempts: None,
        }
    }

    /// Returns the next delay, given that `earlier` delays came before it. Before jitter, each delay is twice as long
    /// as the previous one, up to `max_delay`. `random` is one uniform draw over all of `u64`.
    pub(crate) fn backoff(&self, earlier: u32, random: u64) -> Duration {
        let factor = 1u32.checked_shl(earlier).unwrap_or(u32::MAX);
        let whole = self.delay.saturating_mul(factor).min(self.max_delay);
        match self.jitter {
            Jitter::None => whole,
            Jitter::Full => fraction(whole, random),
            Jitter::Equal => whole / 2 + fraction(whole / 2, random),
        }
    }

    /// Draws the sum of the delays between the first attempt and the last, or returns `None` if there is no last one.
    pub(crate) fn total_delay(&self, mut random: impl FnMut() -> u64) -> Option<Duration> {
        // Later delays no longer grow, and count with their mean, so that a huge limit takes no time to add up.
        const DRAWN: u32 = 32;
        let delays = self.attempts?.get() - 1;
        let mean = self.backoff(DRAWN, u64::MAX / 2);
        let rest = mean.saturating_mul(delays.saturating_sub(DRAWN));
        let drawn = (0..delays.min(DRAWN)).map(|earlier| self.backoff(earlier, random()));
        Some(drawn.fold(rest, Duration::saturating_add))
    }
}

/// The longest delay after repeated timeouts, in node timeouts. By default that is the 2 s of a reconnect.
const MAX_WINDOW: u32 = 4;

/// The delay after rounds that time out. Nodes that answer too late still do the work of a round and its rollback, so
/// hundreds of callers could keep them overloaded. The delay therefore grows with each timeout after the first.
#[derive(Clone, Debug, Default)]
pub(crate) struct TimeoutBackoff {
    /// The window from which the delay is drawn if the next round times out too.
    window: Duration,
}

impl TimeoutBackoff {
    /// Returns the least delay after a failed round. `timeout` is the one that the round has run into, or zero.
    pub(crate) fn delay(&mut self, timeout: Duration, random: u64) -> Duration {
        let window = self.window.min(timeout.saturating_mul(MAX_WINDOW));
        self.window = (window + timeout) * 2;
        fraction(window, random)
    }
}

/// Scales `whole` by `random / 2^64`, rounded down to a nanosecond.
pub(crate) fn fraction(whole: Duration, random: u64) -> Duration {
    let nanos = u64::try_from(whole.as_nanos()).unwrap_or(u64::MAX);
    // A product of two 64-bit numbers, shifted by 64, fits 64 bits.
    Duration::from_nanos(((u128::from(nanos) * u128::from(random)) >> 64) as u64)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn retry(delay: Duration, max_delay: Duration, jitter: Jitter) -> Retry {
        Retry {
            delay,
            max_delay,
            jitter,
            attempts: None,
        }
    }

    #[test]
    fn backoff_doubles_up_to_max_delay() {
        let ms = Duration::from_millis;
        let retry = retry(ms(20), ms(100), Jitter::None);
        let delays: Vec<_> = (0..5).map(|earlier| retry.backoff(earlier, 0)).collect();
        assert_eq!(delays, [ms(20), ms(40), ms(80), ms(100), ms(100)]);
    }

    #[test]
    fn total_delay_has_one_delay_less_than_attempts() {
        let ms = Duration::from_millis;
        let mut retry = retry(ms(20), ms(100), Jitter::None);
        for (attempts, total) in [(0, None), (1, Some(0)), (3, Some(60)), (104, Some(10_140))] {
            retry.attempts = NonZeroU32::new(attempts);
            assert_eq!(retry.total_delay(|| 0), total.map(ms));
        }
    }

    proptest! {
        #[test]
        fn backoff_never_exceeds_max_delay(
            base in any::<u64>(), limit in any::<u64>(), chances in prop::collection::vec(any::<u64>(), 1..80),
        ) {
            let (base, limit) = (Duration::from_nanos(base), Duration::from_nanos(limit));
            for jitter in [Jitter::Full, Jitter::Equal, Jitter::None] {
                let retry = retry(base, limit, jitter);
                for (earlier, &random) in (0..).zip(&chances) {
                    let delay = retry.backoff(earlier, random);
                    prop_assert!(delay <= limit);
                }
            }
        }

        #[test]
        fn equal_jitter_keeps_at_least_half_of_the_delay(whole in 0..u64::MAX, random in any::<u64>()) {
            let whole = Duration::from_nanos(whole);
            let equal = retry(whole, whole, Jitter::Equal).backoff(0, random);
            prop_assert!(equal >= whole / 2);
            prop_assert!(fraction(whole, random) <= whole);
            prop_assert_eq!(fraction(whole, 0), Duration::ZERO);
        }
    }
}
