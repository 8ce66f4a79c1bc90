//! Fencing tokens when the nodes' clocks differ, and therefore also their registers, which store the highest token.

use std::time::Duration;

use quorumlock::Guard;
use quorumlock::testing::world::{ProcessId, Reset, World};

use crate::common::{JOB, finish, heal, ms, process, run, world};

const TTL: Duration = ms(3_000);

/// A connected process, so that later timings include no connection setup.
fn warm(world: &World) -> (ProcessId, quorumlock::Client) {
    let me = process(world, TTL);
    let lock = me.1.lock("another");
    let task = world.spawn(me.0, async move { lock.acquire().await });
    drop(finish(world, &task, ms(1_000)).unwrap());
    run(world, ms(50));
    me
}

/// Acquires in one round, and returns the guard and the duration.
fn once(world: &World, me: &(ProcessId, quorumlock::Client)) -> (Guard, Duration) {
    let lock = me.1.lock(JOB);
    let began = world.elapsed();
    let task = world.spawn(me.0, async move { lock.try_acquire().await });
    let guard = finish(world, &task, ms(1_000)).expect("one round is enough");
    (guard, world.elapsed() - began)
}

/// The nodes' clocks differ, so no two nodes store the same fencing token at first. The same round must raise the lower
/// tokens in a second round trip.
#[test]
fn differing_node_tokens_cost_one_extra_round_trip() {
    let world = world(3);
    let me = warm(&world);
    for node in 0..3 {
        // Each node's clock shows a different second, but they are close enough to be reconciled.
        world.server(node).step_forward(ms(1_100) * node as u32);
    }
    let (first, took) = once(&world, &me);
    let token = first.fencing_token();
    assert!(took > ms(7) && took < ms(14), "{took:?}");
    drop(first);
    run(&world, ms(50));
    let (second, _) = once(&world, &me);
    assert!(second.fencing_token() > token);
}

/// The two nearest nodes have clocks that are an hour ahead, so their tokens are too large for the other nodes to
/// accept. The other three nodes must form a quorum without them, and without delay.
#[test]
fn minority_with_clocks_an_hour_ahead_does_not_delay_grant() {
    let world = world(5);
    let me = warm(&world);
    for node in 0..2 {
        world.server(node).step_forward(ms(3_600_000));
    }
    let (guard, took) = once(&world, &me);
    assert!(took < ms(14), "{took:?}");
    assert!(guard.is_held());
}

/// Node 0 has missed the previous holder's grant, so only the other nodes have stored that holder's token. A new client
/// proposes a smaller token, and must still end up with a larger one.
#[test]
fn token_increases_although_a_node_missed_the_last_grant() {
    let world = world(3);
    let first = warm(&world);
    world.link(first.0, 0).hold();
    let (theirs, _) = once(&world, &first);
    let before = theirs.fencing_token();
    drop(theirs);
    run(&world, ms(20));
    world.link(first.0, 0).reset(Reset::Before);
    heal(&world);
    // Set the clocks back, so that a new client proposes a smaller token.
    (0..3).for_each(|node| world.server(node).step_back(ms(1_000)));
    let (mine, _) = once(&world, &warm(&world));
    let token = mine.fencing_token();
    assert!(token > before, "{token} after {before}\n{}", world.log());
}

/// A client's request to raise its fencing token is delayed until its keys are gone and another client has acquired the
/// lock. The delayed acquire must fail.
#[test]
fn delayed_fencing_counter_update_fails_once_another_client_has_the_lock() {
    let world = world(3);
    let rival = warm(&world);
    drop(once(&world, &rival));
    run(&world, ms(50));
    // Set the clocks back, so that a new client proposes a token below the stored ones and needs a second round trip to
    // raise it.
    (0..3).for_each(|node| world.server(node).step_back(ms(1_000)));
    let me = warm(&world);
    let lock = me.1.lock(JOB);
    let task = world.spawn(me.0, async move { lock.try_acquire().await });
    run(&world, Duration::from_micros(5_500));
    for node in 0..3 {
        world.link(me.0, node).hold();
        world.server(node).delete(JOB);
    }
    let (theirs, _) = once(&world, &rival);
    (0..3).for_each(|node| world.link(me.0, node).mend());
    let mine = finish(&world, &task, ms(1_000));
    assert!(mine.is_err(), "{mine:?} beside {theirs:?}\n{}", world.log());
}
