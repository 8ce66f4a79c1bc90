//! Swarm testing: a seed determines a world, its workers and its faults, and the invariants are checked after each
//! step. After a phase of random faults everything is healed, and every worker must then acquire its lock.

use std::cell::Cell;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use quorumlock::testing::world::{ProcessId, Task, World};
use quorumlock::{Client, Guard, Lock, RestartGuard};

use crate::common::{JOB, heal, ms, settings};
use crate::invariants::{Seen, leftovers, liveness, secrets, true_errors};
use crate::seeds::{Tally, draw_pause, is_busy};

mod nemesis;

use nemesis::Nemesis;
pub use nemesis::{LOSSLESS_FAULTS, lossless_fault};

/// The kinds of faults and the restart guard that a run may use.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    pub guard: Option<RestartGuard>,
    /// Whether servers' clocks are set forward by more than the drift allowance.
    pub stepped_clocks: bool,
    /// Whether servers evict unexpired keys, which breaks mutual exclusion for any lock.
    pub evictions: bool,
    /// Whether guards that extend themselves draw TTLs above `max_ttl`.
    pub long_ttls: bool,
    /// Whether the first node serves less than it is sent throughout, in a storm that is long enough for a backlog.
    pub slow_node: bool,
}

impl Plan {
    /// Only the faults that the library promises to tolerate.
    pub const SOUND: Plan = Plan {
        guard: None,
        stepped_clocks: false,
        evictions: false,
        long_ttls: false,
        slow_node: false,
    };

    /// Whether the assumptions for increasing fencing tokens hold.
    pub fn is_sound(&self) -> bool {
        self.guard.is_none() && !self.stepped_clocks && !self.evictions
    }

    /// Whether mutual exclusion is checked.
    pub fn excludes(&self) -> bool {
        !self.evictions
    }
}

/// The lock names, in sorted order.
pub const NAMES: [&str; 3] = ["a", JOB, "z"];

/// The longest manual extension, in TTLs.
const LONGEST: u32 = 3;

/// The duration of the phase in which faults are injected.
const STORM: Duration = ms(3_000);
const LONG_STORM: Duration = ms(20_000);

/// The process in which several workers compete if the world is busy, and its `node_timeout`.
const CROWDED: ProcessId = 0;
const CROWDED_TIMEOUT: Duration = ms(70);

/// The world of a seed. In one of 16 worlds a server has two addresses.
pub fn world_of(seed: u64, logged: bool) -> World {
    let nodes = [3, 5][seed as usize % 2];
    match seed % 16 {
        7 => World::with_twins(seed, nodes, logged),
        _ => World::new(seed, nodes, logged),
    }
}

/// Runs one seed.
///
/// # Errors
///
/// The invariant that was violated.
pub fn run(world: &World, plan: Plan) -> Result<Tally, String> {
    let outcome = drive(world, plan);
    world.end();
    outcome
}

struct Worker {
    seen: Rc<Seen>,
    process: ProcessId,
    client: Client,
    storm: Rc<Cell<bool>>,
}

