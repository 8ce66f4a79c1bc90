//! Requests for free locks arrive at a fixed rate, while the nodes' latency changes to any value up to `node_timeout`.

use std::pin::pin;
use std::time::Duration;

use futures::future::{Either, select};
use quorumlock::testing::world::{ProcessId, Task, World};
use quorumlock::{Client, Config};

use crate::common::{connected, ms, run, settings};
use crate::seeds::{self, Tally};

const TTL: Duration = ms(10_000);

/// The seconds that the client gets to adapt, and the seconds after them whose requests are judged.
const SETTLING: u32 = 12;
const JUDGED: u32 = 3;

/// The locks a second that a client gets at any latency. The smallest window allows 32.
const LEAST_RATE: u32 = 20;

const TIMED_OUT: &str = "the caller's own timeout";

#[derive(Clone, Copy, Debug)]
enum Call {
    Try,
    Wait(Duration),
    /// The caller drops its future after this time, which the client cannot know.
    OwnTimeout(Duration),
    Reader,
    Set,
    Permit,
}

#[derive(Clone, Debug)]
struct Service {
    /// The longest round trip, and by how much others are shorter.
    latency: Duration,
    jitter: Duration,
    rate: u32,
    calls: Vec<Call>,
}

impl Service {
    fn new(latency: u64, rate: u32, call: Call) -> Self {
        Service {
            latency: ms(latency),
            jitter: Duration::ZERO,
            rate,
            calls: vec![call],
        }
    }

    /// Returns the errors of the judged requests.
    fn errors(&self, world: &World, config: Config) -> Vec<String> {
        let me = connected(world, config);
        let mut names = 0..;
        let mut serve = |seconds: u32| -> Vec<_> {
            let arrive = |name| {
                run(world, ms(1_000) / self.rate);
                let call = self.calls[world.chance(self.calls.len() as u64) as usize];
                request(world, &me, name, call)
            };
            names
                .by_ref()
                .take((seconds * self.rate) as usize)
                .map(arrive)
                .collect()
        };
        serve(1);
        for node in 0..world.nodes() {
            world
                .server(node)
                .latency((self.latency - self.jitter) / 2, self.latency / 2);
        }
        serve(SETTLING);
        let judged = serve(JUDGED);
        // The judged requests must not profit from the end of the load.
        serve(2);
        run(world, ms(3_000));
        judged
            .iter()
            .filter_map(|call| call.take().expect("the call has ended").err())
            .collect()
    }

    fn errors_by_default(&self) -> Vec<String> {
        let world = World::new(1, support::pick(1, 3), false);
        self.errors(&world, settings(&world, TTL))
    }

    fn granted_rate(&self, errors: &[String]) -> u32 {
        self.rate - errors.len() as u32 / JUDGED
    }
}

fn request(
    world: &World,
    who: &(ProcessId, Client),
    name: u32,
    call: Call,
) -> Task<Result<(), String>> {
    let (client, name) = (&who.1, name.to_string());
    let (lock, timeout) = match call {
        Call::Try => (client.lock(name).wait(ms(0)), TTL),
        Call::Wait(wait) => (client.lock(name).wait(wait), TTL),
        Call::OwnTimeout(timeout) => (client.lock(name), timeout),
        Call::Reader => (client.lock(name).shared().wait(ms(0)), TTL),
        Call::Set => (client.lock_all([format!("{name}a"), name]).wait(ms(0)), TTL),
        Call::Permit => (client.semaphore(name, 100).wait(ms(0)), TTL),
    };
    let clock = world.clone();
    world.spawn(who.0, async move {
        match select(pin!(lock.acquire()), pin!(clock.sleep(timeout))).await {
            Either::Left((outcome, _)) => outcome.map(drop).map_err(|error| error.to_string()),
            Either::Right(_) => Err(TIMED_OUT.to_owned()),
        }
    })
}

#[support::tier(standard, "simulates thousands of requests")]
#[test]
fn free_locks_are_granted_at_any_latency() {
    let make = |seed, logged| World::new(seed, [1, 3, 5][seed as usize % 3], logged);
    seeds::all_pass("at_any_latency", seeds::count(5, 150), make, random_service);
}

fn random_service(world: &World) -> Result<Tally, String> {
    let latency = world.span(ms(1), ms(495));
    let call = |_| match world.chance(3) {
        0 => Call::Try,
        1 => Call::Wait(world.span(ms(1), ms(1_500))),
        _ => Call::OwnTimeout(latency + world.span(ms(200), ms(2_000))),
    };
    let highest_rate = support::pick(100, 1_000 >> world.chance(4));
    let service = Service {
        latency,
        jitter: world.span(ms(0), latency / 3) * world.chance(2) as u32,
        rate: 2 * LEAST_RATE + world.chance(highest_rate - 40) as u32,
        calls: (0..=world.chance(3)).map(call).collect(),
    };
    let errors = service.errors(world, settings(world, TTL));
    world.end();
    // Closer to `node_timeout`, a client cannot tell distance from the queue of a fleet.
    let is_calm = service.jitter.is_zero() && service.rate <= 150;
    let is_limited = latency > if is_calm { ms(380) } else { ms(300) };
    let is_excused =
        |error: &&String| is_limited && (*error == TIMED_OUT || advice(error).is_some());
    let (rate, error) = (
        service.granted_rate(&errors),
        errors.iter().find(|error| !is_excused(error)),
    );
    if rate < LEAST_RATE || error.is_some() {
        return Err(format!("{service:?}: {rate} locks a second, {error:?}"));
    }
    Ok(Tally::default())
}

/// The `node_timeout` that an error proposes.
fn advice(error: &str) -> Option<Duration> {
    let (_, rest) = error.split_once("node_timeout = \"")?;
    humantime::parse_duration(rest.split('"').next()?).ok()
}

#[support::tier(standard, "simulates thousands of requests")]
#[test]
fn slower_nodes_grant_every_kind_of_lock() {
    for call in [
        Call::Try,
        Call::OwnTimeout(ms(600)),
        Call::Reader,
        Call::Set,
        Call::Permit,
    ] {
        let errors = Service::new(345, 80, call).errors_by_default();
        assert_eq!(errors.first(), None, "{call:?}: {}", errors.len());
    }
}

#[support::tier(standard, "simulates thousands of requests")]
#[test]
fn standing_backlog_keeps_granting() {
    for (call, least) in [
        (Call::Try, 32),
        (Call::OwnTimeout(ms(900)), LEAST_RATE),
        (Call::Reader, 32),
        (Call::Set, LEAST_RATE / 2),
        (Call::Permit, LEAST_RATE),
    ] {
        let service = Service::new(460, 80, call);
        let rate = service.granted_rate(&service.errors_by_default());
        assert!(rate >= least, "{call:?}: {rate}");
    }
}

#[support::tier(standard, "simulates thousands of requests")]
#[test]
fn advised_node_timeout_ends_the_refusals() {
    let service = Service::new(460, 100, Call::Try);
    let error = &service.errors_by_default()[0];
    assert!(
        error.contains("460 ms") && !error.contains("overloaded"),
        "{error}"
    );
    let world = World::new(1, support::pick(1, 3), false);
    let config = settings(&world, TTL).node_timeout(advice(error).unwrap());
    assert_eq!(service.errors(&world, config).first(), None);
}
