//! A single client uses the lock while connections and nodes fail in every way that loses no data. The lock is free
//! whenever this client has released it. So the client must never get `Contended`, must leave no key, and must acquire
//! the lock soon after the faults end.

use std::cell::Cell;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use futures::future::{Either, select};
use quorumlock::testing::world::{Dial, ProcessId, Reset, World};
use quorumlock::{AcquireError, Client, FaultKind, RestartGuard};

use crate::common::{JOB, acquiring, connected, heal, ms, run, settings, world};
use crate::invariants::{Seen, secrets};
use crate::seeds::{Tally, all_pass, count, is_replay};
use crate::swarm::{Plan, lossless_fault};

/// The TTL is so long that no key expires during the test.
const TTL: Duration = ms(60_000);

const NODE_TIMEOUT: Duration = ms(100);

/// The time within which the client must recover. It is enough to abandon a silent connection attempt after two
/// seconds, reconnect, and send the pending releases.
const SOON: Duration = ms(2_700);

#[support::tier(standard, "is too slow for the quick tier")]
#[test]
fn only_client_never_sees_contention_and_leaves_no_key_under_faults() {
    let test = "single_client::only_client";
    let seeds = count(30, 10_000);
    let tally = all_pass(test, seeds, make, |world| {
        let outcome = drive(world);
        world.end();
        outcome
    });
    assert!(is_replay() || tally.granted > seeds * 20, "{tally:?}");
}

fn make(seed: u64, logged: bool) -> World {
    World::new(seed, [3, 5][seed as usize % 2], logged)
}

fn drive(world: &World) -> Result<Tally, String> {
    for node in 0..world.nodes() {
        // A constant latency makes the requests of an old connection arrive before those of the next.
        let latency = world.span(Duration::from_micros(100), ms(5));
        world.server(node).latency(latency, latency);
    }
    let seen = Rc::new(Seen::new(world, Plan::SOUND, TTL, TTL));
    let watched = Rc::clone(&seen);
    world.always(move |_| watched.after_each_step());
    let config = settings(world, TTL).node_timeout(NODE_TIMEOUT);
    let config = config.restart_guard(RestartGuard::Off);
    let (process, client) = world.client(config).map_err(|error| error.to_string())?;
    let mut faults = 0;
    for _ in 0..5 {
        let calm = Rc::new(Cell::new(false));
        let user = User {
            seen: Rc::clone(&seen),
            process,
            client: client.clone(),
            calm: Rc::clone(&calm),
        };
        let user = world.spawn(process, user.work());
        for _ in 0..1 + world.chance(8) {
            faults += 1;
            inject_fault(world, process);
            world.run_for(world.span(ms(0), ms(80)))?;
        }
        heal(world);
        calm.set(true);
        let served = world.run_until(&user, SOON);
        served
            .map_err(|error| format!("nobody else wants it, and it is not to be had: {error}"))?;
        world.run_for(SOON)?;
        let left = world.cluster().holders(JOB);
        if !left.is_empty() {
            return Err(format!("nobody holds it, and keys are left: {left:?}"));
        }
    }
    Ok(Tally {
        granted: seen.granted.get(),
        faults,
        ..Tally::default()
    })
}

/// Injects a fault into one node, or into all of them.
fn inject_fault(world: &World, process: ProcessId) {
    let (one, kind) = (world.chance(world.nodes() as u64 * 2), world.chance(17));
    for node in 0..world.nodes() {
        if one < world.nodes() as u64 && one != node as u64 {
            continue;
        }
        match kind {
            0 => world.server(node).hang(),
            1 => world.link(process, node).hold(),
            // These errors make the client reconnect, to reach another server or to authenticate again.
            2 => world.server(node).fail_next(FaultKind::ReadOnly, 1),
            3 => world.server(node).fail_next(FaultKind::Auth, 1),
            4 => world.server(node).dial(Dial::Unanswered),
            _ => lossless_fault(world, process, node, kind - 5),
        }
    }
}

struct User {
    seen: Rc<Seen>,
    process: ProcessId,
    client: Client,
    calm: Rc<Cell<bool>>,
}

impl User {
    /// Acquires and releases the lock until the faults have ended, and then once more.
    async fn work(self) {
        let world = &self.seen.world;
        while !self.calm.get() {
            let wait = [ms(0), ms(50), ms(500)][world.chance(3) as usize];
            let drop_after = [ms(3), ms(10_000)][world.chance(4).min(1) as usize];
            self.take(wait, drop_after).await;
            world.sleep(world.span(ms(0), ms(10))).await;
        }
        // Retry in a loop, because an acquire that the nodes reject ends at once, whatever its wait limit.
        while !self.take(SOON, SOON).await {
            world.sleep(ms(10)).await;
        }
    }

    /// Acquires and releases once, and returns whether the lock was granted.
    async fn take(&self, wait: Duration, drop_after: Duration) -> bool {
        let (seen, world) = (&self.seen, &self.seen.world);
        let lock = self.client.lock(JOB).wait(wait);
        let got = match select(pin!(lock.acquire()), pin!(world.sleep(drop_after))).await {
            Either::Left((got, _)) => got,
            Either::Right(_) => return false,
        };
        let guard = match got {
            Ok(guard) => guard,
            Err(error) => {
                world.note(|| format!("no lock: {error}"));
                seen.report(secrets::check(&error));
                if let AcquireError::Contended(_) = error {
                    seen.report(Err(format!("nobody else wants it: {error}")));
                }
                return false;
            }
        };
        seen.grant(self.process, &guard, true, false);
        world.sleep(world.span(ms(0), ms(20))).await;
        match world.chance(3) {
            0 => drop(guard.release().await),
            1 => drop(guard.extend().await),
            _ => drop(guard),
        }
        true
    }
}

/// A fault of one node during the release.
type Trouble = fn(&World, ProcessId, usize);

#[test]
fn fault_in_release_delays_next_acquire_briefly() {
    let troubles: [(&str, Trouble, Duration); 4] = [
        // A round trip to the slowest node takes 6.4 ms. A failed release is resent with the next grant, so these two
        // faults add little delay.
        (
            "a busy server",
            |world, _, node| world.server(node).fail_next(FaultKind::Busy, 1),
            ms(20),
        ),
        (
            "SCRIPT FLUSH",
            |world, _, node| world.server(node).forget_scripts(),
            ms(20),
        ),
        // The reconnect takes two round trips.
        (
            "a reset",
            |world, me, node| world.link(me, node).reset(Reset::After),
            ms(30),
        ),
        // Two nodes still answer, so the client concludes that the silent connections are broken, and replaces them.
        (
            "silence",
            |world, me, node| world.link(me, node).silence(),
            NODE_TIMEOUT * 2,
        ),
    ];
    for (name, trouble, most) in troubles {
        let world = world(5);
        let me = connected(&world, settings(&world, TTL).node_timeout(NODE_TIMEOUT));
        let guard = acquiring(&world, &me, SOON).unwrap();
        run(&world, ms(1_100));
        (0..3).for_each(|node| trouble(&world, me.0, node));
        drop(guard);
        let began = world.elapsed();
        let next = acquiring(&world, &me, SOON);
        let took = world.elapsed() - began;
        let log = world.log();
        assert!(
            next.is_ok() && took <= most,
            "{name}: {took:?}, {next:?}\n{log}"
        );
        world.end();
    }
}
