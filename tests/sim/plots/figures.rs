//! The data of the plots, measured in the simulation.

use std::time::Duration;

use quorumlock::testing::world::{Task, World};
use quorumlock::{AcquireError, Config, Guard};

use super::chart::{Chart, Line};
use crate::common::{JOB, acquire, finish, ms, run, served};

/// A time limit that no measurement reaches.
const LONG: Duration = Duration::from_secs(600);

/// The mean one-way latency. It varies at random by up to 50 %.
const CROSSING: Duration = ms(5);

fn world(seed: u64, nodes: usize) -> World {
    let world = World::new(seed, nodes, false);
    for node in 0..nodes {
        world.server(node).latency(CROSSING / 2, CROSSING * 3 / 2);
    }
    world
}

/// Two charts: the time from a release until a waiter has the lock, and the load that the waiters put on the nodes.
pub fn waiting() -> [Chart; 2] {
    let ways = [
        ("notifications", None),
        ("polling, 20 ms", Some(ms(20))),
        ("polling, 100 ms", Some(ms(100))),
        ("polling, 500 ms", Some(ms(500))),
    ];
    let (mut gaps, mut requests) = (Vec::new(), Vec::new());
    for (name, poll) in ways {
        let waiters = [1, 2, 4, 8, 16];
        let waits = waiters.map(|count| (f64::from(count), wait(poll, count)));
        let line = |of: fn(&Wait) -> f64| Line {
            name: name.to_owned(),
            points: waits
                .iter()
                .map(|(count, wait)| (*count, of(wait)))
                .collect(),
            is_dashed: false,
        };
        gaps.push(line(|wait| wait.gap));
        requests.push(line(|wait| wait.requests));
    }
    let x = "waiters, each a process of its own";
    let gap = Chart {
        title: "From a release on five nodes until one of the waiters has the lock, mean",
        x,
        y: "ms (a round trip: 10 ms)",
        lines: gaps,
    };
    let cost = Chart {
        title: "Requests to each node while the lock is held and waited for",
        x,
        y: "requests a second",
        lines: requests,
    };
    [gap, cost]
}

/// The measurements of waiting, as means over several seeds.
struct Wait {
    gap: f64,
    requests: f64,
}

/// Measures `waiters` clients that wait for one lock. If `poll` is set, the nodes send no notifications, and `poll` is
/// the maximum delay between two tries.
fn wait(poll: Option<Duration>, waiters: u32) -> Wait {
    const WORLDS: u32 = 10;
    let mut sum = Wait {
        gap: 0.0,
        requests: 0.0,
    };
    for seed in 1..=WORLDS {
        let world = world(seed.into(), 5);
        let mut config = world.cluster().config().wait_forever();
        if let Some(delay) = poll {
            (0..5).for_each(|node| world.server(node).mute());
            config = config.retry_delay(delay).retry_max_delay(delay);
        }
        let holder = world.client(config.clone()).expect("good settings");
        let guard = acquire(&world, &holder);
        let tasks: Vec<Task<Guard>> = (0..waiters).map(|_| waiter(&world, &config)).collect();
        run(&world, ms(700));
        let before = served(&world);
        run(&world, ms(500));
        sum.requests += (served(&world) - before) as f64 / 5.0 * 2.0;
        // Release at a random point between two polls.
        run(&world, world.span(Duration::ZERO, ms(500)));
        let freed = world.elapsed();
        drop(guard);
        let mut until = freed;
        while !tasks.iter().any(Task::has_ended) {
            run(&world, ms(1) / 2);
            until = world.elapsed();
        }
        sum.gap += (until - freed).as_secs_f64() * 1e3;
        world.end();
    }
    let worlds = f64::from(WORLDS);
    Wait {
        gap: sum.gap / worlds,
        requests: sum.requests / worlds,
    }
}

/// Starts a process that waits for the lock, and returns the task that yields its guard.
fn waiter(world: &World, config: &Config) -> Task<Guard> {
    let (process, client) = world.client(config.clone()).expect("good settings");
    world.spawn(process, async move {
        client.lock(JOB).acquire().await.expect("the lock")
    })
}

/// The share of tries that fail on healthy nodes as the node timeout approaches the round-trip time.
pub fn node_timeout() -> Chart {
    let sets = [
        ("5 nodes", 5, 0),
        ("5 nodes, one dead", 5, 1),
        ("5 nodes, two dead", 5, 2),
    ];
    let ratios = [80, 90, 100, 110, 120, 130, 140, 150, 175, 200, 250, 300];
    let line = |(name, nodes, dead): (&str, usize, usize)| Line {
        name: name.to_owned(),
        points: ratios
            .into_iter()
            .map(|percent| (f64::from(percent) / 100.0, failed(nodes, dead, percent)))
            .collect(),
        is_dashed: false,
    };
    Chart {
        title: "Tries that fail on a free lock, one round each",
        x: "node_timeout, in mean round trips (which take 0.5 to 1.5 of that)",
        y: "% of tries",
        lines: sets.into_iter().map(line).collect(),
    }
}

/// The percentage of tries on a free lock that fail if the node timeout is `percent` % of the mean round trip.
fn failed(nodes: usize, dead: usize, percent: u32) -> f64 {
    const TRIES: u32 = 200;
    let world = world(7, nodes);
    (0..dead).for_each(|node| world.server(node).kill());
    let limit = CROSSING * 2 * percent / 100;
    let config = world.cluster().config().node_timeout(limit);
    let (process, client) = world.client(config).expect("good settings");
    let (lock, time) = (client.lock(JOB), world.clone());
    let tries = world.spawn(process, async move {
        let mut failed = 0;
        // The first try only establishes the connections, and is not counted.
        for count in 0..=TRIES {
            match lock.try_acquire().await {
                Ok(guard) => drop(guard),
                Err(AcquireError::Unavailable(_) | AcquireError::TooSlow(_)) if count == 0 => {}
                Err(AcquireError::Unavailable(_) | AcquireError::TooSlow(_)) => failed += 1,
                Err(other) => panic!("{other}"),
            }
            time.sleep(ms(200)).await;
        }
        drop(client);
        failed
    });
    let failed = finish(&world, &tries, LONG);
    world.end();
    f64::from(failed) * 100.0 / f64::from(TRIES)
}
