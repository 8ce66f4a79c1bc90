//! After its work, a lock stays taken until its minimum ends, however the call ends. A call without work keeps nothing.

use std::cell::Cell;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::select;
use quorumlock::testing::world::{ProcessId, Restart, World};
use quorumlock::{Client, FaultKind, Guard, Lock};

use crate::common::*;
use crate::seeds::{self, Tally};

const TTL: Duration = ms(10_000);
const MINIMUM: Duration = ms(55_000);

/// The time for the round trips of a call, or for a waiter to notice an expiry.
const SLACK: Duration = ms(150);

/// A key that is extended again lasts for the lease's validity, which leaves out the drift allowance of 1 %.
fn less_drift(end: Duration, minimum: Duration) -> Duration {
    end - minimum / 100
}

#[track_caller]
fn assert_key_lasts(world: &World, node: usize, end: Duration) {
    let until = world.elapsed() + world.server(node).time_left(JOB).unwrap();
    assert!(
        (less_drift(end, MINIMUM)..end + SLACK).contains(&until),
        "{until:?}, {end:?}"
    );
}

type Host = (ProcessId, Client);

fn host(world: &World) -> Host {
    connected(world, world.cluster().config().ttl(TTL).max_ttl(6 * TTL))
}

fn hold(world: &World, host: &Host, lock: Lock) -> Guard {
    finish(world, &world.spawn(host.0, lock.acquire()), TTL).unwrap()
}

fn hang(world: &World) {
    (0..world.nodes()).for_each(|node| world.server(node).hang());
}

/// When a majority of the nodes ceases to have the key.
fn taken_until(world: &World) -> Duration {
    let mut left = time_left(world);
    left.sort();
    world.elapsed() + left[world.nodes() / 2].unwrap_or_default()
}

#[track_caller]
fn assert_taken_until(world: &World, end: Duration) {
    let until = taken_until(world);
    assert!(end <= until && until < end + SLACK, "{until:?}, {end:?}");
}

#[test]
fn cancelled_release_keeps_the_minimum() {
    for names in [&[JOB][..], &["a", JOB, "z"]] {
        let world = world(3);
        let me = host(&world);
        let end = world.elapsed() + MINIMUM;
        let guard = hold(&world, &me, me.1.lock_all(names).at_least(MINIMUM));
        assert!(guard.release().now_or_never().is_none());
        run(&world, TTL);
        assert_taken_until(&world, end);
    }
}

#[test]
fn hang_at_the_release_adds_nothing() {
    for is_reader in [false, true] {
        let world = world(3);
        let me = host(&world);
        let end = world.elapsed() + MINIMUM;
        let mut guard = hold(&world, &me, me.1.lock(JOB).at_least(MINIMUM));
        let clock = world.clone();
        world.spawn(me.0, async move {
            if is_reader {
                guard.downgrade().await.unwrap();
            }
            clock.sleep(SLACK).await;
            hang(&clock);
            guard.release().await
        });
        run(&world, ms(8_000));
        heal(&world);
        run(&world, ms(1_000));
        assert_taken_until(&world, end);
    }
}

/// The minimum outlasts the restart delay, so only the late node's key keeps a rival from its majority.
#[test]
fn minimum_survives_a_late_and_a_lost_node() {
    let world = world(3);
    let (me, rival, minimum) = (host(&world), host(&world), 30 * TTL);
    let guard = hold(&world, &me, me.1.lock(JOB).long_leases(true));
    run(&world, SLACK);
    world.link(me.0, 2).silence();
    let (clock, end) = (world.clone(), world.elapsed() + minimum);
    let work = world.spawn(me.0, async move {
        guard.keep_at_least(minimum).await.unwrap();
        clock.sleep(TTL / 2).await;
        assert!(clock.server(2).time_left(JOB).unwrap() <= TTL);
    });
    finish(&world, &work, TTL);
    run(&world, SLACK);
    world.server(0).restart(Restart::Empty);
    drop(acquiring(&world, &rival, 2 * minimum).unwrap());
    assert!((less_drift(end, minimum)..end + TTL).contains(&world.elapsed()));
}

/// The node has missed the extension for the minimum, and has yet to answer an ordinary one at the release. The guard
/// comes from a ticket, which makes no difference.
#[test]
fn slow_node_gets_the_minimum_that_it_missed() {
    let world = world(3);
    let me = host(&world);
    let (guard, client) = (acquire(&world, &me), me.1.clone());
    let attach = async move { client.attach(&guard.detach().await.unwrap()).await };
    let guard = finish(&world, &world.spawn(me.0, attach), TTL).unwrap();
    run(&world, SLACK);
    let (clock, slow, end) = (world.clone(), world.server(2), world.elapsed() + MINIMUM);
    let work = world.spawn(me.0, async move {
        slow.fail_with(FaultKind::Busy);
        guard.keep_at_least(MINIMUM).await.unwrap();
        clock.sleep(SLACK).await;
        slow.heal();
        clock.sleep(TTL / 2).await;
        slow.latency(ms(20), ms(20));
        guard.extend().await.unwrap();
        assert!(slow.time_left(JOB).unwrap() <= TTL);
    });
    finish(&world, &work, TTL);
    run(&world, SLACK);
    assert_key_lasts(&world, 2, end);
}

