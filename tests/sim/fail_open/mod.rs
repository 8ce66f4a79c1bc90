//! Calls that fail open: when they go on without the lock, when they must not, and in which order.

mod fills;
mod healthy;
mod minimum;
mod outages;
mod random;
mod stalls;
mod stand_in;
mod turns;

use std::time::Duration;

use quorumlock::testing::world::{ProcessId, Server, Task, World};
use quorumlock::{AcquireError, Client, Config, Jitter, Lock};

use crate::common::{JOB, draw_span, finish, ms};

const TTL: Duration = ms(10_000);
const NODE_TIMEOUT: Duration = ms(500);

type Process = (ProcessId, Client);

/// What a call has done, in the world's time.
#[derive(Clone, Copy, Debug)]
struct Run {
    is_locked: bool,
    called: Duration,
    began: Duration,
    ended: Duration,
}

impl Run {
    fn waited(&self) -> Duration {
        self.began - self.called
    }
}

type Call = Task<Result<Run, AcquireError>>;

/// Calls `run` with work that takes `work`.
fn start(world: &World, who: &Process, lock: &Lock, work: Duration) -> Call {
    let (clock, called) = (world.clone(), world.elapsed());
    let call = lock.fail_open().run(move |held| async move {
        let began = clock.elapsed();
        clock.sleep(work).await;
        Run {
            is_locked: held.is_some(),
            called,
            began,
            ended: clock.elapsed(),
        }
    });
    world.spawn(who.0, call)
}

#[track_caller]
fn done(world: &World, call: &Call) -> Run {
    finish(world, call, ms(60_000)).unwrap()
}

#[track_caller]
fn run_job(world: &World, who: &Process) -> Run {
    done(world, &start(world, who, &who.1.lock(JOB), ms(1)))
}

/// Draws `retry.*`, or leaves it at its defaults.
fn draw_retry(world: &World, config: Config) -> Config {
    let delay = draw_span(world, ms(1), ms(60_000));
    let drawn = config
        .clone()
        .retry_delay(delay)
        .retry_max_delay(draw_span(world, delay, ms(60_000)))
        .retry_jitter([Jitter::Full, Jitter::Equal, Jitter::None][world.chance(3) as usize]);
    match world.chance(4) {
        0 => config,
        1 => drawn.retry_attempts(1 << world.chance(9)),
        _ => drawn,
    }
}

fn on_majority(world: &World, fault: impl Fn(&Server)) {
    (0..=world.nodes() / 2).for_each(|node| fault(&world.server(node)));
}

#[track_caller]
fn assert_in_order(runs: &[Run]) {
    for pair in runs.windows(2) {
        assert!(pair[0].ended <= pair[1].began, "{pair:?}");
    }
}
