use proptest::collection::vec;
use proptest::prelude::*;

use super::*;

const PERIOD: u64 = 1_000;
const START: u64 = 1_000_000;

/// A fake store for one job's done mark, which is encoded and decoded at each write. Times are relative to [`START`].
#[derive(Default)]
struct Store(DoneMark);

impl Store {
    /// Simulates a call whose timer fired at `fired` and that gets the lock at `now`. Returns the skip reason, or
    /// `None` if the job ran.
    fn call(&mut self, period: u64, fired: u64, now: u64, succeeds: bool) -> Option<SkipReason> {
        let (schedule, fired, now) = (Schedule::Period(period), START + fired, START + now);
        let call = Call {
            schedule,
            schedule_id: Some(period),
            fired,
            now,
        };
        let mut mark = self.0;
        match call.decide(&mark) {
            Err(skip) => return Some(skip.reason),
            Ok(next) if succeeds => {
                let success = Some((now, now));
                mark = DoneMark { success, ..next };
            }
            Ok(next) => mark.unfinished = Some(next.tick),
        }
        self.0 = DoneMark::from_record(&mark.to_record()).unwrap();
        None
    }

    fn runs(&mut self, time: u64) -> bool {
        self.call(PERIOD, time, time, true).is_none()
    }
}

/// Calls the job at each of the given times, and returns the times at which it ran.
fn runs(calls: impl IntoIterator<Item = u64>) -> Vec<u64> {
    let mut store = Store::default();
    calls.into_iter().filter(|time| store.runs(*time)).collect()
}

fn offset() -> impl Strategy<Value = u64> {
    prop_oneof![Just(0), Just(200), 0..=200_u64]
}

proptest! {
    /// For each tick, up to four hosts call within a fifth of a period, and get the lock in any order. Only the first
    /// host must run the job.
    #[test]
    fn job_runs_once_per_tick_with_ten_percent_timer_error(ticks in vec(vec(offset(), 1..5), 1..40)) {
        let mut store = Store::default();
        for (tick, hosts) in (0..).zip(ticks) {
            for (place, offset) in hosts.into_iter().enumerate() {
                let time = tick * PERIOD + offset;
                let expected = (place > 0).then_some(SkipReason::SameTick);
                prop_assert_eq!(store.call(PERIOD, time, time, true), expected);
            }
        }
    }

    /// Some runs fail and are retried, at least a fifth of a period before the next tick's earliest timer. Each retry
    /// must run, and so must each following tick.
    #[test]
    fn retry_of_failed_job_does_not_suppress_the_next_tick(
        ticks in vec((offset(), proptest::option::of(200..799_u64)), 1..40),
    ) {
        let mut store = Store::default();
        for (tick, (offset, repeat)) in (0..).zip(ticks) {
            let time = tick * PERIOD + offset;
            prop_assert_eq!(store.call(PERIOD, time, time, repeat.is_none()), None);
            if let Some(repeat) = repeat {
                prop_assert!(store.runs(tick * PERIOD + repeat.min(offset + 749)));
            }
        }
    }

    #[test]
    fn job_runs_respect_minimum_gap_and_average_rate(gaps in vec(0..900_u64, 1..200)) {
        let times = gaps.into_iter().scan(0, |time, gap| {
            *time += gap;
            Some(*time)
        });
        let runs = runs(times);
        prop_assert!(runs.windows(2).all(|pair| pair[1] - pair[0] >= 750));
        let span = runs[runs.len() - 1] - runs[0];
        prop_assert!((runs.len() as u64 - 1) * PERIOD <= span + PERIOD / 2);
    }
}

#[test]
fn job_called_constantly_runs_once_per_period() {
    assert_eq!(runs(0..4_000), [0, 750, 1_500, 2_500, 3_500]);
}

/// A manual run happens 0.23 periods after a regular tick time. The timer then fires on time three times, and once a
/// tenth of a period early. Every call must run.
#[test]
fn off_schedule_job_run_does_not_suppress_later_ticks() {
    let calls = [230, 1_000, 2_000, 3_000, 3_900];
    assert_eq!(runs(calls), calls);
}

#[test]
fn job_does_not_catch_up_on_missed_periods() {
    assert_eq!(runs([0, 9_000, 9_001, 9_500, 10_000]), [0, 9_000, 10_000]);
}

#[test]
fn ticks_queued_behind_a_stuck_job_run_only_once() {
    for order in [[1, 2, 3, 4, 5], [3, 5, 1, 4, 2], [5, 4, 3, 2, 1]] {
        let mut store = Store::default();
        assert!(store.runs(0));
        let skips = order.map(|tick| store.call(PERIOD, tick * PERIOD, 5_350, true));
        assert_eq!(skips.iter().filter(|skip| skip.is_none()).count(), 1);
        assert!(store.runs(5_900), "the next tick is due as usual");
    }
}

#[test]
fn shorter_period_takes_effect_at_once() {
    let mut store = Store::default();
    assert!(store.runs(0) && store.runs(750));
    assert_eq!(store.call(20, 770, 770, true), None);
}

#[test]
fn skipped_periodic_job_reports_the_reason() {
    let mut store = Store::default();
    assert!(store.runs(10_000));
    for (fired, now, reason) in [
        (10_200, 10_200, SkipReason::SameTick),
        (10_500, 10_500, SkipReason::TooSoon),
        (9_000, 10_100, SkipReason::Superseded),
        (5_000, 5_000, SkipReason::FutureMark),
    ] {
        assert_eq!(store.call(PERIOD, fired, now, true), Some(reason));
    }
}

#[test]
fn scheduled_job_is_skipped_for_same_or_earlier_time() {
    let last = DoneMark::at(START);
    let reason = |time, now| {
        let call = Call {
            schedule: Schedule::Time(time),
            schedule_id: None,
            fired: now,
            now,
        };
        call.decide(&last).err().map(|skip| skip.reason)
    };
    assert_eq!(reason(START + 1, START), None);
    assert_eq!(reason(START, 1), Some(SkipReason::SameTick));
    assert_eq!(reason(START - 1, START), Some(SkipReason::Superseded));
    assert_eq!(reason(1, 1), Some(SkipReason::FutureMark));
}

#[test]
fn mark_of_another_period_is_reported() {
    let mut store = Store::default();
    assert!(store.runs(0));
    assert_eq!(
        store.call(7 * PERIOD, 0, 0, true),
        Some(SkipReason::OtherSchedule)
    );
    // A client of version 0.1.2 stores no id.
    store.0.schedule_id = None;
    assert_eq!(
        store.call(7 * PERIOD, 0, 0, true),
        Some(SkipReason::SameTick)
    );
}
