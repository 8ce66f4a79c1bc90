//! A service under random outages: no call fails or outlasts its wait, and locking resumes.

use std::cell::Cell;
use std::rc::Rc;

use futures::future::select;
use quorumlock::FaultKind;
use quorumlock::testing::world::{Reset, Restart};

use super::*;
use crate::common::{connected, draw_ttl, heal, restart_delay, settings};
use crate::seeds::{self, Tally};

const NAMES: usize = 3;

/// By how much a call may exceed its wait. The verdict can take several rounds and a new connection.
const SLACK: Duration = ms(3_000);

/// The same while a round trip can take half of `node_timeout`, so that an acquisition can use all of its 2 s. A call may
/// need two in a row, with a read of the holder between them: the stand-in and then the lock, if the votes return,
/// or a fill's try and its repeat.
const SLOW_SLACK: Duration = ms(4_000).saturating_add(NODE_TIMEOUT);

#[support::tier(standard, "simulates a quarter of an hour")]
#[test]
fn service_survives_random_outages() {
    let make = |seed, logged| World::new(seed, [1, 3, 5][seed as usize % 3], logged);
    let seeds = seeds::count(9, 150);
    let tally = seeds::all_pass("service_survives", seeds, make, random_outages);
    assert!(seeds::is_replay() || tally.granted > 20 * seeds && tally.faults > 3 * seeds);
}

fn random_outages(world: &World) -> Result<Tally, String> {
    let latency = world.span(ms(1), ms(40));
    let slow_until = Rc::new(Cell::new(Duration::ZERO));
    let recover = || {
        heal(world);
        slow_until.set(slow_until.get().min(world.elapsed()));
        (0..world.nodes()).for_each(|node| world.server(node).latency(latency / 2, latency));
    };
    recover();
    let config = draw_retry(world, settings(world, TTL))
        .fencing(world.chance(3) > 0)
        .queue(world.chance(3) > 0);
    if world.chance(4) == 0 {
        (0..world.nodes()).for_each(|node| world.server(node).mute());
    }
    let clients = [(); 2].map(|()| connected(world, config.clone()));
    let workers: [[Rc<Cell<bool>>; NAMES]; 2] = Default::default();
    let (mut calls, mut tally) = (Vec::new(), Tally::default());
    let gap = world.span(ms(20), ms(1_500));
    // Further requests, each for a name of its own, arrive at this rate a second.
    let (rate, mut other_names) = (
        world.chance(support::pick(30, 300)) >> world.chance(6),
        NAMES..,
    );
    for _ in 0..80 {
        let (client, name) = (
            world.chance(2) as usize,
            world.chance(NAMES as u64) as usize,
        );
        calls.push(request(
            world,
            &clients[client],
            name,
            &workers[client][name],
            &slow_until,
        ));
        let pause = world.span(ms(0), gap);
        let others = (pause * rate as u32).as_secs() as u32;
        for name in other_names.by_ref().take(others as usize) {
            world.run_for(pause / (others + 1))?;
            let is_working = Rc::default();
            calls.push(request(world, &clients[0], name, &is_working, &slow_until));
        }
        world.run_for(pause / (others + 1))?;
        match world.chance(12) {
            0 => recover(),
            1 => {
                disturb(world, clients[client].0, &slow_until);
                tally.faults += 1;
            }
            _ => {}
        }
    }
    for call in calls {
        tally.granted += u64::from(world.run_until(&call, TTL)??);
    }
    recover();
    // The client is slow to dial a node again that has refused its password.
    world.run_for(ms(40_000))?;
    // A restart delay may begin only at an acquisition.
    for _ in 0..2 {
        clients.iter().for_each(|who| _ = run_job(world, who));
        world.run_for(restart_delay(TTL))?;
    }
    if !clients.iter().all(|who| run_job(world, who).is_locked) {
        return Err("locking has not resumed".into());
    }
    world.end();
    Ok(tally)
}

