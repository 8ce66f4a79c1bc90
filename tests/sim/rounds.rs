//! When a round is decided, and which vote it reports for each node.

use std::time::Duration;

use quorumlock::testing::world::{ProcessId, World};
use quorumlock::{AcquireError, Client, FaultKind, Guard, Vote};

use crate::common::{JOB, acquire, finish, ms, process, run, served, world};

const TTL: Duration = ms(3_000);

/// A process that is connected to all nodes.
fn warm(world: &World) -> (ProcessId, Client) {
    let me = process(world, TTL);
    let lock = me.1.lock("another");
    let task = world.spawn(me.0, async move { lock.acquire().await });
    drop(finish(world, &task, ms(1_000)).unwrap());
    run(world, ms(100));
    me
}

fn once(world: &World, me: &(ProcessId, Client)) -> Result<Guard, AcquireError> {
    let lock = me.1.lock(JOB);
    let task = world.spawn(me.0, async move { lock.try_acquire().await });
    finish(world, &task, ms(1_000))
}

/// One of five nodes is down, and each of two clients is granted two of the other four. One client must keep its grants
/// and, within the same round, get the nodes that its rival gives up.
#[test]
fn split_vote_has_a_winner_in_the_first_round() {
    let world = world(5);
    let rivals = [warm(&world), warm(&world)];
    world.server(4).kill();
    for (index, rival) in rivals.iter().enumerate() {
        for node in 0..4 {
            let latency = if node / 2 == index { ms(1) } else { ms(8) };
            world.link(rival.0, node).latency(latency, latency);
        }
    }
    run(&world, ms(100));
    let tasks = rivals.each_ref().map(|rival| {
        let lock = rival.1.lock(JOB);
        world.spawn(rival.0, async move { lock.try_acquire().await })
    });
    let tries = tasks.map(|task| finish(&world, &task, ms(1_000)));
    let won = tries.iter().filter(|tried| tried.is_ok()).count();
    assert_eq!(won, 1, "{tries:?}");
}

#[test]
fn node_answering_after_the_decision_is_not_reported_failed() {
    let world = world(5);
    let (rival, me) = (warm(&world), warm(&world));
    let _theirs = acquire(&world, &rival);
    run(&world, ms(50));
    let error = once(&world, &me).unwrap_err();
    let votes = error.attempt().unwrap().votes();
    assert!(matches!(votes[0].vote, Vote::Held { .. }), "{votes:?}");
    assert!(matches!(votes[4].vote, Vote::NotWaitedFor), "{votes:?}");
}

#[test]
fn grant_from_a_restarted_node_is_reported_as_restarting() {
    let world = world(5);
    let me = warm(&world);
    (0..3).for_each(|node| world.server(node).restart_empty());
    run(&world, ms(600));
    let error = once(&world, &me).unwrap_err();
    assert!(matches!(error, AcquireError::Unavailable(_)), "{error}");
    for (node, vote) in error.attempt().unwrap().votes().iter().enumerate() {
        let fault = (node < 3).then_some(FaultKind::Restarting);
        assert_eq!(vote.vote.fault(), fault, "{error}");
    }
}

/// The third refusal ends the round, so the two slowest nodes get a rollback, which finds no key.
#[test]
fn refused_try_is_rolled_back_once() {
    let world = world(5);
    let (rival, me) = (warm(&world), warm(&world));
    let _theirs = acquire(&world, &rival);
    run(&world, ms(50));
    once(&world, &me).unwrap_err();
    let before = served(&world);
    run(&world, ms(300));
    assert_eq!(served(&world) - before, 2, "{}", world.log());
}
