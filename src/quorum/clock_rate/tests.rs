use proptest::prelude::*;

use super::*;

/// Reads `clock`, a function of the true seconds, with pauses of 100 ms. Each trip has its two delays in microseconds.
fn read(trips: &[(u64, u64)], clock: impl Fn(f64) -> f64) -> Vec<Reading> {
    let mut now = 0;
    let reading = |(there, back): &(u64, u64)| {
        let sent = now + 100_000;
        now = sent + there + back;
        let millis = (1e5 + clock((sent + there) as f64 / 1e6)) * 1e3;
        Reading {
            sent: Instant::from_nanos(sent * 1000),
            received: Instant::from_nanos(now * 1000),
            time: Duration::from_millis(millis as u64),
        }
    };
    trips.iter().map(reading).collect()
}

const FAST: [(u64, u64); 100] = [(100, 100); 100];

fn uneven_trips() -> impl Strategy<Value = Vec<(u64, u64)>> {
    let delay = || prop_oneof![6 => 10..500u64, 3 => 0..30_000u64, 1 => 0..900_000u64];
    prop::collection::vec((delay(), delay()), 10..80)
}

fn contains(bounds: Bounds, value: f64) -> bool {
    (bounds.low..=bounds.high).contains(&value)
}

fn tracked(readings: &[Reading]) -> Vec<Bounds> {
    let mut tracker = RateTracker::default();
    readings
        .iter()
        .filter_map(|reading| tracker.add(*reading, 0.01))
        .collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1000))]

    #[test]
    fn true_clock_raises_no_alarm(trips in uneven_trips()) {
        let readings = read(&trips, |now| now);
        let found = analyse(&readings).unwrap();
        prop_assert_eq!((found.rate.at_least(), found.step), (0.0, None));
        prop_assert!(tracked(&readings).iter().all(|rate| rate.at_least() == 0.0));
    }

    #[test]
    fn bounds_contain_the_rate_despite_a_step(
        trips in uneven_trips(),
        rate in -0.1..0.1f64,
        step in prop_oneof![Just(0.0), -0.05..0.05f64, -100.0..100.0f64],
        at in 0.0..10.0f64,
    ) {
        let readings = read(&trips, |now| now * (1.0 + rate) + if now > at { step } else { 0.0 });
        let found = analyse(&readings).unwrap();
        prop_assert!(found.step.is_none_or(|bounds| contains(bounds, step)), "{found:?}");
        for bounds in tracked(&readings).into_iter().chain(sustained(&readings)).chain([found.rate]) {
            prop_assert!(contains(bounds, rate), "{bounds:?}");
        }
    }
}

#[test]
fn one_slow_reply_leaves_a_rate() {
    for slow in 0..10 {
        let mut trips = [(10, 10); 10];
        trips[slow] = (900_000, 900_000);
        let found = analyse(&read(&trips, |now| now * 1.08)).unwrap();
        assert!(contains(found.rate, 0.08), "{slow}: {found:?}");
    }
}

#[test]
fn step_is_found_between_any_two_readings() {
    for after in 1..100 {
        let at = f64::from(after) * 0.1002 + 0.05;
        let found = analyse(&read(&FAST, |now| if now > at { now + 0.02 } else { now })).unwrap();
        assert!(contains(found.step.unwrap(), 0.02), "{after}: {found:?}");
        assert!(found.rate.at_most() < 0.002, "{after}: {found:?}");
    }
}

#[test]
fn slew_that_begins_late_is_a_rate() {
    let found = analyse(&read(&FAST, |now| now + (now - 7.0).max(0.0) * 0.08)).unwrap();
    assert!(
        found.rate.at_least() > 0.07 && found.step.is_none(),
        "{found:?}"
    );
}

#[test]
fn repeated_steps_add_up_to_a_rate() {
    let found = analyse(&read(&FAST, |now| now + now.floor() * 0.05)).unwrap();
    assert!(
        found.rate.at_least() > 0.035 && found.step.is_some(),
        "{found:?}"
    );
}

#[test]
fn tracker_follows_a_slew_to_its_end() {
    let rates = tracked(&read(&FAST, |now| now - now.min(5.0) * 0.02));
    assert!(rates[0].at_least() > 0.018, "{rates:?}");
    assert_eq!(rates.last().unwrap().at_least(), 0.0);
}

/// Round trips of 10 ms blur a rate near the allowance for over half a minute, but not a rate of 8 %.
#[test]
fn large_drift_is_tracked_early_over_a_slow_link() {
    let estimates = |rate: f64| tracked(&read(&[(5_000, 5_000); 80], |now| now * (1.0 + rate)));
    assert!(estimates(0.08)[0].at_least() > 0.06);
    assert_eq!(estimates(0.008), []);
}

/// Over one second, round trips of 40 ms would hide a rate of 0.8 %.
#[test]
fn tracker_measures_a_distant_clock_precisely() {
    let mut tracker = RateTracker::default();
    let readings = read(&[(20_000, 20_000); 1500], |time| time * 1.008);
    let rate = readings
        .into_iter()
        .find_map(|reading| tracker.add(reading, 0.01));
    assert!(rate.unwrap().at_least() > 0.005, "{rate:?}");
}
