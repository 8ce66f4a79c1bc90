//! Tests that a rival's round cannot produce a second holder by counting a grant that the node has since lost.
//!
//! The protocol's model found this scenario. The holder has nodes 0 and 1. A rival is granted node 2, and its request
//! for node 1 is delayed. Node 2 loses its data, and the holder's extension restores the holder's key there. The rival
//! still counts node 2, and is granted node 1 once the holder's key has expired there. If the holder counted nodes 0
//! and 2 as a quorum, both would hold the lock.

use std::time::Duration;

use quorumlock::testing::Node;
use quorumlock::testing::world::{ProcessId, Reset, World, is_held};
use quorumlock::{Client, Config, Guard};

use crate::common::{JOB, acquire, finish, ms, run, settings, world};

const TTL: Duration = ms(2_000);

/// Settings in which a round may last for nearly half of the TTL. Fencing is off, because a second round trip to store
/// the fencing token on node 2 would show the rival that its grant is gone.
fn patient(world: &World) -> Config {
    settings(world, TTL).node_timeout(ms(900)).fencing(false)
}

/// Acquires the lock on nodes 0 and 1 only. The request never reaches node 2.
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
    // Both clients know the nodes from before the data loss.
    let me = world.client(settings(&world, TTL).fencing(false)).unwrap();
    let rival = world.client(patient(&world)).unwrap();
    for who in [&me, &rival] {
        drop(acquire(&world, who));
        run(&world, ms(50));
    }
    let mine = held_by_two(&world, &me);
    let (held, granted) = (mine.held(), world.elapsed());
    run(&world, ms(1_200));
    // The rival is granted node 2. Its requests to the other nodes are delayed.
    for node in [0, 1] {
        world.link(rival.0, node).hold();
    }
    let lock = rival.1.lock(JOB).wait(ms(0));
    let task = world.spawn(rival.0, async move { lock.acquire().await });
    run(&world, ms(50));
    // The rival does not learn that node 2 loses its data.
    world.link(rival.0, 2).hold();
    lose(&world.server(2));
    world.link(me.0, 1).hold();
    run(&world, ms(300));
    drop(world.spawn(me.0, async move {
        let _ = mine.extend().await;
        futures::future::pending::<()>().await;
        drop(mine);
    }));
    // The holder's key on node 1 expires, and then the rival's request arrives there.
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
fn grant_lost_in_a_node_restart_does_not_allow_a_second_holder() {
    loses(Node::restart_empty);
}

#[test]
fn grant_lost_in_a_node_flush_does_not_allow_a_second_holder() {
    loses(Node::wipe);
}

/// The rival receives a grant from a restarted node, whose grants do not count yet. The rival is then paused until that
/// node's restart delay is over. It must not count the old grant afterwards.
#[test]
fn grant_received_during_restart_delay_never_counts_toward_a_quorum() {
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
    // The rival reconnects, and learns that the node has restarted and may not vote yet.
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