fn drive(world: &World, plan: Plan) -> Result<Tally, String> {
    let ttl = [ms(400), ms(600), ms(1_000)][world.chance(3) as usize];
    let seen = Rc::new(Seen::new(world, plan, ttl, ttl * LONGEST));
    let guard = plan.guard.unwrap_or(match world.chance(2) {
        0 => RestartGuard::Auto,
        _ => RestartGuard::Strict,
    });
    shape_servers(world);
    let steps = Rc::new(Cell::new(0));
    let (watched, counted) = (Rc::clone(&seen), Rc::clone(&steps));
    world.always(move |_| {
        counted.set(counted.get() + 1);
        watched.after_each_step()
    });
    let has_faults = Rc::new(Cell::new(true));
    let mut workers = Vec::new();
    let mut begin = || start(&seen, guard, &has_faults, &mut workers);
    for _ in 0..2 + world.chance(2) {
        begin()?;
    }
    let storm = Rc::new(Nemesis::new(world, plan, ttl, guard));
    for _ in 0..1 + world.chance(2) {
        drop(world.spawn_outside(Rc::clone(&storm).inject_faults()));
    }
    // More processes start during the faults, with no knowledge of the nodes.
    for _ in 0..world.chance(3) {
        world.run_for(world.span(ms(0), STORM / 2))?;
        begin()?;
    }
    let length = if plan.slow_node { LONG_STORM } else { STORM };
    world.run_for(length.saturating_sub(world.elapsed()))?;
    has_faults.set(false);
    world.end_outside();
    heal(world);
    start_the_dead(world);
    let healed = world.elapsed();
    liveness::check(&seen, &workers)?;
    leftovers::check(&seen, healed)?;
    Ok(Tally {
        granted: seen.granted.get(),
        faults: storm.drawn.get(),
        steps: steps.get(),
        events: crate::common::events(world),
    })
}

/// Starts a process with one client, and one worker or two. The crowded process has two more.
fn start(
    seen: &Rc<Seen>,
    guard: RestartGuard,
    storm: &Rc<Cell<bool>>,
    workers: &mut Vec<Task<()>>,
) -> Result<(), String> {
    let (world, ttl) = (&seen.world, seen.ttl);
    let is_crowded = is_busy(world) && world.processes() == CROWDED;
    let mut config = settings(world, ttl)
        .max_ttl(seen.longest)
        .restart_guard(guard)
        .cohort_max_time([ms(0), ms(200), ttl * 4][world.chance(3) as usize])
        .cohort_max_handoffs([1, 3, 64][world.chance(3) as usize])
        // Fencing is off if clocks jump. Jumps can move the nodes' stored tokens too far apart to agree on a token,
        // which would block all grants.
        .fencing(!seen.plan.stepped_clocks);
    if is_crowded {
        // Its pauses after a timeout then outlast `retry.max_delay`, so that new callers end them.
        config = config.node_timeout(CROWDED_TIMEOUT).retry_max_delay(ms(20));
    }
    let (process, client) = world.client(config).map_err(|error| error.to_string())?;
    let least = if is_crowded { 3 } else { 1 };
    for _ in 0..least + world.chance(2) {
        let worker = Worker {
            seen: Rc::clone(seen),
            process,
            client: client.clone(),
            storm: Rc::clone(storm),
        };
        workers.push(world.spawn(process, worker.work()));
    }
    Ok(())
}

fn shape_servers(world: &World) {
    for node in 0..world.nodes() {
        let server = world.server(node);
        let most = [ms(1), ms(8), ms(30)][world.chance(3) as usize];
        server.latency(Duration::from_micros(100), most);
        server.run_fast(rate(world));
    }
}

/// A random clock drift in parts per million, within the allowance of 1 %.
fn rate(world: &World) -> i64 {
    world.chance(18_001) as i64 - 9_000
}

fn start_the_dead(world: &World) {
    for node in 0..world.nodes() {
        if world.chance(2) == 0 {
            world.server(node).restart_with_data();
        }
    }
}

