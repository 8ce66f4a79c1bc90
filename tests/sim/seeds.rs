//! Runs many seeds, and prints the timeline of a seed that violates an invariant.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorumlock::testing::world::World;

/// Counters of one or more runs.
#[derive(Clone, Copy, Debug, Default)]
pub struct Tally {
    pub granted: u64,
    pub faults: u64,
    pub steps: u64,
    /// The events at all nodes and on their connections.
    pub events: u64,
}

/// Creates the world for a seed. The flag says whether the world keeps a log.
pub type Make = fn(u64, bool) -> World;

/// The variable that selects a single seed, whose timeline is then printed.
const SEED: &str = "QUORUMLOCK_SEED";

/// The variable that says with which seed to begin.
const FIRST: &str = "QUORUMLOCK_FIRST_SEED";

/// The variable that says how many seeds of the swarm to run.
const SEEDS: &str = "QUORUMLOCK_SEEDS";

fn number(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok()?;
    Some(text.parse().unwrap())
}

/// Whether a single seed is replayed. What a whole sample must cover cannot be asked of it.
pub fn is_replay() -> bool {
    number(SEED).is_some()
}

/// The number of seeds: `QUORUMLOCK_SEEDS` if it is set, otherwise `long` in the full tier and `short` below it.
pub fn count(short: u64, long: u64) -> u64 {
    number(SEEDS).unwrap_or(support::pick(short, long))
}

/// How late a sleep may end in a busy world.
pub const SLACK: Duration = Duration::from_millis(2);

/// Makes the world busy for three seeds in seven. That period is prime to those by which tests choose their nodes.
pub fn busy_by_seed(world: World, seed: u64) -> World {
    if seed % 7 < 3 {
        world.set_slack(SLACK);
    }
    world
}

/// Whether sleeps end together, so that calls, drops, cancellations, replies and timers fall into one step of a client.
/// That finds little unless several tasks of one client want the same lock, so the workloads then add tasks.
pub fn is_busy(world: &World) -> bool {
    !world.slack().is_zero()
}

/// Draws a pause or a hold of up to `most`. In a busy world, most of them last only a few milliseconds.
pub fn draw_pause(world: &World, most: Duration) -> Duration {
    let is_short = is_busy(world) && world.chance(8) > 0;
    world.span(Duration::ZERO, if is_short { 2 * SLACK } else { most })
}

/// Runs `seeds` seeds, two at a time. If any fail, panics with the timeline of the first, the errors of all, and a
/// command that replays one. `test` is the test filter in that command.
pub fn all_pass(
    test: &str,
    seeds: u64,
    make: Make,
    run: impl Fn(&World) -> Result<Tally, String> + Sync,
) -> Tally {
    let replay = |seed| {
        let world = busy_by_seed(make(seed, true), seed);
        let outcome = caught(|| run(&world));
        println!("{}", world.log());
        outcome
    };
    if let Some(seed) = number(SEED) {
        return replay(seed).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
    }
    let start = number(FIRST).unwrap_or(0);
    // A test may also fail by what the whole sample lacks, and only this line then tells how to repeat it.
    println!("{test}: {FIRST}={start} {SEEDS}={seeds}");
    let (failures, tally) = run_seeds(start, seeds, usize::MAX, make, &run);
    let Some(&first) = failures.keys().next() else {
        return tally;
    };
    let _ = replay(first);
    panic!(
        "{} of {seeds} seeds fail: {failures:#?}\nto see one again:\n  {SEED}={first} cargo test \
         --all-features --test sim {test} -- --nocapture",
        failures.len()
    )
}

/// Turns a panic into an error, so that it ends only its own seed.
pub fn caught<T>(run: impl FnOnce() -> Result<T, String>) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|_| Err("a panic, shown above".into()))
}

/// Runs `seeds` seeds from `first` on, until one violates an invariant. Returns that seed with its error, and the
/// summed counters of the seeds that passed.
pub fn search(
    first: u64,
    seeds: u64,
    make: Make,
    run: impl Fn(&World) -> Result<Tally, String> + Sync,
) -> (Option<(u64, String)>, Tally) {
    let (mut failures, tally) = run_seeds(first, seeds, 1, make, run);
    (failures.pop_first(), tally)
}

fn run_seeds(
    first: u64,
    seeds: u64,
    max_failures: usize,
    make: Make,
    run: impl Fn(&World) -> Result<Tally, String> + Sync,
) -> (BTreeMap<u64, String>, Tally) {
    let end = first.saturating_add(seeds);
    let next = AtomicU64::new(first);
    let found = Mutex::new(BTreeMap::new());
    let sum = Mutex::new(Tally::default());
    let work = || {
        while found.lock().unwrap().len() < max_failures {
            let seed = next.fetch_add(1, Ordering::SeqCst);
            if seed >= end {
                break;
            }
            match caught(|| run(&busy_by_seed(make(seed, false), seed))) {
                Ok(tally) => {
                    let mut sum = sum.lock().unwrap();
                    sum.granted += tally.granted;
                    sum.steps += tally.steps;
                    sum.events += tally.events;
                    sum.faults += tally.faults;
                }
                Err(error) => {
                    found.lock().unwrap().insert(seed, error);
                }
            }
        }
    };
    std::thread::scope(|scope| {
        scope.spawn(work);
        scope.spawn(work);
    });
    (found.into_inner().unwrap(), sum.into_inner().unwrap())
}

#[test]
fn every_failing_seed_is_reported() {
    let make = |seed, logged| World::new(seed, 1 + seed as usize % 3, logged);
    let (failures, _) = run_seeds(0, 6, usize::MAX, make, |world| match world.nodes() {
        1 => Ok(Tally::default()),
        2 => Err("an error".into()),
        _ => panic!("a panic"),
    });
    assert_eq!(Vec::from_iter(failures.into_keys()), [1, 2, 4, 5]);
}
