//! Runs many seeds, and prints the timeline of a seed that violates an invariant.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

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

/// The number of seeds: `QUORUMLOCK_SEEDS` if it is set, otherwise `long` in the full tier and `short` below it.
pub fn count(short: u64, long: u64) -> u64 {
    number(SEEDS).unwrap_or(support::pick(short, long))
}

/// Runs `seeds` seeds, two at a time. If a seed fails, panics with its timeline and a command that replays it. `test`
/// is the test filter in that command.
pub fn all_pass(
    test: &str,
    seeds: u64,
    make: Make,
    run: impl Fn(&World) -> Result<Tally, String> + Sync,
) -> Tally {
    let show = |seed| {
        let world = make(seed, true);
        let outcome = run(&world);
        panic!(
            "seed {seed}: {outcome:?}\n{}\nto see this again:\n  {SEED}={seed} cargo test \
             --all-features --test sim {test}",
            world.log()
        )
    };
    if let Some(seed) = number(SEED) {
        show(seed);
    }
    let first = number(FIRST).unwrap_or(0);
    let (found, tally) = search(first, seeds, make, &run);
    if let Some((seed, _)) = found {
        show(seed);
    }
    tally
}

/// Runs `seeds` seeds from `first` on, until one violates an invariant. Returns that seed with its error, and the
/// summed counters of the seeds that passed.
pub fn search(
    first: u64,
    seeds: u64,
    make: Make,
    run: impl Fn(&World) -> Result<Tally, String> + Sync,
) -> (Option<(u64, String)>, Tally) {
    let end = first.saturating_add(seeds);
    let next = AtomicU64::new(first);
    let found = Mutex::new(None);
    let sum = Mutex::new(Tally::default());
    let work = || {
        while found.lock().unwrap().is_none() {
            let seed = next.fetch_add(1, Ordering::SeqCst);
            if seed >= end {
                break;
            }
            match run(&make(seed, false)) {
                Ok(tally) => {
                    let mut sum = sum.lock().unwrap();
                    sum.granted += tally.granted;
                    sum.steps += tally.steps;
                    sum.events += tally.events;
                    sum.faults += tally.faults;
                }
                Err(error) => {
                    found.lock().unwrap().get_or_insert((seed, error));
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
