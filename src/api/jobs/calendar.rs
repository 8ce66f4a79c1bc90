//! All scheduled times of a job, such as those of a crontab expression (P35).
//!
//! This module does no I/O. Times are milliseconds since 1970.

use std::iter::successors;
use std::sync::Arc;
use std::time::SystemTime;

use sha1_smol::Sha1;

use super::done_mark::{DoneMark, since_epoch, system_time};

/// Calendars are compared by their times from the start of 2024. The date is in the past so that hosts agree although
/// their zone databases predict different futures.
const COMPARED_FROM: u64 = 1_704_067_200_000;

const MINUTE: u64 = 60_000;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;

/// A job's scheduled times, as one call sees them.
#[derive(Clone)]
pub(super) struct Calendar {
    /// When the call was made, on the clock by which the host chose its tick.
    pub(super) called: u64,
    /// Returns the first scheduled time after its argument.
    pub(super) next: Arc<dyn Fn(SystemTime) -> Option<SystemTime> + Send + Sync>,
}

impl Calendar {
    fn after(&self, time: u64) -> Option<u64> {
        let next = (self.next)(system_time(time)).map(since_epoch);
        next.filter(|next| *next > time)
    }

    /// A number that tells calendars apart. It is a digest of sampled times, so two spellings of one schedule have the
    /// same id. Marks store it, so the samples must never change.
    pub(super) fn id(&self) -> u64 {
        let first = self.after(COMPARED_FROM).unwrap_or(COMPARED_FROM);
        let (mut digest, mut time) = (Sha1::from(first.to_be_bytes()), first);
        let minutes = (0..60).map(|minute| minute * MINUTE);
        let hours = (1..24).map(|hour| hour * HOUR);
        let days = (1..62).chain((62..366).step_by(15)).map(|day| day * DAY);
        for offset in minutes.chain(hours).chain(days) {
            if time <= first + offset {
                time = self.after(first + offset).unwrap_or(u64::MAX);
                digest.update(&time.to_be_bytes());
            }
        }
        // Six bytes stay below the largest number that a mark can store.
        let bytes = digest.digest().bytes().into_iter().take(6);
        bytes.fold(0, |id, byte| id * 256 + u64::from(byte))
    }

    /// Dates the mark of a call that is due, and has waited this long for the lock.
    ///
    /// The run is recorded for the latest tick that has passed meanwhile, so the calls that wait with those ticks skip
    /// them. A call before its tick records its own time, which shows that the mark is not wrongly dated.
    pub(super) fn date(&self, mark: DoneMark, waited: u64) -> DoneMark {
        let now = self.called + waited;
        let passed = |tick: &u64| self.after(*tick).filter(|next| *next <= now);
        let tick = successors(passed(&mark.tick), passed).last();
        let tick = tick.unwrap_or(mark.tick);
        DoneMark {
            tick,
            nominal: tick,
            called: tick.min(now),
            ..mark
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn every(period: u64, called: u64) -> Calendar {
        let next = move |time| Some(system_time((since_epoch(time) / period + 1) * period));
        Calendar {
            called,
            next: Arc::new(next),
        }
    }

    #[test]
    fn run_is_recorded_for_the_latest_tick_that_has_passed() {
        for (waited, tick) in [(0, DAY), (HOUR - 1, DAY), (3 * HOUR + 1, DAY + 3 * HOUR)] {
            let mark = every(HOUR, DAY).date(DoneMark::at(DAY), waited);
            assert_eq!(mark, DoneMark::at(tick));
        }
    }

    #[test]
    fn early_run_is_in_the_future_only_under_a_wrong_clock() {
        let mark = every(DAY, DAY - HOUR).date(DoneMark::at(DAY), 0);
        assert_eq!(mark.tick, DAY);
        assert!(!mark.is_in_future(DAY - HOUR));
        assert!(mark.is_in_future(DAY - 2 * HOUR));
    }

    #[test]
    fn stored_id_of_a_calendar_is_stable() {
        assert_eq!(every(HOUR, 0).id(), 231_567_018_384_333);
        assert_ne!(every(DAY, 0).id(), every(HOUR, 0).id());
    }
}
