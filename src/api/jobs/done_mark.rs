//! The record of a job's last run, and the rule that decides whether the next run is due (P35).
//!
//! This module does no I/O. Times are milliseconds since 1970.

use std::time::{Duration, SystemTime};

use crate::api::broadcast::NodeReply;
use crate::proto::AdminReply;
use crate::proto::record::Record;

/// Times stay below this limit, so that every store compares them exactly.
pub(super) const MAX_TIME: u64 = (1 << 53) - 1;

/// The last successful run of a [`Job`](crate::Job).
///
/// The times are those of the store, or of the runner's machine on etcd and ZooKeeper. With the
/// feature `serde` they are serialised as `started_ms` and `finished_ms`, since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LastRun {
    /// When the work started.
    pub started: SystemTime,
    /// When the work finished.
    pub finished: SystemTime,
}

#[cfg(feature = "serde")]
impl serde::Serialize for LastRun {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let times = [("started_ms", self.started), ("finished_ms", self.finished)];
        serializer.collect_map(times.map(|(name, time)| (name, since_epoch(time))))
    }
}

pub(super) fn millis(span: Duration) -> u64 {
    span.as_millis().min(MAX_TIME.into()) as u64
}

pub(super) fn since_epoch(time: SystemTime) -> u64 {
    let span = time.duration_since(SystemTime::UNIX_EPOCH);
    millis(span.unwrap_or_default())
}

/// Which runs of a job count as the same one.
#[derive(Clone, Copy, Debug)]
pub(super) enum Schedule {
    /// One run in each period of this length.
    Period(u64),
    /// One run for this scheduled time.
    Time(u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct DoneMark {
    /// When the runner's timer fired, or the scheduled time. It grows with every run.
    tick: u64,
    /// When the run would have been due on an exact schedule.
    nominal: u64,
    /// The start and end of the last successful run.
    pub(super) success: Option<(u64, u64)>,
}

impl DoneMark {
    /// Returns the mark for a run whose timer fired at `fired`, or `None` if `last` covers that run.
    ///
    /// Timers that are off by a tenth of the period fire at most 0.2 periods apart for one tick, and
    /// at least 0.8 periods apart for two. So a run is due 0.75 periods after the last one. As in the
    /// generic cell rate algorithm, an early run counts as if it had been on time, which keeps a
    /// caller that asks constantly to one run per period.
    pub(super) fn next(last: Option<DoneMark>, schedule: Schedule, fired: u64) -> Option<DoneMark> {
        let (tick, nominal) = match (schedule, last) {
            (Schedule::Time(time), Some(last)) if time <= last.tick => return None,
            (Schedule::Time(time), _) => (time, time),
            (Schedule::Period(_), None) => (fired, fired),
            (Schedule::Period(period), Some(last)) => {
                let slack = period / 4;
                // The limit only matters if the last run had a longer period.
                let due = last.nominal.min(last.tick + slack) + period;
                if fired + slack < due {
                    return None;
                }
                (fired, due.max(fired))
            }
        };
        Some(DoneMark {
            tick,
            nominal,
            success: last.and_then(|last| last.success),
        })
    }

    pub(super) fn to_record(self) -> Record {
        let (started, finished) = self.success.unwrap_or_default();
        Record {
            version: (self.tick, finished),
            text: format!("{} {started}", self.nominal),
        }
    }

    pub(super) fn from_record(record: &Record) -> Option<Self> {
        let (tick, finished) = record.version;
        let mut numbers = record.text.split(' ').map(str::parse::<u64>);
        let (nominal, started) = (numbers.next()?.ok()?, numbers.next()?.ok()?);
        Some(DoneMark {
            tick,
            nominal,
            success: (finished > 0).then_some((started, finished)),
        })
    }
}

pub(super) fn record_of(reply: &NodeReply) -> Option<&Record> {
    match reply {
        Ok(AdminReply::Record(record)) => record.as_ref(),
        _ => None,
    }
}

/// The latest successful run in the nodes' replies to a read of the done mark.
pub(crate) fn last_run(replies: &[NodeReply]) -> Option<LastRun> {
    let latest = replies.iter().filter_map(record_of).max()?;
    let (started, finished) = DoneMark::from_record(latest)?.success?;
    let time = |millis| SystemTime::UNIX_EPOCH.checked_add(Duration::from_millis(millis));
    Some(LastRun {
        started: time(started)?,
        finished: time(finished)?,
    })
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    const PERIOD: u64 = 1_000;

    /// The calls that run, of those at the given times.
    fn runs(calls: impl IntoIterator<Item = (u64, u64)>) -> Vec<u64> {
        let mut last = None;
        let is_due = |(period, fired)| {
            let mark = DoneMark::next(last, Schedule::Period(period), fired)?;
            last = DoneMark::from_record(&mark.to_record());
            Some(fired)
        };
        calls.into_iter().filter_map(is_due).collect()
    }

    proptest! {
        /// The hosts of a tick get the lock in any order.
        #[test]
        fn timers_off_by_a_tenth_run_each_tick_once(
            phase in 0..PERIOD,
            ticks in vec(vec(prop_oneof![Just(0), Just(200), 0..=200_u64], 1..5), 1..40),
        ) {
            let start = |tick: usize| 5_000 + phase + tick as u64 * PERIOD;
            let calls = ticks.iter().enumerate().flat_map(|(tick, hosts)| {
                hosts.iter().map(move |offset| (PERIOD, start(tick) + offset))
            });
            let first_hosts = ticks.iter().enumerate().map(|(tick, hosts)| start(tick) + hosts[0]);
            prop_assert_eq!(runs(calls), first_hosts.collect::<Vec<_>>());
        }
    }

    #[test]
    fn a_caller_that_asks_constantly_runs_once_per_period() {
        let calls = (0..4_000).map(|now| (PERIOD, now));
        assert_eq!(runs(calls), [0, 750, 1_750, 2_750, 3_750]);
    }

    #[test]
    fn missed_periods_are_not_made_up_for() {
        let calls = [0, 9_000, 9_001, 9_500, 10_000].map(|now| (PERIOD, now));
        assert_eq!(runs(calls), [0, 9_000, 10_000]);
    }

    #[test]
    fn a_shorter_period_takes_effect_at_once() {
        assert_eq!(runs([(1_000, 0), (1_000, 750), (20, 770)]), [0, 750, 770]);
    }

    #[test]
    fn a_scheduled_time_covers_itself_and_earlier_ones() {
        let last = DoneMark::next(None, Schedule::Time(60), 0);
        let is_due = |time| DoneMark::next(last, Schedule::Time(time), 0).is_some();
        assert_eq!([59, 60, 61].map(is_due), [false, false, true]);
    }
}
