//! Seeded random numbers that are the same on every machine and in every release.

use std::time::Duration;

/// A small generator (SplitMix64), from which all randomness of a simulation is drawn.
#[derive(Clone, Debug)]
pub struct Rng(u64);

impl Rng {
    /// A generator with this seed.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Rng(seed)
    }

    /// A uniform draw over all of `u64`.
    pub fn draw(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// A number below `limit`, or zero if `limit` is zero.
    pub fn below(&mut self, limit: u64) -> u64 {
        // A product of two 64-bit numbers, shifted by 64, fits 64 bits.
        ((u128::from(self.draw()) * u128::from(limit)) >> 64) as u64
    }

    /// A random duration from `least` to `most`, inclusive.
    pub fn between(&mut self, least: Duration, most: Duration) -> Duration {
        let nanos = most.saturating_sub(least).as_nanos();
        let nanos = u64::try_from(nanos).unwrap_or(u64::MAX);
        least + Duration::from_nanos(self.below(nanos.saturating_add(1)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rng_sequence_depends_only_on_the_seed() {
        let draws = |seed| {
            let mut rng = Rng::new(seed);
            [rng.draw(), rng.draw(), rng.below(10)]
        };
        assert_eq!(draws(1), draws(1));
        assert_ne!(draws(1), draws(2));
        // The generator's published first value for this seed.
        assert_eq!(Rng::new(1234567).draw(), 6457827717110365317);
    }

    #[test]
    fn rng_values_stay_within_the_requested_range() {
        let mut rng = Rng::new(7);
        let (least, most) = (Duration::from_millis(3), Duration::from_millis(5));
        for _ in 0..1000 {
            assert!(rng.below(3) < 3);
            assert!((least..=most).contains(&rng.between(least, most)));
        }
        assert_eq!(rng.below(0), 0);
        assert_eq!(rng.between(most, most), most);
    }
}
