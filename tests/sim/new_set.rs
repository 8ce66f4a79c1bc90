//! The first minute of a new set of nodes. The first lock stores a founding record of the nodes, so that a client that
//! starts later can use them at once, even if a minority is down (P27).

use std::time::Duration;

use quorumlock::RestartGuard;
use quorumlock::testing::world::World;

use crate::common::{
    JOB, acquire, acquiring, connected, ms, process, restart_delay, run, settings, world,
};

const TTL: Duration = ms(20_000);

/// Servers that have never been used. By default the world's servers have day-old data.
fn unused(nodes: usize) -> World {
    let world = world(nodes);
    (0..nodes).for_each(|node| world.server(node).restart_empty());
    world
}

#[test]
fn new_deployment_tolerates_two_node_failures_right_after_first_lock() {
    for (one, other) in (0..5).flat_map(|one| (0..one).map(move |other| (one, other))) {
        let world = unused(5);
        drop(acquire(&world, &process(&world, TTL)));
        run(&world, ms(50));
        world.server(one).kill();
        world.server(other).kill();
        let later = acquiring(&world, &process(&world, TTL), ms(0));
        assert!(later.is_ok(), "without {one} and {other}: {later:?}");
    }
}

#[test]
fn empty_restart_in_a_new_deployment_allows_no_second_holder() {
    let world = unused(3);
    let first = process(&world, TTL);
    world.link(first.0, 2).silence();
    let held = acquire(&world, &first);
    world.link(first.0, 0).silence();
    world.server(0).restart_empty();
    let second = acquiring(&world, &process(&world, TTL), ms(500));
    assert!(held.is_held(), "{:?}", held.loss());
    assert!(second.is_err(), "two hold {JOB}");
}

#[test]
fn node_that_starts_late_in_a_new_deployment_votes_without_delay() {
    let world = unused(5);
    world.server(4).kill();
    let first = process(&world, TTL);
    world.server(4).restart_empty();
    run(&world, ms(1_000));
    drop(acquire(&world, &first));
    run(&world, ms(50));
    world.server(0).kill();
    world.server(1).kill();
    let later = acquiring(&world, &process(&world, TTL), ms(0));
    assert!(later.is_ok(), "{later:?}");
}

#[test]
fn error_in_a_new_deployment_blames_missing_nodes_and_not_a_restart() {
    let world = unused(5);
    world.server(3).kill();
    world.server(4).kill();
    let first = process(&world, TTL);
    let error = acquiring(&world, &first, ms(0)).unwrap_err().to_string();
    assert!(
        error.contains("3 of 5 nodes started empty (a new set needs 4)"),
        "{error}"
    );
    assert!(!error.contains("restart"), "{error}");
    run(&world, restart_delay(TTL));
    assert!(acquiring(&world, &first, ms(0)).is_ok());
}

#[test]
fn strict_restart_guard_delays_locks_even_in_a_new_deployment() {
    let world = unused(3);
    drop(acquire(&world, &process(&world, TTL)));
    let strict = settings(&world, TTL).restart_guard(RestartGuard::Strict);
    let refused = acquiring(&world, &connected(&world, strict), ms(0));
    let error = refused.unwrap_err().to_string();
    assert!(error.contains("restart_guard is \"strict\""), "{error}");
}
