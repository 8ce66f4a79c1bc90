//! The other side: while a majority is healthy, every run has its lock.

use quorumlock::FaultKind;
use quorumlock::testing::world::{Reset, Restart};

use super::*;
use crate::common::{
    acquire, connected, draw_ttl, heal, process, promised_latency, run, served, settings, world,
};
use crate::seeds::{self, Tally};

#[support::tier(standard, "simulates an hour")]
#[test]
fn no_run_is_unlocked_beside_a_healthy_majority() {
    let make = |seed, logged| World::new(seed, [1, 3, 5][seed as usize % 3], logged);
    let seeds = seeds::count(60, 5_000);
    let tally = seeds::all_pass("no_run_is_unlocked", seeds, make, random_service);
    assert!(seeds::is_replay() || tally.granted > 20 * seeds && tally.faults > 5 * seeds);
}

/// Clients start at any time, near or distant, and are paused at any step. A minority fails in every way, and a proxy
/// sometimes closes all connections of a client.
fn random_service(world: &World) -> Result<Tally, String> {
    let latency = [ms(1), ms(10), ms(60), ms(100)][world.chance(4) as usize];
    let (ttl, is_own) = (draw_ttl(world), world.chance(2) == 0);
    let latency = latency.min(promised_latency(ttl) / 2);
    let config = draw_retry(world, settings(world, ttl.max(TTL)));
    let config = config.ttl(if is_own { TTL } else { ttl });
    world.note(|| format!("{ttl:?}, {latency:?}, {config:?}"));
    (0..world.nodes()).for_each(|node| world.server(node).latency(latency / 2, latency));
    // A set that is new has no votes if nodes fail before a client has seen it.
    let mut clients = vec![connected(world, config.clone())];
    run(world, ms(1_000));
    let (mut calls, mut tally) = (Vec::new(), Tally::default());
    for number in 0..60 {
        if world.chance(20) == 0 {
            clients.push(world.client(config.clone()).unwrap());
        }
        let who = &clients[world.chance(clients.len() as u64) as usize];
        let lock = who.1.lock(format!("name-{}", world.chance(6))).ttl(ttl);
        let lock = match world.chance(4) {
            0 => lock.wait(ms(0)),
            1 => lock.retry_attempts(3),
            _ => lock.wait(world.span(ms(0), ms(5_000))),
        };
        let work = if world.chance(40) == 0 {
            2 * TTL
        } else {
            ms(20)
        };
        calls.push(start(world, who, &lock, work));
        if seeds::is_busy(world) && number % 5 == 0 {
            // More tasks ask for the same lock, at about the time when the first one's work ends.
            world.run_for(ms(15) + latency)?;
            for _ in 0..3 {
                world.run_for(seeds::draw_pause(world, latency))?;
                calls.push(start(world, who, &lock, seeds::draw_pause(world, ms(20))));
            }
        }
        world.run_for(world.span(ms(0), 4 * latency))?;
        // A new client whose handshake is cut takes the node to be down.
        if number % 15 == 7 && who.0 == clients[0].0 {
            (0..world.nodes()).for_each(|node| world.link(who.0, node).reset(Reset::Before));
        } else {
            tally.faults += u64::from(disturb(world, who.0));
        }
        world.run_for(world.span(ms(0), ms(1_500)))?;
    }
    for call in calls {
        match world.run_until(&call, 10 * TTL)? {
            Ok(run) if run.is_locked => tally.granted += 1,
            Err(AcquireError::Contended(_)) => {}
            other => return Err(format!("{other:?}")),
        }
    }
    world.end();
    Ok(tally)
}

fn disturb(world: &World, process: ProcessId) -> bool {
    let minority = world.nodes() as u64 / 2;
    let server = world.server(world.chance(minority.max(1)) as usize);
    match world.chance(24) {
        0..3 => world.freeze(process, world.span(ms(100), ms(4_000))),
        _ if minority == 0 => return false,
        3 => server.kill(),
        4 => server.hang(),
        5 => server.restart(Restart::Empty),
        6 => server.fail_with(FaultKind::OutOfMemory),
        7 | 8 => server.heal(),
        _ => return false,
    }
    true
}

