//! A semaphore with more callers than permits keeps its permits in use, and a wait costs little (P22).

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use quorumlock::testing::world::{ProcessId, Task, World};
use quorumlock::{Client, Guard};

use crate::common::{connected, finish, ms, run, served, settings, world};

const NAME: &str = "api";

/// No extension falls into a measurement.
const TTL: Duration = ms(600_000);

/// The time within which a free lock is promised to a waiter (P32).
const MAX_IDLE: Duration = ms(2_000);

fn client(world: &World) -> (ProcessId, Client) {
    connected(world, settings(world, TTL))
}

/// Lets one client take the permits with these numbers.
fn hold(world: &World, numbers: impl Iterator<Item = usize>) -> Vec<Guard> {
    let (process, holder) = client(world);
    let take = |number| world.spawn(process, holder.lock(format!("{NAME}/{number}")).acquire());
    let calls: Vec<_> = numbers.map(take).collect();
    calls
        .iter()
        .map(|call| finish(world, call, TTL).unwrap())
        .collect()
}

fn wait(world: &World, who: &(ProcessId, Client), permits: usize) -> Task<Guard> {
    let permit = who.1.semaphore(NAME, permits).wait_forever();
    world.spawn(who.0, async move { permit.acquire().await.unwrap() })
}

/// Callers that hold a permit for `hold` on average, and ask again after `pause` on average.
#[derive(Clone, Copy, Debug)]
struct Crowd {
    nodes: usize,
    permits: usize,
    clients: usize,
    tasks: usize,
    hold: Duration,
    pause: Duration,
}

#[derive(Debug, Default)]
struct Outcome {
    grants: u64,
    in_use: f64,
    longest_wait: Duration,
    /// The requests to one node for each grant.
    requests: u64,
}

impl Crowd {
    fn of(permits: usize, clients: usize) -> Self {
        Crowd {
            nodes: 1,
            permits,
            clients,
            tasks: 1,
            hold: ms(300),
            pause: Duration::ZERO,
        }
    }

    /// Starts the callers, which record the grants that they get from `from` to `until`.
    fn start(self, world: &World, from: Duration, until: Duration) -> Rc<RefCell<Outcome>> {
        let outcome = Rc::new(RefCell::new(Outcome::default()));
        let clients: Vec<_> = (0..self.clients).map(|_| client(world)).collect();
        let (from, until) = (world.elapsed() + from, world.elapsed() + until);
        for (process, client) in clients.iter().cycle().take(self.clients * self.tasks) {
            let permit = client.semaphore(NAME, self.permits).wait_forever();
            let (clock, outcome) = (world.clone(), Rc::clone(&outcome));
            drop(world.spawn(*process, async move {
                loop {
                    let asked = clock.elapsed();
                    let guard = permit.acquire().await.unwrap();
                    let granted = clock.elapsed();
                    let hold = clock.span(self.hold * 4 / 5, self.hold * 6 / 5);
                    let counted = (granted + hold)
                        .min(until)
                        .saturating_sub(granted.max(from));
                    outcome.replace_with(|so_far| Outcome {
                        grants: so_far.grants + u64::from((from..until).contains(&granted)),
                        in_use: so_far.in_use
                            + counted.div_duration_f64(until - from) / self.permits as f64,
                        longest_wait: so_far.longest_wait.max(granted - asked),
                        requests: 0,
                    });
                    clock.sleep(hold).await;
                    drop(guard);
                    clock.sleep(clock.span(ms(0), self.pause * 2)).await;
                }
            }));
        }
        outcome
    }

    fn measure(self) -> Outcome {
        let world = World::new(1, self.nodes, false);
        (0..self.nodes).for_each(|node| world.server(node).latency(ms(1), ms(1)));
        let (from, until) = (self.hold * 2, self.hold * 7);
        let outcome = self.start(&world, from, until);
        run(&world, from);
        let before = served(&world);
        run(&world, until - from);
        let mut outcome = outcome.take();
        outcome.requests = (served(&world) - before) / self.nodes as u64 / outcome.grants;
        world.end();
        println!("{self:?}: {outcome:?}");
        outcome
    }

    #[track_caller]
    fn assert_busy(self) {
        let outcome = self.measure();
        assert!(outcome.in_use >= 0.9, "{self:?}: {outcome:?}");
        assert!(outcome.requests <= 100, "{self:?}: {outcome:?}");
        assert!(
            outcome.longest_wait < self.hold * 4,
            "{self:?}: {outcome:?}"
        );
    }
}

#[support::tier(standard, "is too slow for the quick tier")]
#[test]
fn crowd_keeps_the_permits_in_use() {
    Crowd::of(30, 36).assert_busy();
}

#[support::tier(full, "simulates many clients")]
#[test]
fn crowds_of_several_sizes_keep_the_permits_in_use() {
    for (nodes, permits) in [(1, 3), (3, 9), (1, 60)] {
        for clients in [permits, permits * 6 / 5, permits * 2] {
            let crowd = Crowd::of(permits, clients);
            Crowd { nodes, ..crowd }.assert_busy();
        }
    }
}

