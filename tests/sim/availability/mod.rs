//! Availability as an invariant. A client that refuses every call passes all checks of safety, so these worlds check
//! the opposite, during the faults, with default settings and realistic times:
//!
//! - A call on a free lock succeeds if a quorum was usable for long enough during its wait.
//! - A holder keeps its lock if it was running, and a quorum could have confirmed it before its deadline.
//! - A failed call leaves no key once the bytes that it sent have arrived.
//! - No lock has two holders.
//!
//! `operations.rs` does what administrators and networks do, and `workload.rs` what services do. Both write the truth
//! into a [`History`]. After the run, `judge.rs` demands a [`Cause`] for each failure. It knows the manual's rules, and
//! nothing of the client's state.

mod history;
mod judge;
mod operations;
mod workload;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Mutex;
use std::time::Duration;

use quorumlock::testing::world::World;
use quorumlock::{Config, RestartGuard};

use crate::common::{ms, restart_delay};
use crate::seeds::{self, Tally};
use history::History;
use judge::{Cause, Judge};
use operations::Operation;

const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn pick<T: Copy>(world: &World, choices: &[T]) -> T {
    choices[world.chance(choices.len() as u64) as usize]
}

/// One world with its settings, and what has happened in it.
struct Site {
    world: World,
    ttl: Duration,
    guard: RestartGuard,
    /// The longest round trip to any node.
    round_trip: Duration,
    history: RefCell<History>,
}

impl Site {
    fn draw(world: &World) -> Rc<Site> {
        let ttl = secs(pick(world, &[1, 3, 10, 10, 10, 30, 60, 600]));
        // The default `node_timeout` is a twentieth of the TTL, and must leave room for a round trip.
        let round_trip = ms(pick(world, &[1, 20, 180])).min(ttl / 50);
        for node in 0..world.nodes() {
            let server = world.server(node);
            let latency = world.span(round_trip / 20, round_trip / 2);
            server.latency(latency * 4 / 5, latency);
            server.append_only(true);
            server.run_fast(world.chance(1_001) as i64 - 500);
        }
        let guard = pick(
            world,
            &[
                RestartGuard::Auto,
                RestartGuard::Auto,
                RestartGuard::TrustAof,
                RestartGuard::TrustAof,
                RestartGuard::Strict,
            ],
        );
        world.note(|| format!("ttl {ttl:?}, {guard:?}, round trips up to {round_trip:?}"));
        Rc::new(Site {
            world: world.clone(),
            ttl,
            guard,
            round_trip,
            history: RefCell::default(),
        })
    }

    fn max_ttl(&self) -> Duration {
        self.ttl.max(secs(60))
    }

    fn restart_delay(&self) -> Duration {
        restart_delay(self.max_ttl())
    }

    fn config(&self) -> Config {
        let config = self.world.cluster().config().restart_guard(self.guard);
        config.ttl(self.ttl).max_ttl(self.max_ttl())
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
    workload::job(&site).await;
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
                site.pause(site.restart_delay() * 2).await;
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
    // A seed takes seconds in a debug build, and the standard tier has a budget.
    let count = seeds::count(10, 1_000);
    let tally = seeds::all_pass(test, count, make, |world| {
        let site = Site::draw(world);
        let task = world.spawn_outside(operate(Rc::clone(&site), operations));
        let ran = world.run_until(&task, secs(86_400));
        world.end();
        ran?;
        world.offence().map_or(Ok(()), Err)?;
        let history = site.history.borrow();
        for cause in Judge::new(&site, &history).causes()? {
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
    assert!(tally.granted > causes.values().sum(), "{causes:?}");
    causes
}

#[test]
fn restarts_with_data() {
    let causes = check("availability::restarts_with_data", Operation::WITH_DATA);
    assert!(causes.contains_key(&Cause::NoVote), "{causes:?}");
}

#[test]
fn restarts_without_data() {
    let causes = check(
        "availability::restarts_without_data",
        Operation::WITHOUT_DATA,
    );
    assert!(causes.contains_key(&Cause::NoVote), "{causes:?}");
}

#[test]
fn busy_servers_and_bad_networks() {
    let causes = check(
        "availability::busy_servers_and_bad_networks",
        Operation::TRANSIENT,
    );
    assert!(causes.contains_key(&Cause::Slow), "{causes:?}");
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