#[test]
fn first_call_to_a_new_distant_set_locks() {
    let world = world(5);
    for node in 0..5 {
        let latency = ms(30) * (node + 1) as u32;
        world.server(node).latency(latency, latency);
    }
    let me = world.client(settings(&world, TTL)).unwrap();
    assert!(run_job(&world, &me).is_locked);
}

#[test]
fn dropped_connections_are_no_outage() {
    for (latency, is_silent) in [(2, true), (2, false), (150, true), (150, false)] {
        let world = world(3);
        (0..3).for_each(|node| world.server(node).latency(ms(latency), ms(latency)));
        let me = process(&world, TTL);
        for wait in [ms(0), TTL] {
            // The client repeats an earlier rollback for one TTL, and is idle after that.
            run(&world, 2 * TTL);
            for link in (0..3).map(|node| world.link(me.0, node)) {
                if is_silent {
                    link.silence()
                } else {
                    link.reset(Reset::Before)
                }
            }
            let call = start(&world, &me, &me.1.lock(JOB).wait(wait), ms(1));
            assert!(done(&world, &call).is_locked, "{}", world.log());
        }
    }
}

/// The first round after the reset skips the slowest node, and fails on the full one.
#[test]
fn reconnect_beside_a_full_node_is_no_outage() {
    let world = world(3);
    world.server(2).latency(ms(40), ms(40));
    let me = process(&world, TTL);
    run(&world, ms(2_000));
    world.server(0).fail_with(FaultKind::OutOfMemory);
    let call = start(&world, &me, &me.1.lock(JOB), ms(1));
    run(&world, ms(1));
    (0..3).for_each(|node| world.link(me.0, node).reset(Reset::Before));
    assert!(done(&world, &call).is_locked);
}

/// A real process can be stopped after it has timed a request and before it has written it.
#[test]
fn pause_before_a_write_is_no_outage() {
    let world = world(3);
    let me = process(&world, TTL);
    (0..3).for_each(|node| world.link(me.0, node).hold());
    let call = start(&world, &me, &me.1.lock(JOB).wait(ms(0)), ms(1));
    run(&world, ms(1));
    world.freeze(me.0, ms(3_000));
    run(&world, ms(3_001));
    heal(&world);
    assert!(done(&world, &call).is_locked);
}

#[test]
fn short_ttl_of_one_lock_is_no_outage() {
    let world = world(3);
    (0..3).for_each(|node| world.server(node).latency(ms(100), ms(100)));
    let me = process(&world, TTL);
    let hasty = me.1.lock("hasty").ttl(ms(200)).wait(ms(2_000));
    let call = start(&world, &me, &hasty, ms(1));
    // The call goes on by itself, since no round of this lock can succeed.
    assert!(!done(&world, &call).is_locked);
    assert!(run_job(&world, &me).is_locked);
}

#[test]
fn burst_of_calls_is_no_outage() {
    let world = World::new(1, 3, false);
    let me = process(&world, TTL);
    (0..3).for_each(|node| world.server(node).slow(ms(1)));
    let call = |name: u32| start(&world, &me, &me.1.lock(name.to_string()), ms(1));
    let calls: Vec<_> = (0..400).map(call).collect();
    assert!(calls.iter().all(|call| done(&world, call).is_locked));
}

#[test]
fn long_holder_means_contended() {
    let world = world(3);
    let (holder, me) = (process(&world, TTL), process(&world, TTL));
    let _guard = acquire(&world, &holder);
    let call = start(&world, &me, &me.1.lock(JOB), ms(1));
    let error = finish(&world, &call, ms(30_500)).unwrap_err();
    assert!(
        error.is_contended() && error.to_string().contains("wait = 30s"),
        "{error}"
    );
}

#[test]
fn contention_costs_the_nodes_what_plain_runs_do() {
    let [plain, open] = [false, true].map(|fails_open| {
        let world = world(5);
        let clients = [process(&world, TTL), process(&world, TTL)];
        for (process, client) in clients.iter().cycle().take(40) {
            let (lock, clock) = (client.lock(JOB), world.clone());
            world.spawn(*process, async move {
                if fails_open {
                    lock.fail_open().run(|_| clock.sleep(ms(5))).await.unwrap();
                } else {
                    lock.run(|_| clock.sleep(ms(5))).await.unwrap();
                }
            });
        }
        run(&world, ms(5_000));
        assert_eq!(world.tasks(), 0);
        served(&world)
    });
    assert_eq!(open, plain);
}
