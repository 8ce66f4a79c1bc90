//! Exhaustive checks of the rules. The models of single rules are in `eligibility/tests`, `fence/tests` and
//! `roster/tests`.

mod empty_restart;
mod gains;
mod protocol;
mod round_gains;
pub(crate) mod search;
mod single_try;
mod tickets;

use std::time::Duration;

use crate::clock::Instant;

pub(super) const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// The moment `millis` milliseconds after the clock's origin.
pub(super) fn at(millis: u64) -> Instant {
    Instant::from_nanos(millis * 1_000_000)
}
