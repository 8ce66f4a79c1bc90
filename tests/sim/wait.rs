//! Waiting for others: notifications instead of polls, split votes, and turns among processes.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use quorumlock::testing::world::{ProcessId, Reset, Task, World};
use quorumlock::{Client, Config, Guard};

use crate::common::{
    JOB, acquire, assert_clean, connected, finish, ms, process, run, served, settings, world,
};

const TTL: Duration = ms(3_000);

/// The round-trip time of the slowest of five servers.
const TRIP: Duration = Duration::from_micros(2 * (2_000 + 4 * 300));

fn waiter(world: &World, who: &(ProcessId, Client)) -> Task<Guard> {
    let lock = who.1.lock(JOB).wait_forever();
    world.spawn(who.0, async move { lock.acquire().await.unwrap() })
}

/// How many clients each node would wake, in its queue or on the lock's channel.
fn listeners(world: &World) -> Vec<usize> {
    let server = |node| world.server(node).queued(JOB) + world.server(node).listeners(JOB);
    (0..world.nodes()).map(server).collect()
}

#[test]
fn waiter_sends_nothing_until_notified() {
    let world = world(5);
    let (holder, me) = (process(&world, TTL), process(&world, TTL));
    let guard = acquire(&world, &holder);
    let waiting = waiter(&world, &me);
    run(&world, ms(200));
    assert_eq!(listeners(&world), [1; 5]);
    let before = served(&world);
    run(&world, ms(700));
    assert_eq!(served(&world), before);
    drop(guard);
    let freed = world.elapsed();
    drop(finish(&world, &waiting, TTL));
    // The limit allows for the release and its notification, up to two round trips of jitter, and the round.
    let took = world.elapsed() - freed;
    assert!(took <= TRIP * 4, "{took:?}");
    run(&world, ms(500));
    assert_clean(&world, "after the last holder");
    assert_eq!(listeners(&world), [0; 5]);
}

/// A confirmed subscription counts as a release until the node refuses an attempt. The refusals of the slowest nodes
/// arrive after the round has ended, and must count too, or the first real release completes a quorum.
#[test]
fn release_on_a_minority_does_not_wake_the_waiter() {
    for nodes in [3, 5] {
        let world = world(nodes);
        // A client in the queue asks soon after any node has announced its turn (P32).
        let client = || connected(&world, settings(&world, TTL).queue(false));
        let (holder, me) = (client(), client());
        let guard = acquire(&world, &holder);
        let waiting = waiter(&world, &me);
        run(&world, ms(400));
        let majority = || nodes / 2..nodes;
        majority().for_each(|node| world.link(holder.0, node).latency(ms(40), ms(40)));
        let requests = || -> u64 { majority().map(|node| world.server(node).served()).sum() };
        let before = requests();
        drop(guard);
        run(&world, ms(35));
        assert_eq!(requests(), before, "{nodes} nodes");
        drop(finish(&world, &waiting, ms(5) + TRIP * 4));
    }
}

/// Each refused waiter sends a rollback to the nodes whose refusals came too late to count, which are different nodes
/// each time. Other waiters must not mistake these rollbacks together for a release on a quorum, or they would keep
/// waking each other.
#[test]
fn many_waiters_send_nothing_while_lock_is_held() {
    for waiters in [3, 5, 16] {
        let world = world(5);
        (0..5).for_each(|node| world.server(node).latency(ms(2), ms(8)));
        // A long TTL keeps the holder's extensions out of the count of requests, and a long `max_ttl` the probes.
        let holder = process(&world, TTL * 9);
        let guard = acquire(&world, &holder);
        let others: Vec<_> = (0..waiters)
            .map(|_| connected(&world, settings(&world, TTL * 9).ttl(TTL)))
            .collect();
        let waiting: Vec<_> = others.iter().map(|me| waiter(&world, me)).collect();
        run(&world, ms(400));
        assert_eq!(listeners(&world), [waiters; 5]);
        let before = served(&world);
        run(&world, ms(300));
        assert_eq!(served(&world), before, "{waiters} waiters");
        drop((guard, waiting));
    }
}

#[test]
fn no_subscription_without_a_waiter() {
    let world = world(3);
    let (me, other) = (process(&world, TTL), process(&world, TTL));
    for _ in 0..3 {
        let guard = acquire(&world, &me);
        run(&world, ms(20));
        assert_eq!(listeners(&world), [0; 3]);
        drop(guard);
    }
    let guard = acquire(&world, &me);
    let cancelled = waiter(&world, &other);
    run(&world, ms(50));
    assert_eq!(listeners(&world), [1; 3]);
    cancelled.cancel();
    run(&world, ms(500));
    assert_eq!(listeners(&world), [0; 3]);
    drop(guard);
}