/// No caller takes its permit again at once, so a permit without a waiter stays free until somebody finds it.
#[support::tier(standard, "simulates many clients")]
#[test]
fn callers_that_pause_keep_the_permits_in_use() {
    for (clients, tasks) in [(56, 1), (8, 7)] {
        let (crowd, pause) = (Crowd::of(40, clients), ms(100));
        Crowd {
            tasks,
            pause,
            ..crowd
        }
        .assert_busy();
    }
}

/// A few waiting tasks ask for few permits, but must get each one that their own client releases.
#[test]
fn tasks_of_one_client_keep_the_permits_in_use() {
    let (crowd, tasks) = (Crowd::of(60, 1), 62);
    let outcome = Crowd { tasks, ..crowd }.measure();
    assert!(outcome.in_use >= 0.97, "{outcome:?}");
}

#[test]
fn short_wait_enters_few_queues() {
    let (world, permits) = (world(1), 100);
    let _held = hold(&world, 0..permits);
    let _waiter = wait(&world, &client(&world), permits);
    run(&world, ms(1_500));
    let queued = |number| world.server(0).queued(&format!("{NAME}/{number}"));
    assert_eq!((0..permits).map(queued).sum::<usize>(), 8);
    assert_eq!(
        queued(0),
        1,
        "operators look for waiters at the first permit"
    );
}

#[test]
fn only_free_permit_is_found_in_time() {
    let (world, permits) = (world(3), 120);
    let (mut held, me) = (hold(&world, 0..permits), client(&world));
    for waited in [50, 990, 1_050, 2_100, 4_500] {
        let waiter = wait(&world, &me, permits);
        run(&world, ms(waited));
        drop(held.remove(permits / 2));
        held.push(finish(&world, &waiter, MAX_IDLE));
    }
}

/// The paused waiters have places in the free permit's queue, and the live one most likely has none.
#[test]
fn only_free_permit_is_found_behind_paused_waiters() {
    let (world, permits) = (world(1), 40);
    let mut held = hold(&world, 0..permits);
    let paused = [(); 3].map(|()| client(&world));
    let _waiting = paused.each_ref().map(|who| wait(&world, who, permits));
    run(&world, ms(7_000));
    paused.iter().for_each(|who| world.freeze(who.0, TTL));
    let waiter = wait(&world, &client(&world), permits);
    run(&world, ms(100));
    drop(held.pop());
    drop(finish(&world, &waiter, MAX_IDLE));
}

/// All permits but one are held for ever. Rivals hand that one to each other, so no read finds it free.
#[test]
fn waiter_reaches_the_only_permit_that_changes_hands() {
    let (world, permits) = (world(1), 60);
    let _held = hold(&world, 0..permits - 1);
    for _ in 0..2 {
        let (process, rival) = client(&world);
        let lock = rival.lock(format!("{NAME}/{}", permits - 1)).wait_forever();
        let clock = world.clone();
        drop(world.spawn(process, async move {
            loop {
                let _guard = lock.acquire().await.unwrap();
                clock.sleep(ms(300)).await;
            }
        }));
    }
    let waiter = wait(&world, &client(&world), permits);
    // Three doublings, and a turn for each rival.
    drop(finish(&world, &waiter, ms(7_000)));
    world.end();
}

/// Long jobs hold 27 of 30 permits. A worker takes its permit again at once, unless another waits in that permit's queue.
#[test]
fn workers_find_the_permits_that_turn_over() {
    let (world, permits) = (world(1), 30);
    let _held = hold(&world, 0..27);
    let calls = [(); 5].map(|()| {
        let (process, worker) = client(&world);
        let (pool, clock) = (worker.semaphore(NAME, permits), world.clone());
        // Alone in the pool, the first call finds a free permit.
        drop(finish(&world, &world.spawn(process, pool.acquire()), TTL));
        let work = async move {
            for _ in 0..60 {
                let _permit = pool.clone().wait(ms(1_000)).acquire().await?;
                clock.sleep(ms(50)).await;
            }
            Ok::<_, quorumlock::AcquireError>(())
        };
        (process, work)
    });
    let calls = calls.map(|(process, work)| world.spawn(process, work));
    calls
        .iter()
        .for_each(|call| finish(&world, call, TTL).unwrap());
}

/// The client's other caller waits for a few permits only, so its queue says nothing about the rest.
#[test]
fn last_try_finds_a_permit_that_the_queue_has_missed() {
    let (world, permits) = (world(1), 100);
    let (mut held, me) = (hold(&world, 0..permits), client(&world));
    let _patient = wait(&world, &me, permits);
    let timed = world.spawn(me.0, me.1.semaphore(NAME, permits).wait(ms(700)).acquire());
    run(&world, ms(600));
    let is_unwatched = |number: &usize| world.server(0).queued(&format!("{NAME}/{number}")) == 0;
    drop(held.remove((0..permits).find(is_unwatched).unwrap()));
    drop(finish(&world, &timed, ms(300)).unwrap());
}
