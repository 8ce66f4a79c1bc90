//! A gain of the nodes' clocks costs a lease its own length, and no more (P5).
//!
//! The random test compares a guard with the true expiry of its keys, from both sides: the guard must not outlast a
//! quorum of them, and must not end much earlier either.

use std::time::Duration;

use quorumlock::testing::world::{ProcessId, World};
use quorumlock::{Client, Guard, Loss, RestartGuard};

use crate::common::{JOB, acquire, connected, finish, ms, run, time_left, votes, world};
use crate::seeds::{Tally, all_pass, count};

const TTL: Duration = ms(10_000);
const HOUR: Duration = ms(3_600_000);

/// By how much a guard may end before its keys: the drift allowance of 102 ms, and the round trips of the readings.
const SLACK: Duration = ms(200);

/// A busy client has seen a step after this time.
const NOTICED: Duration = ms(250);

type Process = (ProcessId, Client);

fn client(world: &World) -> Process {
    connected(world, world.cluster().config())
}

/// Makes the process read the nodes' clocks as often as a client does.
fn keep_busy(world: &World, me: &Process) {
    let (timers, client) = (world.clone(), me.1.clone());
    drop(world.spawn(me.0, async move {
        loop {
            let _ = client.ready().await;
            timers.sleep(ms(101)).await;
        }
    }));
}

fn hold(world: &World, me: &Process, auto_extend: bool) -> Guard {
    let lock = me.1.lock(JOB).auto_extend(auto_extend);
    finish(world, &world.spawn(me.0, lock.into_future()), TTL).unwrap()
}

fn step_all(world: &World, by: Duration) {
    (0..world.nodes()).for_each(|node| world.server(node).step_forward(by));
}

/// For how long a quorum of the `live` first nodes still has the key.
fn quorum_left(world: &World, live: usize) -> Duration {
    let mut lefts = time_left(world)[..live].to_vec();
    lefts.sort_unstable_by(|one, other| other.cmp(one));
    lefts[world.nodes() / 2].unwrap_or_default()
}

/// Draws from 1 ms to an hour, on a logarithmic scale.
fn random_step(world: &World) -> Duration {
    let least = ms(1 << world.chance(22));
    world.span(least, HOUR.min(least * 2))
}

fn random_world(seed: u64, logged: bool) -> World {
    let world = World::new(seed, 1 + seed as usize % 5, logged);
    for node in 0..world.nodes() {
        let slowest = world.span(ms(0), ms(10));
        world.server(node).latency(slowest / 2, slowest);
        // A step back to before a node's start would count as a loss of data.
        world.server(node).step_forward(HOUR * 2);
    }
    world
}

fn step_under_a_lease(world: &World) -> Result<Tally, String> {
    let live = world.nodes() - world.chance(world.nodes().div_ceil(2) as u64) as usize;
    (live..world.nodes()).for_each(|node| world.server(node).kill());
    let me = client(world);
    run(world, NOTICED);
    let (is_automatic, is_busy) =
        [(true, true), (true, false), (false, true)][world.chance(3) as usize];
    let guard = hold(world, &me, is_automatic);
    if is_busy {
        keep_busy(world, &me);
    }
    run(world, world.span(NOTICED, TTL / 2));

    let (step, is_forward, is_common) = (
        random_step(world),
        world.chance(4) > 0,
        world.chance(2) == 0,
    );
    let promised = guard.remaining();
    for node in (0..live).filter(|_| is_common || world.chance(2) == 0) {
        if is_forward {
            world.server(node).step_forward(step);
        } else {
            world.server(node).step_back(step);
        }
    }
    // An idle client sees the step with its next extension.
    let noticed = if is_busy { NOTICED } else { TTL / 3 + NOTICED };
    let due = quorum_left(world, live)
        .min(promised)
        .saturating_sub(noticed + SLACK);
    run(world, noticed);

    let (left, keys) = (guard.remaining(), quorum_left(world, live));
    let case = format!("after a step of {step:?}, the guard has {left:?} and its keys {keys:?}");
    if left > keys {
        return Err(format!("a late loss: {case}"));
    }
    if left < due {
        return Err(format!("a needless cut, below {due:?}: {case}"));
    }
    if !is_automatic && left > promised.saturating_sub(noticed) {
        return Err(format!("a manual lease has grown: {case}"));
    }
    run(world, TTL);
    if is_automatic && !due.is_zero() && !guard.is_held() {
        return Err(format!("a needless loss, {:?}: {case}", guard.loss()));
    }
    if (is_common || !is_forward || step < ms(1_000)) && votes(world, &me) < live {
        return Err(format!("a needless suspension: {case}"));
    }
    world.end();
    Ok(Tally::default())
}

#[support::tier(standard, "is too slow for the quick tier")]
#[test]
fn random_steps_cost_their_own_length() {
    all_pass(
        "clock_steps::random_steps",
        count(150, 20_000),
        random_world,
        step_under_a_lease,
    );
}