#[test]
fn waiter_acquires_when_dead_holders_keys_expire() {
    let world = world(5);
    let (holder, me) = (process(&world, TTL), process(&world, TTL));
    let guard = acquire(&world, &holder);
    let began = world.elapsed();
    world.freeze(holder.0, TTL * 100);
    let waiting = waiter(&world, &me);
    drop(finish(&world, &waiting, TTL * 2));
    let took = world.elapsed() - began;
    assert!(took >= TTL - ms(50) && took <= TTL + TRIP * 5, "{took:?}");
    drop(guard);
}

#[test]
fn waiter_acquires_at_next_check_after_lost_notification() {
    let world = world(5);
    let (holder, me) = (process(&world, TTL), process(&world, TTL));
    let guard = acquire(&world, &holder);
    let waiting = waiter(&world, &me);
    run(&world, ms(100));
    // The waiter's connections are silently dead while the lock is released.
    (0..5).for_each(|node| world.link(me.0, node).swallow());
    drop(guard);
    run(&world, ms(100));
    (0..5).for_each(|node| world.link(me.0, node).mend());
    let freed = world.elapsed();
    drop(finish(&world, &waiting, TTL * 4));
    let took = world.elapsed() - freed;
    assert!(took <= ms(3_500), "{took:?}");
}

#[test]
fn waiter_checks_the_lock_after_a_reconnect() {
    let world = world(3);
    let (holder, me) = (process(&world, TTL), process(&world, TTL));
    let guard = acquire(&world, &holder);
    let waiting = waiter(&world, &me);
    run(&world, ms(100));
    (0..3).for_each(|node| world.link(me.0, node).reset(Reset::After));
    run(&world, ms(100));
    assert_eq!(listeners(&world), [1; 3]);
    (0..3).for_each(|node| world.link(me.0, node).hold());
    drop(guard);
    run(&world, ms(100));
    (0..3).for_each(|node| world.link(me.0, node).reset(Reset::Before));
    (0..3).for_each(|node| world.link(me.0, node).mend());
    let back = world.elapsed();
    drop(finish(&world, &waiting, TTL));
    let took = world.elapsed() - back;
    assert!(took <= ms(200), "{took:?}");
}

#[test]
fn waiter_polls_if_a_majority_cannot_notify() {
    for mute in [2, 3] {
        let world = world(5);
        (0..mute).for_each(|node| world.server(node).mute());
        let (holder, me) = (process(&world, TTL), process(&world, TTL));
        let guard = acquire(&world, &holder);
        let waiting = waiter(&world, &me);
        run(&world, ms(200));
        let before = served(&world);
        run(&world, ms(700));
        assert_eq!(served(&world) > before, mute == 3);
        drop(guard);
        let freed = world.elapsed();
        drop(finish(&world, &waiting, TTL));
        let took = world.elapsed() - freed;
        // A waiter that polls may need the longest retry delay. With three nodes that notify, it needs only a few round
        // trips.
        let bound = if mute == 3 { ms(550) } else { TRIP * 5 };
        assert!(took <= bound, "{mute}: {took:?}");
    }
}

#[support::tier(standard, "is too slow for the quick tier")]
#[test]
fn pause_in_a_round_does_not_count_as_round_trip_time() {
    let world = world(5);
    let (holder, me) = (process(&world, TTL), process(&world, TTL));
    let guard = acquire(&world, &holder);
    let waiting = waiter(&world, &me);
    run(&world, ms(8));
    world.freeze(me.0, ms(600_000));
    run(&world, ms(600_500));
    assert!(guard.is_held());
    drop(guard);
    let freed = world.elapsed();
    drop(finish(&world, &waiting, ms(600_000)));
    let took = world.elapsed() - freed;
    assert!(took <= ms(2_500), "{took:?}");
}

/// Statistics of several processes that take turns on one lock.
struct Turns {
    /// The number of holds of each process.
    each: Vec<u32>,
    /// The times for which the lock was free before it went to another process.
    gaps: Vec<Duration>,
    /// The requests per node for each handover between processes.
    requests: f64,
}

impl Turns {
    fn new(processes: usize) -> Self {
        Turns {
            each: vec![0; processes],
            gaps: Vec::new(),
            requests: 0.0,
        }
    }
}

