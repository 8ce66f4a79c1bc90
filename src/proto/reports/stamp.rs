//! Stamps, which lead from a lock's key to its holder's report at no cost for each lock.
//!
//! A stamp is 40 bits of an owner token. The upper 12 are the client's *bucket*, which selects the key of its report.
//! The lower 28 count seconds from a random start. The report has the current count, and how far back the client's
//! stamps reach. A stamp in that range therefore tells both the client and the age of the lock.
//!
//! Any other token falls into a range with a probability of its length in 2^40 seconds: one in 13 million for each
//! day that the reporting client has held its oldest lock.

use std::time::Duration;

use crate::clock::Instant;

const COUNT_BITS: u32 = 28;
const COUNT_MASK: u64 = (1 << COUNT_BITS) - 1;
const BUCKET_MASK: u64 = 0xfff << COUNT_BITS;

/// The allowance, in seconds, for rounding and for the time that a report takes to reach a node.
const SLACK: u64 = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stamp(pub(crate) [u8; 5]);

impl Stamp {
    /// The stamp that the client with this random id gives its tokens at `now`.
    pub(crate) fn new(client: u64, now: Instant) -> Self {
        let count = client.wrapping_add(now.as_nanos() / 1_000_000_000);
        Stamp::from_bits(client & BUCKET_MASK | count & COUNT_MASK)
    }

    fn from_bits(bits: u64) -> Self {
        let [_, _, _, bytes @ ..] = bits.to_be_bytes();
        Stamp(bytes)
    }

    fn bits(self) -> u64 {
        self.0
            .iter()
            .fold(0, |bits, byte| bits << 8 | u64::from(*byte))
    }

    pub(crate) fn bucket(self) -> u16 {
        (self.bits() >> COUNT_BITS) as u16
    }

    /// The seconds from an `earlier` stamp of the same client to this one.
    pub(crate) fn since(self, earlier: Stamp) -> u64 {
        self.bits().wrapping_sub(earlier.bits()) & COUNT_MASK
    }
}

/// The stamps of a client's leases: from `reach` seconds before the `current` one, and all later ones.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StampRange {
    pub(crate) current: Stamp,
    pub(crate) reach: u64,
}

impl StampRange {
    pub(crate) fn encode(self) -> [String; 2] {
        [
            format!("{:010x}", self.current.bits()),
            self.reach.to_string(),
        ]
    }

    pub(crate) fn decode(details: &[String]) -> Option<Self> {
        let [current, reach] = details.first_chunk()?;
        Some(StampRange {
            current: Stamp::from_bits(u64::from_str_radix(current, 16).ok()?),
            reach: reach.parse::<u64>().ok()?.min(COUNT_MASK),
        })
    }

    /// The age of `stamp`, if it lies in this range, which was reported the time `reported` ago.
    pub(crate) fn age_of(self, stamp: Stamp, reported: Duration) -> Option<Duration> {
        let reported = (reported.as_secs_f64().round() as u64).min(COUNT_MASK);
        let padded = (self.current.since(stamp) + reported + SLACK) & COUNT_MASK;
        let is_within =
            stamp.bucket() == self.current.bucket() && padded <= self.reach + reported + 2 * SLACK;
        is_within.then(|| Duration::from_secs(padded.saturating_sub(SLACK)))
    }
}