#[test]
fn emptied_node_gets_a_minimum_beyond_max_hold() {
    let world = world(3);
    let me = host(&world);
    let end = world.elapsed() + MINIMUM;
    let guard = hold(&world, &me, me.1.lock(JOB).max_hold(TTL).at_least(MINIMUM));
    run(&world, SLACK);
    world.server(2).restart(Restart::Empty);
    run(&world, TTL / 2);
    drop(guard);
    run(&world, SLACK);
    assert_key_lasts(&world, 2, end);
}

/// With `max_hold`, the guard's deadline does not move.
#[test]
fn clock_step_during_the_work_takes_nothing_off() {
    let world = world(3);
    let me = host(&world);
    let end = world.elapsed() + MINIMUM;
    let guard = hold(&world, &me, me.1.lock(JOB).max_hold(TTL).at_least(MINIMUM));
    run(&world, SLACK);
    (0..3).for_each(|node| world.server(node).step_forward(2 * TTL));
    run(&world, TTL / 2);
    drop(guard);
    run(&world, SLACK);
    assert_taken_until(&world, end);
}

/// The work ends before the slower nodes have confirmed the extension, which is no reason to repeat it.
#[test]
fn short_work_costs_no_more_requests() {
    let [short, long] = [ms(0), ms(5)].map(|work| {
        let world = world(5);
        let me = host(&world);
        let guard = hold(&world, &me, me.1.lock(JOB).at_least(MINIMUM));
        run(&world, work);
        drop(guard);
        run(&world, 2 * SLACK - work);
        served(&world)
    });
    assert_eq!(short, long);
}

#[test]
fn release_sets_an_unconfirmed_minimum() {
    let world = world(1);
    let me = host(&world);
    let (guard, end) = (acquire(&world, &me), world.elapsed() + MINIMUM);
    world.server(0).fail_with(FaultKind::Busy);
    let work = world.spawn(me.0, async move {
        guard.keep_at_least(MINIMUM).await.unwrap_err();
        guard
    });
    let guard = finish(&world, &work, TTL);
    heal(&world);
    run(&world, ms(2_000));
    drop(guard);
    run(&world, SLACK);
    assert_taken_until(&world, end);
}

/// All hosts but one wait for the lock, and then find the tick done.
#[test]
fn skipped_tick_keeps_nothing() {
    let world = world(3);
    let calls = [(); 3].map(|()| host(&world)).map(|(process, client)| {
        let job = client.lock(JOB).at_least(TTL / 2).once_per(100 * TTL);
        let call = world.spawn(process, job.run(async |_held| Ok::<_, ()>(())));
        (call, client)
    });
    run(&world, TTL / 2 + 2 * SLACK);
    assert_clean(&world, "after one minimum");
    let runs = calls.map(|(call, _)| finish(&world, &call, ms(1)).unwrap().unwrap());
    assert_eq!(runs.iter().flatten().count(), 1);
}

#[support::tier(standard, "is too slow for the quick tier")]
#[test]
fn random_calls_keep_exactly_their_minimum() {
    let make = |seed, logged| World::new(seed, [1, 3, 5][seed as usize % 3], logged);
    let seeds = seeds::count(300, 20_000);
    let tally = seeds::all_pass("keep_exactly", seeds, make, |world| {
        let outcome = random_call(world);
        world.end();
        outcome
    });
    // Both sides of the rule must be judged often.
    assert!(seeds::is_replay() || (seeds / 5..seeds * 4 / 5).contains(&tally.granted));
}

