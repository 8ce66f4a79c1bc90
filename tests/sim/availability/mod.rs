//! Availability as an invariant. A client that refuses every call passes all checks of safety, so these worlds check
//! the opposite, during the faults, with realistic settings and times:
//!
//! - A call on a free lock, or with a valid ticket, succeeds soon after a quorum is usable.
//! - A call that fails does so on time, with the right error, and leaves no key.
//! - A holder keeps its lock if it was running, and a quorum could have confirmed it before its deadline.
//! - `release` and `close` report what has happened on the nodes.
//! - No lock has two holders, or is granted by nodes without a vote.
//!
//! `operations.rs` does what administrators and networks do, and `workload.rs` what services do. Both write the truth
//! into a [`History`]. After the run, the judge demands a [`Cause`] for each failure. It knows the manual's rules, and
//! nothing of the client's state.

mod history;
mod judge;
mod operations;
mod settings;
mod workload;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Mutex;
use std::time::Duration;

use quorumlock::Held;
use quorumlock::testing::world::World;

use crate::common::ms;
use crate::seeds::{self, Tally};
use history::{Comeback, History};
use judge::{Cause, Judge};
use operations::Operation;
use settings::Settings;

const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn pick<T: Copy>(world: &World, choices: &[T]) -> T {
    choices[world.chance(choices.len() as u64) as usize]
}

/// One world with its settings, and what has happened in it.
struct Site {
    world: World,
    settings: Settings,
    history: RefCell<History>,
    /// A view of the guard of each hold in the history.
    guards: RefCell<Vec<Held>>,
}

impl Site {
    fn draw(world: &World, operations: &[Operation]) -> Rc<Site> {
        let settings = Settings::draw(world);
        for node in 0..world.nodes() {
            let server = world.server(node);
            let latency = world.span(settings.round_trip / 20, settings.round_trip / 2);
            server.latency(latency * 4 / 5, latency);
            server.append_only(true);
            // A replaced server keeps its rate, so beside it a slewed clock would seem to have jumped.
            if operations.contains(&Operation::InTurn(Comeback::Replaced)) {
                server.run_fast(world.chance(1_001) as i64 - 500);
            } else {
                world.spawn_outside(operations::slew(
                    world.clone(),
                    node,
                    settings.clock_error(),
                ));
            }
        }
        world.note(|| format!("{settings:?}"));
        Rc::new(Site {
            world: world.clone(),
            settings,
            history: RefCell::default(),
            guards: RefCell::default(),
        })
    }

    /// Sleeps for a random time of at most `most`.
    async fn pause(&self, most: Duration) {
        self.world.sleep(self.world.span(ms(0), most)).await;
    }
}

/// Carries out a few operations, seconds to hours apart, with or without clients at work.
async fn operate(site: Rc<Site>, operations: &'static [Operation]) {
    let world = &site.world;
    // The set is in use before the first operation.
    workload::job(&site, ms(0)).await;
    let services: Vec<_> = (0..pick(world, &[0, 1, 2, 2]))
        .map(|_| workload::start(&site))
        .collect();
    for _ in 0..1 + world.chance(3) {
        let operation = pick(world, operations);
        let unattended = operation.restarts() && world.chance(5) == 0;
        if unattended {
            operation.run(&site).await;
            site.pause(secs(pick(world, &[100, 7_200]))).await;
        }
        workload::during(&site, &services, async {
            site.pause(secs(20)).await;
            if !unattended {
                let beside = async {
                    if world.chance(3) == 0 {
                        site.pause(secs(30)).await;
                        pick(world, Operation::TRANSIENT).run(&site).await;
                    }
                };
                futures::join!(operation.run(&site), beside);
            }
            if operation.restarts() {
                site.pause(site.settings.restart_delay() * 2).await;
            }
        })
        .await;
        site.pause(secs(pick(world, &[5, 3_600]))).await;
    }
}

/// Runs the seeds, and returns how often each cause excused a failure.
fn check(test: &str, operations: &'static [Operation]) -> BTreeMap<Cause, u64> {
    let causes = Mutex::new(BTreeMap::new());
    let make = |seed, logged| World::new(seed, [3, 5][seed as usize % 2], logged);
    // Fewer seeds miss some of the planted faults.
    let count = seeds::count(30, 1_000);
    let tally = seeds::all_pass(test, count, make, |world| {
        let site = Site::draw(world, operations);
        let task = world.spawn_outside(operate(Rc::clone(&site), operations));
        let ran = world.run_until(&task, secs(86_400));
        world.end();
        ran?;
        world.offence().map_or(Ok(()), Err)?;
        let history = site.history.borrow();
        for cause in Judge::new(&site.settings, &history).causes()? {
            *causes.lock().unwrap().entry(cause).or_insert(0) += 1;
        }
        let granted = history.holds.len() as u64;
        Ok(Tally {
            granted,
            ..Tally::default()
        })
    });
    let causes = causes.into_inner().unwrap();
    println!(
        "{test}: {count} seeds, {} grants, failures: {causes:?}",
        tally.granted
    );
    // Worlds in which most calls have an excuse would test nothing.
    assert!(
        seeds::is_replay() || tally.granted > causes.values().sum(),
        "{causes:?}"
    );
    causes
}

#[support::tier(standard, "runs many seeds")]
#[test]
fn restarts_with_data() {
    let causes = check("availability::restarts_with_data", Operation::WITH_DATA);
    assert!(
        seeds::is_replay() || causes.contains_key(&Cause::NoVote),
        "{causes:?}"
    );
}

#[support::tier(standard, "runs many seeds")]
#[test]
fn restarts_without_data() {
    let causes = check(
        "availability::restarts_without_data",
        Operation::WITHOUT_DATA,
    );
    assert!(
        seeds::is_replay() || causes.contains_key(&Cause::NoVote),
        "{causes:?}"
    );
}

#[support::tier(standard, "runs many seeds")]
#[test]
fn empty_majority() {
    // With nothing but total outages, most calls would have an excuse.
    let operations = &[Operation::EmptyMajority, Operation::BadLookups];
    check("availability::empty_majority", operations);
}

#[support::tier(standard, "runs many seeds")]
#[test]
fn busy_servers_and_bad_networks() {
    let causes = check(
        "availability::busy_servers_and_bad_networks",
        Operation::TRANSIENT,
    );
    assert!(
        seeds::is_replay() || causes.contains_key(&Cause::Slow),
        "{causes:?}"
    );
    assert!(!causes.contains_key(&Cause::NoVote), "{causes:?}");
}

#[test]
fn manual_lists_every_cause() {
    let manual = include_str!("../../../docs/guarantees.md");
    let section = manual
        .split("\n## ")
        .find(|section| section.starts_with("When a call fails"));
    let rows = section
        .unwrap()
        .lines()
        .filter_map(|line| line.strip_prefix("| **")?.split("**").next());
    assert_eq!(rows.collect::<Vec<_>>(), Cause::ALL.map(Cause::title));
}
