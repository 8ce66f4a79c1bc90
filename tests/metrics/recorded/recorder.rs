//! A recorder that stores every value that it receives.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Once, PoisonError};
use std::time::{Duration, Instant};

use quorumlock::testing::Clock;

use crate::facade::{
    Counter, CounterFn, Gauge, GaugeFn, Histogram, HistogramFn, Key, KeyName, Metadata, Recorder,
    SharedString, Unit, set_global_recorder,
};

/// The values of one series, in order. The value of a counter or gauge is their sum.
#[derive(Default)]
struct Series(Mutex<Vec<f64>>);

/// While this is set, recording a value panics.
pub static BROKEN: AtomicBool = AtomicBool::new(false);

/// The recorder is blocked while a test holds this mutex.
pub static STALL: Mutex<()> = Mutex::new(());

impl Series {
    fn push(&self, value: f64) {
        drop(lock(&STALL));
        assert!(!BROKEN.load(Ordering::SeqCst), "this recorder is broken");
        lock(&self.0).push(value);
    }
}

impl CounterFn for Series {
    fn increment(&self, value: u64) {
        self.push(value as f64);
    }

    fn absolute(&self, _: u64) {
        panic!("two clients of a process would overwrite each other");
    }
}

impl GaugeFn for Series {
    fn increment(&self, value: f64) {
        self.push(value);
    }

    fn decrement(&self, value: f64) {
        self.push(-value);
    }

    fn set(&self, _: f64) {
        panic!("two clients of a process would overwrite each other");
    }
}

/// A gauge that all clients of a process measure alike, so that they may overwrite each other.
struct Ratio(Arc<Series>);

impl GaugeFn for Ratio {
    fn increment(&self, value: f64) {
        self.0.push(value);
    }

    fn decrement(&self, value: f64) {
        self.0.push(-value);
    }

    fn set(&self, value: f64) {
        *lock(&self.0.0) = vec![value];
    }
}

impl HistogramFn for Series {
    fn record(&self, value: f64) {
        self.push(value);
    }
}

static ALL: Mutex<BTreeMap<String, Arc<Series>>> = Mutex::new(BTreeMap::new());
static DESCRIBED: Mutex<BTreeMap<String, (Option<Unit>, String)>> = Mutex::new(BTreeMap::new());

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

static CURRENT_TEST: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    /// The test during which this thread registered its first series.
    static OWN_TEST: usize = CURRENT_TEST.load(Ordering::SeqCst);
}

struct TestRecorder;

impl TestRecorder {
    fn series(key: &Key) -> Arc<Series> {
        let mut labels: Vec<_> = key
            .labels()
            .map(|label| format!("{}={}", label.key(), label.value()))
            .collect();
        labels.sort();
        let name = match labels.is_empty() {
            true => key.name().to_owned(),
            false => format!("{}{{{}}}", key.name(), labels.join(",")),
        };
        let mut all = lock(&ALL);
        if OWN_TEST.with(|test| *test != CURRENT_TEST.load(Ordering::SeqCst)) {
            return Arc::default();
        }
        Arc::clone(all.entry(name).or_default())
    }

    fn described(name: &KeyName, unit: Option<Unit>, help: &SharedString) {
        let about = (unit, help.to_string());
        lock(&DESCRIBED).insert(name.as_str().to_owned(), about);
    }
}

impl Recorder for TestRecorder {
    fn describe_counter(&self, name: KeyName, unit: Option<Unit>, help: SharedString) {
        TestRecorder::described(&name, unit, &help);
    }

    fn describe_gauge(&self, name: KeyName, unit: Option<Unit>, help: SharedString) {
        TestRecorder::described(&name, unit, &help);
    }

    fn describe_histogram(&self, name: KeyName, unit: Option<Unit>, help: SharedString) {
        TestRecorder::described(&name, unit, &help);
    }

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        Counter::from_arc(TestRecorder::series(key))
    }

    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        if key.name().ends_with("_ratio") {
            return Gauge::from_arc(Arc::new(Ratio(TestRecorder::series(key))));
        }
        Gauge::from_arc(TestRecorder::series(key))
    }

    fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::from_arc(TestRecorder::series(key))
    }
}

static INSTALL: Once = Once::new();
static TEST_LOCK: Mutex<()> = Mutex::new(());

/// Gives one test exclusive access to the recorded metrics: it holds a mutex, so tests run one at a time. Clients that
/// are left over from an earlier test do not interfere, because `start` removes their series, and they get no new ones.
pub struct Meters(#[allow(dead_code)] MutexGuard<'static, ()>);

impl Meters {
    /// Takes the mutex and clears all series. Call this before the test creates its first client.
    pub fn start() -> Meters {
        let turn = lock(&TEST_LOCK);
        INSTALL.call_once(|| set_global_recorder(TestRecorder).expect("no other recorder"));
        CURRENT_TEST.fetch_add(1, Ordering::SeqCst);
        lock(&ALL).clear();
        Meters(turn)
    }

    /// Removes a series, as an exporter does after its idle timeout.
    pub fn remove(&self, series: &str) {
        lock(&ALL).remove(series).expect("a registered series");
    }

    /// Returns the value of a counter or gauge. `series` is `name` or `name{label=value,…}`, with sorted labels.
    pub fn value(&self, series: &str) -> f64 {
        let found = self.shown(series);
        found.unwrap_or_else(|| panic!("no {series} in {:#?}", self.series()))
    }

    /// The value of a counter or gauge, or `None` if no client has registered the series yet.
    fn shown(&self, series: &str) -> Option<f64> {
        let all = lock(&ALL);
        all.get(series).map(|found| lock(&found.0).iter().sum())
    }

    /// Asserts that the series reaches `value` within ten seconds.
    pub fn await_value(&self, series: &str, value: f64) {
        self.until(|| self.shown(series) == Some(value), series);
    }

    /// Like `await_value`, but advances `clock` meanwhile, since a client reconnects only when its clock moves.
    pub fn await_value_advancing(&self, clock: &Clock, series: &str, value: f64) {
        let passes = || {
            clock.advance(Duration::from_millis(20));
            self.shown(series) == Some(value)
        };
        self.until(passes, series);
    }

    /// Every value of a histogram.
    pub fn values(&self, series: &str) -> Vec<f64> {
        let all = lock(&ALL);
        all.get(series)
            .map(|found| lock(&found.0).clone())
            .unwrap_or_default()
    }

    /// Asserts that a histogram has exactly these values within ten seconds.
    pub fn await_values(&self, series: &str, values: &[f64]) {
        self.until(|| self.values(series) == values, series);
    }

    /// Waits until a histogram has at least `count` values, and returns them.
    pub fn wait_for(&self, series: &str, count: usize) -> Vec<f64> {
        self.until(|| self.values(series).len() >= count, series);
        self.values(series)
    }

    pub fn until(&self, mut condition: impl FnMut() -> bool, what: &str) {
        let deadline = Instant::now() + Duration::from_secs(10);
        while !condition() {
            let seen = self.values(what);
            assert!(Instant::now() < deadline, "{what}: {seen:?}");
            std::thread::sleep(Duration::from_millis(2));
        }
    }

    /// The names of all series.
    pub fn series(&self) -> Vec<String> {
        lock(&ALL).keys().cloned().collect()
    }

    /// The name, unit and help text of each described metric.
    pub fn described(&self) -> Vec<(String, Option<Unit>, String)> {
        let all = lock(&DESCRIBED);
        let each = all.iter();
        each.map(|(name, (unit, help))| (name.clone(), *unit, help.clone()))
            .collect()
    }
}