/// Makes one call, which meets a hang and a cancellation at any of its steps.
fn random_call(world: &World) -> Result<Tally, String> {
    set_round_trip(world, ms(4));
    let (process, client) = host(world);
    let minimum = [TTL / 2, 3 * TTL, MINIMUM][world.chance(3) as usize];
    let work = [ms(0), ms(5), ms(1_500)][world.chance(3) as usize];
    let moment = || match world.chance(3) {
        0 => world.span(ms(0), ms(20)),
        1 => work + world.span(ms(0), ms(40)),
        _ => world.span(ms(0), ms(2_000)),
    };
    let (hangs_at, cancels_at) = (moment(), moment() + TTL * world.chance(2) as u32);
    let hangs_for = world.span(ms(1), ms(4_000)) * world.chance(3).min(1) as u32;
    let mut lock = client.lock(JOB).at_least(minimum);
    if world.chance(2) == 0 {
        lock = lock.label("worker");
    }
    let (kind, called) = (world.chance(6), world.elapsed());
    let began = Rc::new(Cell::new(None));
    let (clock, locked_work_began) = (world.clone(), Rc::clone(&began));
    let host = (process, client.clone());
    let task = world.spawn(process, async move {
        let work = async |is_locked: bool| {
            locked_work_began.set(is_locked.then(|| clock.elapsed()));
            if is_locked && seeds::is_busy(&clock) {
                call_as_the_work_ends(&clock, &host, work);
            }
            clock.sleep(work).await;
            Ok::<_, ()>(())
        };
        // Another host may fill the cache at any time.
        let look = || async {
            clock.sleep(ms(2)).await;
            Ok((clock.chance(4) == 0).then_some(()))
        };
        let open = lock.fail_open();
        let call = async {
            match kind {
                0 => drop(lock.run(|_| work(true)).await),
                1 => drop(lock.once_per(6 * TTL).run(|_| work(true)).await),
                2 => drop(lock.fill_once(look, |_| work(true)).await),
                3 => drop(open.fill_once(look, |held| work(held.is_some())).await),
                _ => drop(open.try_run(|held| work(held.is_some())).await),
            }
        };
        select(pin!(call), pin!(clock.sleep(cancels_at))).await;
        clock.elapsed()
    });
    world.run_for(hangs_at)?;
    hang(world);
    if world.chance(2) == 0 {
        // Another call lets the client notice the hang.
        world.spawn(process, client.lock("other").fail_open().run(async |_| ()));
    }
    world.run_for(hangs_for)?;
    heal(world);
    let healed = world.elapsed();
    let ended = world.run_until(&task, 2 * TTL)?;
    world.run_for(SLACK)?;

    let (until, now) = (taken_until(world), world.elapsed());
    let (earliest, mut latest) = began
        .get()
        .map_or((now, now), |began| (called + minimum, began + minimum));
    // Hung nodes cannot shorten the lease in time, so a minimum below the TTL may then last for a TTL.
    let has_met_hang = !hangs_for.is_zero() && (called + hangs_at < ended + SLACK);
    if began.get().is_some() && has_met_hang && ended < healed + SLACK {
        latest = latest.max(healed + TTL);
    }
    if until < earliest || until > latest.max(now) + SLACK {
        return Err(format!(
            "call {kind} at {called:?} worked at {:?}, and kept {minimum:?} until {until:?}",
            began.get()
        ));
    }
    Ok(Tally {
        granted: began.get().is_some().into(),
        ..Tally::default()
    })
}

/// Other tasks of the holder's client ask for the lock as its guard is dropped. If one of them got the lock, its own
/// release would end the minimum early.
fn call_as_the_work_ends(world: &World, host: &Host, work: Duration) {
    let lock = host.1.lock(JOB).wait(ms(20));
    for lock in [
        lock.clone().retry_attempts(2),
        lock.clone().wait(ms(0)),
        lock,
    ] {
        let early = world.span(ms(0), 3 * seeds::SLACK);
        let arrival = world.sleep((work + seeds::SLACK).saturating_sub(early));
        world.spawn(host.0, async move {
            arrival.await;
            drop(lock.acquire().await);
        });
    }
}

/// The waiter's round crosses the release, so only some of its refusals show that the keys were shortened.
#[test]
fn unqueued_waiter_wakes_when_the_minimum_ends() {
    const SHORT: Duration = ms(600);
    let world = world(5);
    let (least, most) = (Duration::from_micros(100), Duration::from_micros(600));
    (0..5).for_each(|node| world.server(node).latency(least, most));
    let config = || world.cluster().config().ttl(TTL).max_ttl(TTL).queue(false);
    let (here, there) = (connected(&world, config()), connected(&world, config()));
    for number in 0..150 {
        let name = format!("job {number}");
        let guard = hold(&world, &here, here.1.lock(&name).at_least(SHORT));
        let waiter = world.spawn(there.0, there.1.lock(&name).acquire());
        run(&world, world.span(Duration::ZERO, ms(2)));
        finish(&world, &world.spawn(here.0, guard.release()), TTL).unwrap();
        let released = world.elapsed();
        drop(finish(&world, &waiter, 2 * TTL).unwrap());
        let waited = world.elapsed() - released;
        assert!(waited < SHORT + SLACK, "{name}: {waited:?}");
    }
}