#[support::tier(standard, "is too slow for the quick tier")]
#[test]
fn guard_survives_two_seconds_on_any_nodes() {
    for stepped in 1..32 {
        let world = world(5);
        let guard = acquire(&world, &client(&world));
        run(&world, ms(110) * stepped);
        for node in (0..5).filter(|node| stepped >> node & 1 == 1) {
            world.server(node).step_forward(ms(2_000));
        }
        run(&world, TTL * 2);
        assert_eq!(guard.loss(), None, "nodes {stepped:05b}");
    }
}

#[test]
fn guard_survives_repeated_steps() {
    let world = world(5);
    let me = client(&world);
    let guard = acquire(&world, &me);
    for _ in 0..12 {
        step_all(&world, ms(500));
        run(&world, TTL);
    }
    assert_eq!((guard.loss(), votes(&world, &me)), (None, 5));
}

/// Each cut includes a round trip, which must not add up to a loss on distant nodes.
#[test]
fn guard_survives_steady_drift() {
    for (fast, latency) in [(1, ms(1)), (3, ms(1)), (3, ms(100))] {
        let world = world(3);
        (0..3).for_each(|node| world.server(node).latency(latency / 2, latency));
        (0..fast).for_each(|node| world.server(node).run_fast(50_000));
        let me = client(&world);
        let guard = acquire(&world, &me);
        run(&world, TTL * 2);
        keep_busy(&world, &me);
        run(&world, TTL * 3);
        assert_eq!((guard.loss(), votes(&world, &me)), (None, 3));
        world.end();
    }
}

/// A busy client reads a gain of the near node more often than a distant node can answer a round.
#[test]
fn steady_drift_of_a_near_node_delays_no_round() {
    let world = world(3);
    world.server(0).latency(ms(0), ms(0));
    world.server(0).run_fast(50_000);
    (1..3).for_each(|node| world.server(node).latency(ms(75), ms(75)));
    let me = client(&world);
    let mut calls = Vec::new();
    for number in 0..200 {
        let lock = me.1.lock(format!("job {number}"));
        calls.push(world.spawn(me.0, async move { lock.try_acquire().await }));
        run(&world, ms(20));
    }
    // The last calls are still under way.
    for call in &calls[..180] {
        assert!(finish(&world, call, ms(0)).unwrap().is_held());
    }
    world.end();
}

/// One node sets the key and then steps, while the round still waits for the other node of its quorum.
#[test]
fn pending_round_keeps_the_cut() {
    for step in [ms(300), ms(900)] {
        let world = world(2);
        let me = client(&world);
        run(&world, NOTICED);
        world.server(1).latency(ms(200), ms(200));
        let call = world.spawn(me.0, me.1.lock(JOB).into_future());
        run(&world, ms(150));
        world.server(0).step_forward(step);
        keep_busy(&world, &me);
        let guard = finish(&world, &call, TTL).unwrap();
        let (left, keys) = (guard.remaining(), quorum_left(&world, 2));
        assert!(left <= keys && keys <= left + SLACK, "{left:?} of {keys:?}");
        world.end();
    }
}

/// Two nodes set the key, the client's machine is paused, and the third node shows that before their grants arrive. A
/// busy client has asked for that reading just before the round.
#[test]
fn gain_before_the_first_grant_counts() {
    for (step, is_busy) in [(ms(300), false), (HOUR, false), (HOUR, true)] {
        let world = world(3);
        let me = client(&world);
        run(&world, NOTICED);
        (0..2).for_each(|node| world.server(node).latency(ms(20), ms(20)));
        world.link(me.0, 2).hold();
        if is_busy {
            drop(world.spawn(me.0, me.1.lock("earlier").into_future()));
            run(&world, ms(1));
        }
        let call = world.spawn(me.0, me.1.lock(JOB).into_future());
        run(&world, ms(25));
        step_all(&world, step);
        world.link(me.0, 2).mend();
        let guard = finish(&world, &call, TTL).unwrap();
        let (left, keys) = (guard.remaining(), quorum_left(&world, 3));
        assert!(left <= keys && keys <= left + SLACK, "{left:?} of {keys:?}");
        world.end();
    }
}

/// The excess between two readings is below `drift.margin`, but it adds up. Drift within the factor costs nothing.
#[test]
fn busy_client_notices_small_drift() {
    for millionths in [10_000, 20_000, 30_000] {
        let world = world(1);
        world.server(0).latency(ms(1) / 20, ms(1) / 10);
        world.server(0).run_fast(millionths);
        let me = client(&world);
        let guard = hold(&world, &me, false);
        let promised = guard.remaining() - ms(9_000);
        keep_busy(&world, &me);
        run(&world, ms(9_000));
        let (left, keys) = (guard.remaining(), quorum_left(&world, 1));
        assert!(left <= keys && keys <= left + SLACK, "{left:?} of {keys:?}");
        assert_eq!(left == promised, millionths == 10_000);
        world.end();
    }
}

