//! Helpers that the simulation's scenarios share.

use std::cell::Cell;
use std::time::Duration;

use quorumlock::testing::world::{Dial, ProcessId, Task, World};
use quorumlock::{AcquireError, Client, Config, Guard};

pub const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// The name of the lock that the scenarios use.
pub const JOB: &str = "job";

thread_local! {
    /// The seed with which [`with_random_latencies`] runs a scenario at present.
    static LATENCY_SEED: Cell<Option<u64>> = const { Cell::new(None) };
}

/// A world of `nodes` servers. The one-way latency is 2 ms, plus a little for each server, so that no two replies
/// arrive in the same step.
pub fn world(nodes: usize) -> World {
    let world = World::new(LATENCY_SEED.get().unwrap_or(1), nodes, true);
    for node in 0..nodes {
        let latency = ms(2) + Duration::from_micros(300) * node as u32;
        match LATENCY_SEED.get() {
            Some(_) => world.server(node).latency(latency / 10, ms(4)),
            None => world.server(node).latency(latency, latency),
        }
    }
    world
}

/// Repeats scenarios in worlds that draw each packet's latency. With fixed latencies, all clients reach the nodes in one
/// order, which hides split votes.
pub fn with_random_latencies(scenarios: &[fn()]) {
    for seed in 2..support::pick(3, 22) {
        println!("seed {seed}");
        LATENCY_SEED.set(Some(seed));
        scenarios.iter().for_each(|scenario| scenario());
    }
    LATENCY_SEED.set(None);
}

pub fn set_round_trip(world: &World, round_trip: Duration) {
    for node in 0..world.nodes() {
        world.server(node).latency(round_trip / 2, round_trip / 2);
    }
}

/// Settings with this TTL, which is also `max_ttl`.
pub fn settings(world: &World, ttl: Duration) -> Config {
    world.cluster().config().ttl(ttl).max_ttl(ttl)
}

/// Draws a whole number of milliseconds, such that each order of magnitude is equally likely.
pub fn draw_span(world: &World, least: Duration, most: Duration) -> Duration {
    let share = world.chance(1_001) as f64 / 1_000.0;
    let span = least.mul_f64(most.div_duration_f64(least).powf(share));
    ms(span.as_millis() as u64)
}

pub fn draw_ttl(world: &World) -> Duration {
    draw_span(world, ms(200), ms(60_000))
}

/// The longest round trip at which the manual promises that a lock with this TTL is granted, kept and released.
pub fn promised_latency(ttl: Duration) -> Duration {
    (ttl / 4).min(ms(400))
}

/// The time for which a restarted node's grants do not count: `max_ttl` plus drift, rounded up to seconds, plus one
/// second.
pub fn restart_delay(max_ttl: Duration) -> Duration {
    Duration::from_secs(max_ttl.mul_f64(1.01).as_secs_f64().ceil() as u64 + 1)
}

/// Starts a process with this TTL, and connects it to all reachable nodes.
pub fn process(world: &World, ttl: Duration) -> (ProcessId, Client) {
    connected(world, settings(world, ttl))
}

/// Starts a process with these settings, and connects it by trying an unrelated lock. Otherwise the test's first round
/// would skip the nodes that are still connecting.
pub fn connected(world: &World, config: Config) -> (ProcessId, Client) {
    let who = world.client(config).unwrap();
    let lock = who.1.lock("first of all");
    let task = world.spawn(who.0, async move { drop(lock.try_acquire().await) });
    finish(world, &task, ms(10_000));
    run(world, ms(50));
    who
}

/// Acquires `JOB` in the process `who`, and runs the world until the lock is granted.
pub fn acquire(world: &World, who: &(ProcessId, Client)) -> Guard {
    acquiring(world, who, ms(10_000)).unwrap()
}

/// Tries to acquire `JOB` in the process `who` for up to `wait`, and runs the world until the call returns.
pub fn acquiring(
    world: &World,
    who: &(ProcessId, Client),
    wait: Duration,
) -> Result<Guard, AcquireError> {
    let lock = who.1.lock(JOB).wait(wait);
    let task = world.spawn(who.0, async move { lock.acquire().await });
    finish(world, &task, wait + ms(10_000))
}

/// Runs the world until the task has ended.
pub fn finish<T>(world: &World, task: &Task<T>, limit: Duration) -> T {
    match world.run_until(task, limit) {
        Ok(output) => output,
        Err(error) => panic!("{error}\n{}", world.log()),
    }
}

/// Lets the world run for `span`.
pub fn run(world: &World, span: Duration) {
    if let Err(error) = world.run_for(span) {
        panic!("{error}\n{}", world.log());
    }
}

/// Ends all ongoing faults. Lost data stays lost, and clocks are not reset.
pub fn heal(world: &World) {
    world.note(|| String::from("all is healed"));
    for node in 0..world.nodes() {
        world.server(node).heal();
        world.server(node).dial(Dial::Works);
        for process in 0..world.processes() {
            world.link(process, node).mend();
            world.link(process, node).clear();
        }
    }
}

/// How many requests the servers have carried out.
pub fn served(world: &World) -> u64 {
    (0..world.nodes())
        .map(|node| world.server(node).served())
        .sum()
}

/// The total number of events at the servers and on their connections.
pub fn events(world: &World) -> u64 {
    (0..world.nodes())
        .map(|node| world.server(node).events())
        .sum()
}

/// How many nodes have a vote in the process `me`.
pub fn votes(world: &World, me: &(ProcessId, Client)) -> usize {
    let client = me.1.clone();
    let task = world.spawn(me.0, async move { client.nodes().await });
    let nodes = finish(world, &task, ms(100));
    nodes.iter().filter(|node| node.votes()).count()
}

/// The remaining TTL of the lock's key on each server.
pub fn time_left(world: &World) -> Vec<Option<Duration>> {
    (0..world.nodes())
        .map(|node| world.server(node).time_left(JOB))
        .collect()
}

/// Asserts that no server has the lock's key.
#[track_caller]
pub fn assert_clean(world: &World, when: &str) {
    let holders = world.cluster().holders(JOB);
    assert!(holders.is_empty(), "{when}: {holders:?}\n{}", world.log());
}

/// Follows an error's advice on `node_timeout`, with the least TTL that it allows.
#[track_caller]
pub fn advised(config: Config, error: &str) -> Config {
    let value = |before: &str| {
        let (_, rest) = error.split_once(before).expect(error);
        Config::parse_duration(rest.split('"').nth(1).unwrap()).unwrap()
    };
    config
        .node_timeout(value("set node_timeout = "))
        .ttl(value("a ttl of at least "))
}
