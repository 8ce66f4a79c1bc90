//! A new client that first connects while some nodes have restarted empty.

use quorumlock::RestartGuard;
use quorumlock::testing::world::{Restart, World};

use crate::common::{
    JOB, acquire, acquiring, connected, ms, process, restart_delay, run, settings, world,
};

/// The TTL, which is also `max_ttl`. With this value, nodes that are first seen within 3.7 s of each other count as one
/// new set.
const TTL: std::time::Duration = ms(20_000);

/// Three servers that have never been used. By default the world's servers have day-old data.
fn unused() -> World {
    let world = world(3);
    for node in 0..3 {
        world.server(node).restart_empty();
    }
    world
}

/// Node 2 is down while nodes 0 and 1 grant the lease. Then nodes 2 and 0 restart empty, one after the other. Only node
/// 0 loses the lease, because node 2 never had it, but the two now form a majority without the lease.
///
/// A new client sees that each node's data began only seconds ago, as in a newly deployed set, whose nodes may vote at
/// once. But node 1 shows that the set was in use before the other two restarted, so the client must not get the held
/// lock.
#[test]
fn recent_deployment_that_lost_data_is_not_mistaken_for_an_unused_one() {
    let world = unused();
    let me = process(&world, TTL);
    drop(acquire(&world, &me));
    run(&world, ms(5_000));
    world.server(2).kill();
    run(&world, ms(100));
    let mine = acquire(&world, &me);
    world.server(2).restart_empty();
    run(&world, ms(1_000));
    world.server(0).restart_empty();
    run(&world, ms(200));
    let newcomer = process(&world, TTL);
    let second = acquiring(&world, &newcomer, ms(2_000));
    assert!(mine.is_held(), "{:?}", mine.loss());
    assert!(second.is_err(), "two hold {JOB}");
}

/// Like `recent_deployment_that_lost_data_is_not_mistaken_for_an_unused_one`, but with persistence: one node restarts with all its data, and
/// one without its latest writes. A new client must not get the held lock.
#[test]
fn new_node_that_lost_writes_has_no_vote() {
    let world = unused();
    let me = process(&world, TTL);
    drop(acquire(&world, &me));
    run(&world, ms(100));
    (0..3).for_each(|node| world.server(node).save());
    world.server(2).kill();
    run(&world, ms(500));
    let mine = acquire(&world, &me);
    world.server(2).restart_with_data();
    run(&world, ms(500));
    world.server(0).restart(Restart::WithOldData);
    run(&world, ms(200));
    let newcomer = process(&world, TTL);
    let second = acquiring(&world, &newcomer, ms(2_000));
    assert!(mine.is_held(), "{:?}", mine.loss());
    assert!(second.is_err(), "two hold {JOB}");
}

/// The nodes of a new set need not all be up at the same time.
#[test]
fn new_deployment_grants_locks_although_nodes_start_at_different_times() {
    let world = unused();
    world.server(2).kill();
    let early = process(&world, TTL);
    assert!(
        acquiring(&world, &early, ms(0)).is_err(),
        "one node has never answered"
    );
    run(&world, ms(2_000));
    world.server(2).restart_empty();
    run(&world, ms(1_000));
    drop(acquire(&world, &early));
    let late = process(&world, TTL);
    drop(acquire(&world, &late));
}

/// After the nodes' clocks are set back, their data seems to come from the future, so they must wait for
/// `restart_delay` before they vote. The first client that connects records the start of that delay on the nodes, so
/// later clients do not start it again.
#[test]
fn clock_setback_delays_new_clients_only_once() {
    let world = world(3);
    let newcomer = || {
        connected(
            &world,
            settings(&world, TTL).restart_guard(RestartGuard::Strict),
        )
    };
    drop(acquire(&world, &newcomer()));
    (0..3).for_each(|node| world.server(node).step_back(ms(48 * 3_600_000)));
    let first = newcomer();
    assert!(acquiring(&world, &first, ms(0)).is_err());
    run(&world, restart_delay(TTL));
    let second = acquiring(&world, &newcomer(), ms(0));
    assert!(second.is_ok(), "{second:?}");
}

/// Four of five nodes have lost their data, and a new client hears from them first. The fifth still has the lease, and
/// its late reply must keep the client from taking the set for new and getting the lock.
#[test]
fn late_reply_from_the_only_node_with_data_prevents_a_second_holder() {
    assert_late_node_prevents_second_holder(&world(5));
}

/// Like `late_reply_from_the_only_node_with_data_prevents_a_second_holder`, but the whole set is younger than `restart_delay`.
#[test]
fn late_reply_with_data_prevents_a_second_holder_in_a_recent_deployment() {
    let world = world(5);
    (0..5).for_each(|node| world.server(node).restart_empty());
    let early = process(&world, TTL);
    drop(acquire(&world, &early));
    run(&world, ms(10_000));
    assert_late_node_prevents_second_holder(&world);
}

fn assert_late_node_prevents_second_holder(world: &World) {
    let me = process(world, TTL);
    let mine = acquire(world, &me);
    run(world, ms(200));
    // The new client hears from these four nodes well before the fifth.
    (0..4).for_each(|node| world.server(node).restart_empty());
    let newcomer = process(world, TTL);
    world.link(newcomer.0, 4).latency(ms(10), ms(10));
    let second = acquiring(world, &newcomer, ms(2_000));
    assert!(mine.is_held(), "{:?}", mine.loss());
    assert!(second.is_err(), "two hold {JOB}");
}

/// Four nodes come back empty while the holder is paused. The fifth is healthy, but so far from a new client that the
/// others could grant the lock before it has answered.
#[test]
fn distant_node_with_data_prevents_a_second_holder() {
    for case @ (fourth, fifth, inspects_for) in
        [(3, 60, 0), (3, 100, 0), (3, 100, 40), (130, 200, 200)]
    {
        let world = world(5);
        let me = process(&world, TTL);
        let mine = acquire(&world, &me);
        run(&world, ms(200));
        world.freeze(me.0, ms(5_000));
        (0..4).for_each(|node| world.server(node).restart_empty());
        let newcomer = world.client(settings(&world, TTL)).unwrap();
        world.link(newcomer.0, 3).latency(ms(fourth), ms(fourth));
        world.link(newcomer.0, 4).latency(ms(fifth), ms(fifth));
        if inspects_for > 0 {
            let client = newcomer.1.clone();
            world.spawn(newcomer.0, async move { client.status(JOB).await });
            run(&world, ms(inspects_for));
        }
        let second = acquiring(&world, &newcomer, ms(2_000));
        assert!(mine.is_held(), "{:?}", mine.loss());
        assert!(second.is_err(), "two hold {JOB}: {case:?}");
    }
}