/// Runs `processes` processes for `time`, each of which repeatedly holds the lock for 5 ms, and returns the statistics.
fn take_turns(world: &World, processes: usize, time: Duration, how: fn(Config) -> Config) -> Turns {
    let turns = Rc::new(RefCell::new(Turns::new(processes)));
    let last = Rc::new(Cell::new((usize::MAX, Duration::ZERO)));
    let before = served(world);
    for index in 0..processes {
        let me = world.client(how(settings(world, TTL))).unwrap();
        let (lock, sleeper) = (me.1.lock(JOB).wait_forever(), world.clone());
        let (turns, last) = (Rc::clone(&turns), Rc::clone(&last));
        drop(world.spawn(me.0, async move {
            loop {
                let guard = lock.acquire().await.unwrap();
                turns.borrow_mut().each[index] += 1;
                let (before, freed) = last.get();
                if before != index {
                    let gap = sleeper.elapsed() - freed;
                    turns.borrow_mut().gaps.push(gap);
                }
                sleeper.sleep(ms(5)).await;
                last.set((index, sleeper.elapsed()));
                drop(guard);
            }
        }));
    }
    run(world, time);
    let mut turns = turns.replace(Turns::new(0));
    turns.gaps.sort_unstable();
    let requests = (served(world) - before) as f64;
    turns.requests = requests / world.nodes() as f64 / turns.gaps.len() as f64;
    turns
}

#[support::tier(standard, "takes a large sample")]
#[test]
fn processes_take_turns_with_short_gaps_and_few_requests() {
    for &processes in support::pick(&[2, 4][..], &[2, 8, 16]) {
        let ways: [fn(Config) -> Config; 3] =
            [|it| it, |it| it.fencing(false), |it| it.queue(false)];
        for how in ways {
            let world = world(5);
            let turns = take_turns(&world, processes, ms(3_000), how);
            let Turns {
                each,
                gaps,
                requests,
            } = &turns;
            assert!(each.iter().all(|&count| count > 0), "{each:?}");
            assert!(gaps.len() > 80, "{processes}: {} hand-overs", gaps.len());
            let median = gaps[gaps.len() / 2];
            println!("{processes}: free for {median:?} of {TRIP:?}, {requests:.1} requests");
            assert!(median <= TRIP * 3, "{processes}: {median:?}");
            assert!(*requests <= 15.0, "{processes}: {requests}");
        }
    }
}

#[test]
fn busy_client_does_not_starve_others() {
    let world = world(5);
    let (busy, other) = (process(&world, TTL), process(&world, TTL));
    let lock = busy.1.lock(JOB).wait_forever();
    let looping = world.spawn(busy.0, async move {
        loop {
            drop(lock.acquire().await.unwrap());
        }
    });
    run(&world, ms(300));
    for _ in 0..20 {
        let began = world.elapsed();
        drop(finish(&world, &waiter(&world, &other), TTL * 5));
        let took = world.elapsed() - began;
        assert!(took <= ms(500), "{took:?}");
        run(&world, ms(50));
    }
    looping.cancel();
}

/// Five contenders start together. Each is 1 ms from a different server and 15 ms from the others, so every vote is
/// split. Returns the time until the first has the lock, and the time until all have had it.
fn split(seed: u64) -> (Duration, Duration) {
    let world = World::new(seed, 5, true);
    for node in 0..5 {
        world.server(node).latency(ms(7), ms(8));
    }
    let processes: Vec<_> = (0..5).map(|_| process(&world, TTL)).collect();
    for (index, me) in processes.iter().enumerate() {
        // Take the lock once, so that the connections are established before the measurement.
        drop(acquire(&world, me));
        world.link(me.0, index).latency(ms(1) / 2, ms(1) / 2);
    }
    run(&world, ms(1_000));
    let began = world.elapsed();
    let first = Rc::new(Cell::new(None));
    let tasks: Vec<Task<()>> = processes
        .iter()
        .map(|me| {
            let (lock, first, clock) = (
                me.1.lock(JOB).wait_forever(),
                Rc::clone(&first),
                world.clone(),
            );
            world.spawn(me.0, async move {
                let guard = lock.acquire().await.unwrap();
                first.set(first.get().or(Some(clock.elapsed())));
                clock.sleep(ms(1)).await;
                drop(guard);
            })
        })
        .collect();
    for task in &tasks {
        finish(&world, task, TTL * 4);
    }
    let all = world.elapsed() - began;
    world.end();
    (first.get().unwrap() - began, all)
}

#[support::tier(standard, "is too slow for the quick tier")]
#[test]
fn split_vote_soon_has_a_winner() {
    let seeds = support::pick(20, 500);
    let mut outcomes: Vec<_> = (0..seeds).map(split).collect();
    outcomes.sort_unstable();
    let late = outcomes[outcomes.len() * 99 / 100].0;
    let median = outcomes[outcomes.len() / 2].0;
    println!("first: {median:?} median, {late:?} 99 %");
    // The limit allows for ten attempts, each with a retry delay and two round trips.
    assert!(late <= (ms(20) + ms(30)) * 10, "{late:?}");
    let all = outcomes.iter().map(|(_, all)| *all).max().unwrap();
    println!("last: {all:?} at worst");
    assert!(all < TTL / 2, "{all:?}");
}
