//! With rslock's retry settings, calls are as fast as rslock's and cost the nodes no more (P12).

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use quorumlock::Config;
use quorumlock::testing::world::World;

use crate::common::{JOB, acquire, connected, finish, ms, run};

/// rslock makes three tries, with a random pause of up to 200 ms after each.
const TRIES: u32 = 3;
const DELAY: Duration = ms(200);

/// The one-way latency. The nearer the nodes are, the fewer callers share a round.
const LATENCY: Duration = Duration::from_micros(100);

fn near_nodes() -> (World, Config) {
    let world = World::new(1, 3, false);
    (0..3).for_each(|node| world.server(node).latency(LATENCY * 9 / 10, LATENCY));
    let config = world.cluster().config().retry_attempts(TRIES);
    (world, config.retry_delay(DELAY).retry_max_delay(DELAY))
}

/// Each failed try of rslock sends every node a `SET` and the script that rolls it back.
#[support::tier(standard, "makes thousands of calls")]
#[test]
fn thousand_pollers_send_no_more_than_rslock() {
    const TASKS: u32 = 1_000;
    for (is_plain, spread) in [
        (false, ms(0)),
        (false, DELAY),
        (true, DELAY),
        (true, ms(5_000)),
    ] {
        let (world, config) = near_nodes();
        let [holder, me] = [(); 2].map(|()| connected(&world, config.clone().plain_keys(is_plain)));
        let _guard = acquire(&world, &holder);
        let before = [0, 1, 2].map(|node| world.server(node).served());
        let start = |_| {
            let (arrival, lock) = (world.sleep(world.span(ms(0), spread)), me.1.lock(JOB));
            world.spawn(me.0, async move {
                arrival.await;
                lock.acquire().await
            })
        };
        for task in Vec::from_iter((0..TASKS).map(start)) {
            assert!(
                finish(&world, &task, ms(10_000))
                    .unwrap_err()
                    .is_contended()
            );
        }
        let sent = [0, 1, 2].map(|node| world.server(node).served() - before[node]);
        println!("within {spread:?}, plain keys {is_plain}: {sent:?}");
        assert!(
            sent.iter()
                .all(|&sent| sent <= u64::from(2 * TRIES * TASKS))
        );
    }
}

/// The calls of a half-used lock: 50 a second, which each hold it for 10 ms.
const CALLS: usize = 1_000;
const PERIOD: Duration = ms(20_000);
const HOLD: Duration = ms(10);

#[derive(Debug)]
struct Figures {
    median: Duration,
    mean: Duration,
    granted: usize,
}

/// Makes the calls at the same random times in every world. A call's guard is dropped to release the lock.
fn half_use<G, F>(world: &World, call: impl Fn(usize) -> F) -> Figures
where
    F: Future<Output = Option<G>> + 'static,
    G: 'static,
{
    let dice = World::new(7, 1, false);
    let start = |number| {
        let (arrival, call, clock) = (
            world.sleep(dice.span(ms(0), PERIOD)),
            call(number),
            world.clone(),
        );
        world.spawn_outside(async move {
            arrival.await;
            let began = clock.elapsed();
            let guard = call.await;
            let took = clock.elapsed() - began;
            clock.sleep(HOLD).await;
            (took, guard.is_some())
        })
    };
    let tasks = Vec::from_iter((0..CALLS).map(start));
    run(world, PERIOD + ms(1_000));
    let mut calls = Vec::from_iter(tasks.iter().map(|task| task.take().unwrap()));
    calls.sort();
    Figures {
        median: calls[CALLS / 2].0,
        mean: calls.iter().map(|(took, _)| *took).sum::<Duration>() / CALLS as u32,
        granted: calls.iter().filter(|(_, is_granted)| *is_granted).count(),
    }
}

/// rslock's retry loop at its best: no vote is split, a rollback takes no time, and no pause follows the last try.
async fn model_of_rslock(world: World, free_at: Rc<Cell<Duration>>) -> Option<()> {
    for attempt in 0..TRIES {
        if attempt > 0 {
            world.sleep(world.span(ms(0), DELAY)).await;
        }
        let is_free = free_at.get() <= world.elapsed();
        if is_free {
            free_at.set(world.elapsed() + 2 * LATENCY + HOLD);
        }
        world.sleep(2 * LATENCY).await;
        if is_free {
            return Some(());
        }
    }
    None
}

#[support::tier(standard, "makes thousands of calls")]
#[test]
fn half_used_lock_is_as_fast_as_with_rslock() {
    let (world, free_at) = (World::new(1, 1, false), Rc::default());
    let theirs = half_use(&world, |_| {
        model_of_rslock(world.clone(), Rc::clone(&free_at))
    });
    println!("rslock: {theirs:?}");
    let figures = [1, 2, 8].map(|count| {
        let (world, config) = near_nodes();
        let clients = Vec::from_iter((0..count).map(|_| connected(&world, config.clone()).1));
        let ours = half_use(&world, |number| {
            let lock = clients[number % count].lock(JOB);
            async move { lock.acquire().await.ok() }
        });
        println!("{count} clients: {ours:?}");
        ours
    });
    for ours in figures {
        assert!(ours.median <= theirs.median && ours.mean <= theirs.mean);
        assert!(ours.granted >= theirs.granted);
    }
}