/// Gives most nodes a fault, usually the same one. A third of the faults are latency, up to twice `node_timeout`.
fn disturb(world: &World, process: ProcessId, slow_until: &Cell<Duration>) {
    let faults = 12;
    let latency = world.span(ms(1), NODE_TIMEOUT);
    let jitter = world.span(ms(0), latency);
    let usual = world.chance(faults);
    for node in 0..world.nodes() {
        let server = world.server(node);
        let fault = match world.chance(5) {
            0 => continue,
            1 => world.chance(faults),
            _ => usual,
        };
        world.note(|| format!("n{node} gets fault {fault}"));
        match fault {
            0 => server.kill(),
            1 => server.hang(),
            2 => server.restart(Restart::Empty),
            3 => server.fail_with(FaultKind::OutOfMemory),
            4 => server.fail_with(FaultKind::Busy),
            5 => server.fail_with(FaultKind::Auth),
            6 => world.link(process, node).reset(Reset::Before),
            7 => world.link(process, node).swallow(),
            _ => {
                server.latency(latency - jitter, latency);
                if latency > NODE_TIMEOUT / 4 {
                    slow_until.set(Duration::MAX);
                }
            }
        }
    }
}

/// Marks a name as being worked on by one client.
struct Working<'a>(&'a Cell<bool>);

impl Drop for Working<'_> {
    fn drop(&mut self) {
        self.0.set(false);
    }
}

/// Makes a random call, which may be cancelled. The task returns whether the work has begun.
fn request(
    world: &World,
    who: &Process,
    name: usize,
    is_working: &Rc<Cell<bool>>,
    slow_until: &Rc<Cell<Duration>>,
) -> Task<Result<bool, String>> {
    let wait = [ms(0), ms(100), ms(700), ms(5_000)][world.chance(4) as usize];
    let wait = world.span(wait / 2, wait);
    let lock = who.1.lock(format!("name-{name}")).wait(wait);
    let ttl = draw_ttl(world).min(TTL);
    let lock = lock.ttl(ttl);
    let (variant, lock) = match world.chance(6) {
        0 => ("attempts", lock.retry_attempts(2)),
        1 => ("label", lock.label("worker")),
        2 => ("minimum", lock.at_least(draw_ttl(world).min(TTL))),
        _ => ("plain", lock),
    };
    let (fills, called) = (world.chance(3) == 0, world.elapsed());
    let context = format!(
        "p{} name-{name} at {called:?}, {variant}, ttl {ttl:?}, wait {wait:?}, fills {fills}",
        who.0
    );
    let cancel_after = if world.chance(10) == 0 {
        world.span(ms(0), ms(700))
    } else {
        2 * TTL
    };
    let (clock, is_working, lock) = (world.clone(), Rc::clone(is_working), lock.fail_open());
    let slow_until = Rc::clone(slow_until);
    world.spawn(who.0, async move {
        let (began, failure) = (Cell::new(None), Cell::new(None));
        let work = |_| async {
            began.set(Some(clock.elapsed()));
            assert!(!is_working.replace(true), "{context}: two callers work");
            let _working = Working(&is_working);
            clock.sleep(clock.span(ms(0), ms(300))).await;
            Ok::<_, ()>(())
        };
        let call = Box::pin(async {
            let outcome = if fills {
                lock.fill_once(|| async { Ok(None) }, work).await
            } else {
                lock.run(work).await
            };
            failure.set(outcome.err());
        });
        select(call, Box::pin(clock.sleep(cancel_after))).await;
        let waited = began.get().unwrap_or(clock.elapsed()) - called;
        let slack = match slow_until.get() > called {
            true => SLOW_SLACK,
            false => SLACK,
        };
        match failure.take() {
            Some(error) if !error.is_contended() => {
                Err(format!("{context}: after {waited:?}: {error}"))
            }
            _ if waited > wait + slack => Err(format!("{context}: waited {waited:?}")),
            _ => Ok(began.get().is_some()),
        }
    })
}
