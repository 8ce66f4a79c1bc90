//! Jumps of the nodes' clocks relative to the client's. If the client is paused while it holds no lease, its next lock
//! must stay held, and every node must keep its vote.

use std::time::Duration;

use quorumlock::{Client, Guard};

use quorumlock::testing::world::{ProcessId, World};

use crate::common::{JOB, acquire, acquiring, finish, ms, process, run, settings, votes, world};

const TTL: Duration = ms(3_000);

/// Simulates a pause of the client's virtual machine: the nodes' clocks advance, and the client's do not.
fn pause(world: &World) {
    for node in 0..world.nodes() {
        world.server(node).step_forward(TTL * 4);
    }
}

#[test]
fn vm_pause_before_acquire_does_not_lose_the_lock_with_fencing_off() {
    let world = world(5);
    let config = settings(&world, TTL).fencing(false);
    let me = world.client(config).unwrap();
    let guard = acquire(&world, &me);
    // Hold the lock across an extension, so that the client learns the nodes' time. Without fencing, extensions report
    // that time, but grants do not.
    run(&world, TTL);
    drop(guard);
    // Wait until the next grant asks for the nodes' time again, which the client does at most every 100 ms.
    run(&world, ms(150));
    pause(&world);
    let guard = acquire(&world, &me);
    run(&world, TTL * 2);
    assert_eq!(guard.loss(), None, "{}", world.log());
}

#[test]
fn concurrent_acquires_after_a_vm_pause_cost_no_node_its_vote() {
    let world = world(5);
    let me = world.client(settings(&world, TTL)).unwrap();
    drop(acquire(&world, &me));
    // Wait until the next grant asks for the nodes' time again, which the client does at most every 100 ms.
    run(&world, ms(150));
    pause(&world);
    let guards = together(&world, &me);
    run(&world, TTL);
    let votes = votes(&world, &me);
    assert_eq!(votes, 5, "{}", world.log());
    assert!(guards.iter().all(Guard::is_held));
}

/// Acquires two locks concurrently.
fn together(world: &World, me: &(ProcessId, Client)) -> [Guard; 2] {
    let tasks = [JOB, "other"].map(|name| {
        let lock = me.1.lock(name);
        world.spawn(me.0, async move { lock.acquire().await })
    });
    tasks.map(|task| finish(world, &task, ms(1_000)).unwrap())
}

/// Fencing tokens are derived from the nodes' clocks. A new client hears from a node with a correct clock and from one
/// that is hours ahead, long before the third node answers. It must not use the wrong clock: after a later loss of
/// data, new tokens would be smaller than that token. Nor may it propose such a token, because no majority accepts the
/// proposal and the attempt fails.
#[test]
fn one_clock_that_is_ahead_does_not_move_the_fencing_token() {
    let world = world(3);
    let token = |who: (ProcessId, Client)| {
        let lock = who.1.lock(JOB);
        let task = world.spawn(who.0, async move { lock.try_acquire().await });
        let guard = finish(&world, &task, ms(10_000)).expect("a single attempt suffices");
        u64::from(guard.fencing_token())
    };
    let before = token(process(&world, TTL));
    run(&world, ms(100));
    world.server(0).step_forward(ms(3 * 3_600_000));
    world.server(2).latency(ms(40), ms(40));
    run(&world, 2 * TTL);
    let after = token(world.client(settings(&world, TTL)).unwrap());
    let seconds = (after - before) >> 20;
    assert!(seconds < 60, "the token jumped by {seconds} s");
}

const HOUR: Duration = ms(3_600_000);

/// A new client and one node are an hour behind the majority. The client's own clock would break the tie between the
/// two near nodes wrongly, so it must wait for the distant third.
#[test]
fn fencing_token_follows_the_majority_if_the_client_is_behind() {
    let world = world(3);
    let before = u64::from(acquire(&world, &process(&world, TTL)).fencing_token());
    run(&world, ms(100));
    (1..3).for_each(|node| world.server(node).step_forward(HOUR));
    world.server(2).latency(ms(40), ms(40));
    run(&world, 2 * TTL);
    let new_client = world.client(settings(&world, TTL)).unwrap();
    let after = u64::from(acquire(&world, &new_client).fencing_token());
    let seconds = (after - before) >> 20;
    assert!(seconds > 3_000, "the token grew by only {seconds} s");
}

/// A minority is down, and as many of the other nodes are an hour ahead.
#[test]
fn clocks_ahead_refuse_no_lock_before_or_after_correction() {
    for nodes in [3, 5] {
        let world = world(nodes);
        for node in 0..nodes / 2 {
            world.server(node).step_forward(HOUR);
            world.server(nodes - 1 - node).kill();
        }
        let before = acquire(&world, &process(&world, TTL)).fencing_token();
        run(&world, TTL);
        (0..nodes / 2).for_each(|node| world.server(node).step_back(HOUR));
        assert!(acquire(&world, &process(&world, TTL)).fencing_token() > before);
    }
}

#[test]
fn ready_names_a_clock_that_is_behind() {
    let world = world(3);
    world.server(0).step_back(HOUR);
    let ready = |who: &(ProcessId, Client)| {
        let client = who.1.clone();
        finish(
            &world,
            &world.spawn(who.0, async move { client.ready().await }),
            TTL,
        )
    };
    let old = process(&world, TTL);
    ready(&old).unwrap();
    world.server(2).kill();
    let clients = [old, process(&world, TTL)];
    for who in &clients {
        assert!(acquiring(&world, who, TTL).is_err());
        let error = ready(who).unwrap_err().to_string();
        assert!(error.contains("its clock is 3600s behind"), "{error}");
    }
    ready(&world.client(settings(&world, TTL).fencing(false)).unwrap()).unwrap();
    world.server(0).step_forward(HOUR);
    for who in &clients {
        run(&world, ms(150));
        ready(who).unwrap();
        drop(acquiring(&world, who, Duration::ZERO).unwrap());
    }
}