/// The nodes have set the keys by their new time, also those whose readings arrive after the quorum's.
#[test]
fn step_before_the_grant_cuts_nothing() {
    let world = world(5);
    world.server(4).latency(ms(50), ms(50));
    let me = client(&world);
    run(&world, TTL);
    step_all(&world, HOUR);
    let guard = hold(&world, &me, false);
    run(&world, TTL - SLACK);
    assert_eq!((guard.loss(), votes(&world, &me)), (None, 5));
}

/// A lease sets `drift.margin` aside once, so it covers one step and not one for each reading.
#[test]
fn margin_covers_one_step_in_a_ttl() {
    let world = world(3);
    let me = connected(&world, world.cluster().config().drift_margin(ms(510)));
    keep_busy(&world, &me);
    run(&world, NOTICED);
    step_all(&world, ms(500));
    run(&world, TTL);
    let guard = hold(&world, &me, false);
    let promised = guard.remaining();
    for step in 0..6 {
        run(&world, NOTICED);
        step_all(&world, ms(500));
        run(&world, NOTICED);
        assert!(step > 0 || guard.remaining() == promised - NOTICED * 2);
        assert!(guard.remaining() <= quorum_left(&world, 3), "step {step}");
    }
    world.end();
}

/// The upper bound of the gain includes the whole stall, but the nodes' replies prove that the keys have lasted.
#[test]
fn guard_survives_a_step_during_a_stall() {
    let world = world(3);
    let guard = acquire(&world, &client(&world));
    run(&world, ms(3_000));
    (0..3).for_each(|node| world.server(node).hang());
    step_all(&world, ms(300));
    run(&world, ms(5_000));
    (0..3).for_each(|node| world.server(node).resume());
    run(&world, TTL);
    assert_eq!(guard.loss(), None);
}

#[test]
fn cut_wakes_expiring() {
    let world = world(3);
    let me = client(&world);
    let guard = hold(&world, &me, false);
    keep_busy(&world, &me);
    let warned = world.spawn(me.0, guard.held().expiring(TTL / 2));
    run(&world, NOTICED);
    step_all(&world, TTL / 2);
    finish(&world, &warned, NOTICED);
    assert!(guard.is_held());
    world.end();
}

/// One node renews the key and then steps, while the extension still waits for the other node of its quorum.
#[test]
fn pending_extension_keeps_the_cut() {
    let world = world(2);
    let me = client(&world);
    let guard = hold(&world, &me, false);
    run(&world, NOTICED);
    world.server(1).latency(ms(200), ms(200));
    let extended = world.spawn(me.0, async move { guard.extend().await.map(|()| guard) });
    run(&world, ms(150));
    world.server(0).step_forward(ms(900));
    keep_busy(&world, &me);
    let guard = finish(&world, &extended, TTL).unwrap();
    assert!(guard.remaining() <= quorum_left(&world, 2));
    world.end();
}

/// The client's machine is paused for an hour, in which all nodes restart, so that it would restore every key.
#[test]
fn restored_keys_do_not_hide_a_pause() {
    let world = world(3);
    let config = world.cluster().config().restart_guard(RestartGuard::Off);
    let guard = acquire(&world, &connected(&world, config));
    run(&world, NOTICED);
    (0..3).for_each(|node| world.server(node).restart_with_data());
    step_all(&world, HOUR);
    run(&world, TTL / 2);
    assert_eq!(guard.loss(), Some(Loss::Frozen));
}

#[test]
fn common_jump_ends_only_the_waits_for_jumps() {
    let world = world(5);
    let me = client(&world);
    let guard = acquire(&world, &me);
    world.server(4).restart_empty();
    for (node, expected) in [3, 2, 4, 4, 4].into_iter().enumerate() {
        run(&world, NOTICED);
        world.server(node).step_forward(ms(2_000));
        run(&world, TTL / 2);
        assert_eq!(votes(&world, &me), expected, "after the jump of {node}");
    }
    assert_eq!(guard.loss(), None);
}

/// The step falls between the two nodes' readings, and ends the only lease whose extensions would read them again.
#[test]
fn common_jump_between_two_readings_costs_no_vote() {
    let world = world(3);
    world.server(2).kill();
    world.server(1).latency(ms(20), ms(20));
    let me = client(&world);
    let guard = hold(&world, &me, false);
    run(&world, NOTICED);
    let extended = world.spawn(me.0, async move { guard.extend().await });
    run(&world, ms(10));
    step_all(&world, HOUR);
    assert!(finish(&world, &extended, TTL).is_err());
    run(&world, ms(600));
    assert_eq!(votes(&world, &me), 2);
}
