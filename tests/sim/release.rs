//! How a hold ends, by a release or by reaching `max_hold`.

use std::time::Duration;

use quorumlock::testing::world::World;
use quorumlock::{FaultKind, Loss};

use crate::common::{JOB, acquire, assert_clean, finish, ms, process, run, settings, world};

const TTL: Duration = ms(3_000);

/// The slowest node's round-trip time.
const TRIP: Duration = ms(7);

/// A minority of the nodes hangs or is killed, before or after the acquire. The replies of the healthy nodes suffice,
/// so the release must not wait for the failed nodes.
#[test]
fn release_takes_one_trip_despite_failed_minority() {
    for (nodes, bad) in [(3, 0), (3, 1), (5, 0), (5, 1), (5, 2)] {
        for (kills, first) in [(false, false), (false, true), (true, false), (true, true)] {
            let world = world(nodes);
            let spoil = || {
                for node in 0..bad {
                    match kills {
                        true => world.server(node).kill(),
                        false => world.server(node).hang(),
                    }
                }
            };
            let me = process(&world, TTL);
            if first {
                spoil();
            }
            let guard = acquire(&world, &me);
            run(&world, ms(50));
            if !first {
                spoil();
            }
            let what = format!("{bad} of {nodes}, kills: {kills}, before: {first}");
            assert_prompt(&world, me.0, guard, &what);
        }
    }
}

/// Only three of five nodes granted the lock, because the other two have another owner's key. The release must still
/// take one round trip.
#[test]
fn release_on_a_bare_quorum_takes_one_trip() {
    let world = world(5);
    for node in 0..2 {
        world.server(node).overwrite(JOB, &"ab".repeat(20), TTL * 9);
    }
    let me = process(&world, TTL);
    let guard = acquire(&world, &me);
    assert_prompt(&world, me.0, guard, "two refused");
}

/// Two nodes are far away, and their grants arrive long after the release has returned. Each release request follows
/// the grant on the same connection, so no key may be left.
#[test]
fn release_does_not_wait_for_late_grants() {
    let world = world(5);
    for node in 3..5 {
        world.server(node).latency(ms(70), ms(70));
    }
    let me = process(&world, TTL);
    let guard = acquire(&world, &me);
    assert_prompt(&world, me.0, guard, "two are late");
    run(&world, ms(800));
    assert_clean(&world, "after the late grants");
}

fn assert_prompt(world: &World, me: usize, guard: quorumlock::Guard, what: &str) {
    let began = world.elapsed();
    let task = world.spawn(me, async move { guard.release().await });
    let released = finish(world, &task, TTL);
    let took = world.elapsed() - began;
    assert_eq!(released, Ok(()), "{what}");
    assert!(took <= TRIP, "{what}: {took:?}\n{}", world.log());
}

/// The lease is manually extended to ten TTLs, and all nodes are down during the release. The client must keep retrying
/// the release for as long as the extended key may exist, and not only for one TTL.
#[test]
fn release_is_retried_for_the_manually_extended_ttl() {
    let world = world(5);
    let config = settings(&world, TTL).max_ttl(TTL * 10);
    let me = world.client(config).unwrap();
    let guard = acquire(&world, &me);
    let task = world.spawn(
        me.0,
        async move { (guard.extend_to(TTL * 10).await, guard) },
    );
    let (extended, guard) = finish(&world, &task, ms(500));
    extended.unwrap();
    let links: Vec<_> = (0..5).map(|node| world.server(node)).collect();
    links.iter().for_each(|server| server.kill());
    run(&world, ms(100));
    let task = world.spawn(me.0, async move { guard.release().await });
    assert!(finish(&world, &task, TTL).is_err());
    run(&world, TTL * 2);
    links.iter().for_each(|server| server.restart_with_data());
    run(&world, TTL);
    assert_clean(&world, "back after two TTLs of the lock");
}

#[test]
fn max_hold_of_one_millisecond_leaves_no_key() {
    let world = world(5);
    for node in 0..5 {
        let latency = Duration::from_micros(100);
        world.server(node).latency(latency, latency);
    }
    let me = process(&world, TTL);
    let lock = me.1.lock(JOB).max_hold(ms(1));
    let task = world.spawn(me.0, async move { lock.acquire().await });
    let held = finish(&world, &task, ms(1_000));
    run(&world, ms(100));
    assert_eq!(held.unwrap().loss(), Some(Loss::MaxHold));
    assert_clean(&world, "after the hold");
}

/// A service takes many locks, or one lock many times, while a node answers every command with an error.
#[test]
fn failing_node_is_not_flooded_with_releases() {
    for names in [200, 1] {
        let world = world(3);
        let (me, client) = process(&world, TTL);
        world.server(0).fail_with(FaultKind::Busy);
        let before = world.server(0).served();
        for number in 0..200 {
            let call = world.spawn(
                me,
                client
                    .lock(format!("order {}", number % names))
                    .try_acquire(),
            );
            drop(finish(&world, &call, TRIP).unwrap());
            run(&world, ms(20));
        }
        run(&world, TTL * 2);
        let each = (world.server(0).served() - before) / 200;
        assert!(
            each <= 8,
            "{each} commands for each lock, with {names} names"
        );
    }
}

/// The pace of a failing node's releases ends with the first that succeeds.
#[test]
fn recovered_node_gets_all_releases_at_once() {
    let world = world(1);
    let (me, client) = process(&world, TTL);
    let names: Vec<_> = (0..50).map(|number| format!("order {number}")).collect();
    let guard = finish(
        &world,
        &world.spawn(me, client.lock_all(&names).acquire()),
        TTL,
    );
    world.server(0).fail_with(FaultKind::Busy);
    drop(guard.unwrap());
    run(&world, ms(1_000));
    world.server(0).heal();
    run(&world, ms(100) + TRIP * 3);
    assert!(names.iter().all(|name| world.cluster().copies(name) == 0));
}

/// Only one of the lock's pending releases has a key to delete, and it may be anywhere among them.
#[test]
fn own_key_refuses_no_try_after_recovery() {
    for failed_tries in 0..8 {
        let world = world(1);
        let me = process(&world, TTL);
        let try_once = || {
            finish(
                &world,
                &world.spawn(me.0, me.1.lock(JOB).try_acquire()),
                TTL,
            )
        };
        let guard = try_once().unwrap();
        world.server(0).fail_with(FaultKind::Busy);
        drop(guard);
        for _ in 0..failed_tries {
            try_once().unwrap_err();
        }
        run(&world, TRIP);
        world.server(0).heal();
        assert!(try_once().is_ok(), "after {failed_tries} tries");
    }
}
