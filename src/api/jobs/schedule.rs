//! Decides whether a call of a job runs or is skipped, and which tick (scheduled occurrence) the call belongs to (P35).
//!
//! This module does no I/O. Times are milliseconds since 1970.

use super::done_mark::{DoneMark, system_time};
use super::skip::{Skip, SkipReason};

/// The allowed error of a clock reading, in milliseconds. A mark is reported as dated in the future only if it is
/// further ahead than this, even if the job's period is very short.
const CLOCK_NOISE: u64 = 1_000;

/// Defines which calls of a job belong to the same tick, and so share one run.
#[derive(Clone, Copy, Debug)]
pub(super) enum Schedule {
    /// One run in each period of this length.
    Period(u64),
    /// One run for this scheduled time.
    Time(u64),
}

/// One call of a job.
#[derive(Clone, Copy, Debug)]
pub(super) struct Call {
    pub(super) schedule: Schedule,
    /// Tells this schedule from others under the same lock name: the period, or the id of a calendar.
    pub(super) schedule_id: Option<u64>,
    /// When the caller's timer fired.
    pub(super) fired: u64,
    /// The current time. It is later than `fired` if the call has waited for the lock.
    pub(super) now: u64,
}

impl Call {
    /// Decides the call, given the stored mark `last`. Returns the mark to store after a successful run, or the reason
    /// to skip the call.
    pub(super) fn decide(self, last: &DoneMark) -> Result<DoneMark, Skip> {
        let next = match self.schedule {
            Schedule::Time(time) if time > last.tick => DoneMark::at(time),
            Schedule::Time(_) => return Err(self.skip(last, None)),
            Schedule::Period(period) => match due_from(last, period) {
                due if self.fired >= due => self.next_tick(last, period),
                due => return Err(self.skip(last, Some(due))),
            },
        };
        Ok(DoneMark {
            success: last.success,
            schedule_id: self.schedule_id,
            ..next
        })
    }

    /// Whether `last` shows that a run for this call's tick, or a later one, has started.
    pub(super) fn has_started(self, last: &DoneMark) -> bool {
        let covers = |tick| match self.schedule {
            Schedule::Time(time) => time <= tick,
            Schedule::Period(period) => self.fired < tick + period - period / 4,
        };
        last.unfinished.is_some_and(covers) && !self.is_other(last.unfinished_schedule_id)
            || self.decide(last).is_err() && !self.is_other(last.schedule_id)
    }

    /// Whether `stored` is known to be the id of another schedule than this call's.
    fn is_other(self, stored: Option<u64>) -> bool {
        self.schedule_id
            .zip(stored)
            .is_some_and(|(own, stored)| own != stored)
    }

    fn next_tick(self, last: &DoneMark, period: u64) -> DoneMark {
        // A call that follows an unfinished tick too closely to be the next tick is a retry, and takes the time of the
        // unfinished tick. If the retry were recorded with its own, later time, the next regular tick would look too
        // early and be skipped.
        let is_repeated = |tick: &u64| (*tick..tick + period - period / 4).contains(&self.fired);
        let own = last.unfinished.filter(is_repeated).unwrap_or(self.fired);
        // If whole periods passed while the call waited for the lock, record the run for the latest of those ticks. The
        // hosts that wait with those ticks then skip them.
        let tick = own + self.now.saturating_sub(own) / period * period;
        let on_time = match last.tick {
            0 => tick,
            _ => nominal(last, period) + period,
        };
        DoneMark {
            nominal: on_time.max(tick),
            called: self.fired,
            // The new mark must be later than the last one. That is already true unless the job's schedule was changed,
            // in which case an unfinished tick can be older than `last.tick`.
            ..DoneMark::at(tick.max(last.tick + 1))
        }
    }

    fn skip(self, last: &DoneMark, next_due: Option<u64>) -> Skip {
        let started = last.success.map_or(0, |(started, _)| started);
        let reason = match self.schedule {
            Schedule::Time(time) if time == last.tick => SkipReason::SameTick,
            Schedule::Time(_) if last.is_in_future(self.now) => SkipReason::FutureMark,
            Schedule::Time(_) => SkipReason::Superseded,
            Schedule::Period(period) => {
                let is_near = |time: u64| time.abs_diff(self.fired) <= period / 4;
                let latest = last.tick.max(started);
                if latest > self.now + CLOCK_NOISE.max(period / 4) {
                    SkipReason::FutureMark
                } else if is_near(last.tick) || is_near(last.called) {
                    SkipReason::SameTick
                } else if self.fired <= latest {
                    SkipReason::Superseded
                } else {
                    SkipReason::TooSoon
                }
            }
        };
        let is_other = reason != SkipReason::FutureMark && self.is_other(last.schedule_id);
        Skip {
            reason: if is_other {
                SkipReason::OtherSchedule
            } else {
                reason
            },
            tick: system_time(last.tick),
            last_run: last.last_run(),
            next_due: next_due.map(system_time),
        }
    }
}

/// Returns the earliest time at which a call runs the job again, given the stored mark `last`.
///
/// If timers are off by up to a tenth of the period, the calls for one tick are at most 0.2 periods apart, and the
/// calls for consecutive ticks at least 0.8 periods. So a threshold of 0.75 periods separates two ticks.
fn due_from(last: &DoneMark, period: u64) -> u64 {
    if last.tick == 0 {
        return 0;
    }
    let next_tick = last.tick + period - period / 4;
    // As in the generic cell rate algorithm, an early run counts as if it had been on time. This limits a host that
    // calls constantly to one run per period. Half a period of slack ensures that a single early run never delays the
    // next run.
    let rate = nominal(last, period) + period - period / 2;
    // If the last run was a late retry, calls that other hosts made within a fifth of a period are retries of the same
    // tick, and must not run.
    let same_call = last.called + period / 5 + 1;
    // A run covers the calls that were made before it started.
    let started = last.success.map_or(0, |(started, _)| started + 1);
    next_tick.max(rate).max(same_call).max(started)
}

/// The time at which the last tick would have fired on an exact schedule, capped at half a period after the actual
/// tick. The cap matters only if the last run was configured with a longer period.
fn nominal(last: &DoneMark, period: u64) -> u64 {
    last.nominal.min(last.tick + period / 2)
}

#[cfg(test)]
mod tests;