impl Worker {
    /// Acquires, holds and releases in random ways until the faults end, and then once more.
    async fn work(self) {
        let (world, process) = (&self.seen.world, self.process);
        while self.storm.get() {
            world.sleep(draw_pause(world, ms(150))).await;
            let (lock, alone) = self.lock();
            let extends = world.chance(4) > 0;
            let mut lock = lock.auto_extend(extends);
            if self.seen.plan.long_ttls && extends && world.chance(3) > 0 {
                lock = lock.ttl(world.span(self.seen.longest, self.seen.longest * 60));
            }
            let wait = [ms(0), ms(300), ms(1_500)][world.chance(3) as usize];
            let mut lock = lock.wait(wait);
            if is_busy(world) && world.chance(4) == 0 {
                lock = lock.retry_attempts(3);
            }
            let drop_after = match world.chance(4) {
                0 => draw_pause(world, ms(150)),
                _ => ms(10_000),
            };
            let began = world.elapsed();
            let cut = pin!(world.sleep(drop_after));
            let got = match futures::future::select(pin!(lock.acquire()), cut).await {
                futures::future::Either::Left((got, _)) => got,
                futures::future::Either::Right(_) => continue,
            };
            match got {
                Ok(guard) => self.hold(guard, alone).await,
                Err(error) => {
                    world.note(|| format!("c{process} gives up: {error}"));
                    let truth = true_errors::check(&self.seen, process, began, &error);
                    self.seen
                        .report(truth.and_then(|()| secrets::check(&error)));
                }
            }
        }
        let (lock, alone) = self.lock();
        match lock.wait_forever().acquire().await {
            Ok(guard) => self.hold(guard, alone).await,
            Err(error) => {
                let what = format!("c{process} waits for ever, and gives up: {error}");
                self.seen.report(Err(what));
            }
        }
    }

    /// Chooses a random lock, and returns it with whether it is exclusive. Mostly that is `JOB`, and sometimes a set
    /// that contains `JOB`, or any one of the three names.
    fn lock(&self) -> (Lock, bool) {
        let [before, _, behind] = NAMES;
        let lock = match self.seen.world.chance(8) {
            0 => self.client.lock_all([JOB, before]),
            1 => self.client.lock_all([behind, before, JOB]),
            2 => return (Lock::any(NAMES.map(|name| self.client.lock(name))), true),
            _ => self.client.lock(JOB),
        };
        match self.seen.world.chance(3) {
            0 => (lock.shared(), false),
            _ => (lock, true),
        }
    }

    async fn hold(&self, mut guard: Guard, alone: bool) {
        let (seen, world) = (&self.seen, &self.seen.world);
        let still = seen.grant(self.process, &guard, alone, false);
        let span = draw_pause(world, seen.ttl * 2);
        match world.chance(8) {
            7 => {
                world.sleep(span / 8).await;
                still.set(false);
                let _ = guard.downgrade().await;
                world.sleep(span).await;
            }
            0 => drop(guard),
            1 => {
                let limit = pin!(world.sleep(span * 2));
                drop(futures::future::select(guard.lost(), limit).await);
            }
            2 => self.extend_by_hand(guard, span).await,
            3 => {
                world.sleep(span).await;
                drop(guard);
            }
            6 => self.pass_on(guard, alone, span).await,
            _ => {
                world.sleep(span).await;
                let _ = guard.release().await;
            }
        }
    }

    /// Makes four overlapping extensions. The first may be cancelled, and the last may request a shorter TTL than the
    /// third.
    async fn extend_by_hand(&self, guard: Guard, span: Duration) {
        let (seen, world) = (&self.seen, &self.seen.world);
        world.sleep(span / 8).await;
        let far = seen.ttl * (1 + world.chance(LONGEST.into()) as u32);
        let (one, two) = (guard.extend_to(far), guard.extend());
        let cut = world.sleep(world.span(ms(0), ms(40)));
        let _ = futures::future::select(pin!(one), pin!(cut)).await;
        let _ = futures::future::join3(two, guard.extend_to(far), guard.extend()).await;
        world.sleep(span).await;
        drop(guard);
    }

    /// Passes the lease by a ticket to a new guard of the same process.
    async fn pass_on(&self, guard: Guard, alone: bool, span: Duration) {
        let (seen, world) = (&self.seen, &self.seen.world);
        world.sleep(span / 8).await;
        let Ok(ticket) = guard.detach().await else {
            return;
        };
        world.sleep(span / 16).await;
        match self.client.attach(&ticket).await {
            Ok(guard) => {
                world.note(|| format!("c{} attached", self.process));
                seen.grant(self.process, &guard, alone, true);
                world.sleep(span).await;
            }
            Err(_) => seen.abandoned.set(true),
        }
    }
}
