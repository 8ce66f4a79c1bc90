//! A vote that its node has forgotten since, in a round that is still open.
//!
//! Found by the model of the protocol. I hold nodes 0 and 1; the rival is granted node 2, and asks
//! on for node 1. Node 2 loses its data, and my extension sets my key there: with node 0 that would
//! be a quorum. But the rival's vote stands, and node 1 falls to it once my key has run out there.

use std::time::Duration;

use quorumlock::testing::Node;
use quorumlock::testing::world::{ProcessId, Reset, World, is_held};
use quorumlock::{Client, Config, Guard};

use crate::common::{JOB, acquire, finish, ms, run, settings, world};

const TTL: Duration = ms(2_000);

/// A round may last for nearly half of what it is good for. Without tokens: to raise the register
/// on node 2 would show the rival that its vote is gone.
fn patient(world: &World) -> Config {
    settings(world, TTL).node_timeout(ms(900)).fencing(false)
}

/// My grant never gets to node 2.
fn held_by_two(world: &World, me: &(ProcessId, Client)) -> Guard {
    world.link(me.0, 2).hold();
    let lock = me.1.lock(JOB).auto_extend(false);
    let task = world.spawn(me.0, async move { lock.acquire().await });
    let guard = finish(world, &task, ms(1_000)).unwrap();
    world.link(me.0, 2).reset(Reset::Before);
    world.link(me.0, 2).mend();
    guard
}

fn loses(lose: impl Fn(&Node)) {
    let world = world(3);
    // Both are old clients, not ones that meet the nodes now.
    let me = world.client(settings(&world, TTL).fencing(false)).unwrap();
    let rival = world.client(patient(&world)).unwrap();
    for who in [&me, &rival] {
        drop(acquire(&world, who));
        run(&world, ms(50));
    }
    let mine = held_by_two(&world, &me);
    let (held, granted) = (mine.held(), world.elapsed());
    run(&world, ms(1_200));
    // The rival is granted node 2; what it asks the others comes late.
    for node in [0, 1] {
        world.link(rival.0, node).hold();
    }
    let lock = rival.1.lock(JOB).wait(ms(0));
    let task = world.spawn(rival.0, async move { lock.acquire().await });
    run(&world, ms(50));
    // Nor does it hear of what happens to node 2.
    world.link(rival.0, 2).hold();
    lose(&world.server(2));
    world.link(me.0, 1).hold();
    run(&world, ms(300));
    drop(world.spawn(me.0, async move {
        let _ = mine.extend().await;
        futures::future::pending::<()>().await;
        drop(mine);
    }));
    // My key on node 1 runs out, and the rival's request gets there.
    run(&world, granted + TTL + ms(10) - world.elapsed());
    world.link(rival.0, 1).mend();
    let theirs = finish(&world, &task, ms(2_000));
    let theirs = theirs.unwrap_or_else(|error| panic!("{error}\n{}", world.log()));
    let both = theirs.is_held() && is_held(&held);
    assert!(!both, "two holders\n{}", world.log());
    drop(theirs);
    world.end();
}

#[test]
fn a_key_set_again_does_not_count_beside_a_vote_from_before_the_loss() {
    loses(Node::restart_empty);
}

#[test]
fn restored_key_does_not_count_beside_a_vote_from_before_a_flush() {
    loses(Node::wipe);
}

/// The rival is paused between a grant of a node without a vote and the moment from which that has one again.
#[test]
fn grant_does_not_count_if_the_nodes_vote_began_long_after_it() {
    const LONG: Duration = ms(10_000);
    let world = world(3);
    let config = || settings(&world, LONG).max_ttl(LONG);
    let (me, rival) = (
        world.client(config()).unwrap(),
        world.client(config()).unwrap(),
    );
    for who in [&me, &rival] {
        drop(acquire(&world, who));
        run(&world, ms(50));
    }
    let mine = held_by_two(&world, &me);
    let held = mine.held();
    world.server(1).restart_empty();
    // The rival has met it again, and knows that it has no vote.
    run(&world, ms(3_000));
    let lock = rival.1.lock(JOB).wait(ms(0));
    let task = world.spawn(rival.0, async move { lock.acquire().await });
    run(&world, ms(2));
    world.freeze(rival.0, ms(9_300));
    run(&world, ms(2_000));
    world.server(1).restart_empty();
    run(&world, ms(300));
    drop(world.spawn(me.0, async move {
        let _ = mine.extend().await;
        futures::future::pending::<()>().await;
        drop(mine);
    }));
    let theirs = finish(&world, &task, ms(12_000));
    let both = theirs.as_ref().is_ok_and(|it| it.is_held()) && is_held(&held);
    assert!(!both, "two holders\n{}", world.log());
    drop(theirs);
    world.end();
}
