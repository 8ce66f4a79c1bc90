//! The clients: services that stay connected, and jobs that start a process for one lock, as the command does.

use std::cell::Cell;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use futures::channel::oneshot;
use futures::future::{Either, join_all, select};
use quorumlock::testing::world::{ProcessId, is_held};
use quorumlock::{AcquireError, AttachError, Client, DetachError, Guard, LeaseTicket};

use super::history::{Call, Close, End, Hold, LockId, NEVER, Outcome, Ticket};
use super::operations::{freeze, kill};
use super::{Site, pick, secs};
use crate::common::ms;

pub type Process = (ProcessId, Client);

pub fn start(site: &Site) -> Process {
    site.world
        .client(site.settings.config(&site.world))
        .unwrap()
}

/// Keeps the services and a series of jobs at work until `phase` ends, and lets them finish.
pub async fn during(site: &Rc<Site>, services: &[Process], phase: impl Future<Output = ()>) {
    let over = Cell::new(false);
    let (scale, lease) = (site.settings.max_ttl / 60, site.settings.lease());
    let serve = async |process| {
        while !over.get() {
            site.pause(scale * 8).await;
            let work = pick(&site.world, &[ms(50), ms(50), lease]);
            use_lock(site, process, work).await;
        }
    };
    // The first service is also a leader, which holds one lock for long.
    let lead = async {
        while let Some(leader) = services.first().filter(|_| !over.get()) {
            use_lock(site, leader, lease.max(secs(5)) * 6).await;
            site.pause(scale * 10).await;
        }
    };
    let jobs = async {
        while !over.get() {
            site.pause(scale * 30).await;
            let work = pick(&site.world, &[ms(0), ms(0), lease * 3]);
            match site.world.chance(5) {
                0 => killed_job(site).await,
                // A guard whose TTL exceeds `max_ttl` gives no ticket.
                1 if lease == site.settings.ttl => jobs_with_ticket(site, work).await,
                _ => job(site, work).await,
            }
        }
    };
    let phase = async {
        phase.await;
        over.set(true);
    };
    futures::join!(join_all(services.iter().map(&serve)), lead, jobs, phase);
}

/// Takes one lock in a new process, which then ends.
pub async fn job(site: &Rc<Site>, work: Duration) {
    let process = start(site);
    use_lock(site, &process, work).await;
    close(site, &process).await;
}

/// A job that dies while it connects, waits or works.
async fn killed_job(site: &Rc<Site>) {
    let (process, settings) = (start(site), &site.settings);
    let life = pick(&site.world, &[settings.handshake(), settings.lease()]);
    select(
        pin!(use_lock(site, &process, NEVER)),
        pin!(site.pause(life)),
    )
    .await;
    kill(site, process.0);
}

/// One job detaches its lock, and another attaches it, usually in time.
async fn jobs_with_ticket(site: &Rc<Site>, work: Duration) {
    let first = start(site);
    let detached = in_process(site, &first, detach).await;
    close(site, &first).await;
    let Some(detached) = detached else { return };
    site.pause(site.settings.lease() * 5 / 4).await;
    let wait = secs(pick(&site.world, &[0, 5, 30]));
    let config = site.settings.config(&site.world).wait(wait);
    let second = site.world.client(config).unwrap();
    in_process(site, &second, async move |site, process| {
        if let Some(holding) = attach(site, process, detached, wait).await {
            holding.work(site, work).await;
        }
    })
    .await;
    close(site, &second).await;
}

/// Acquires a lock, and holds it for up to `work`.
async fn use_lock(site: &Rc<Site>, process: &Process, work: Duration) {
    in_process(site, process, async move |site, process| {
        if let Some(holding) = acquire(site, process).await {
            holding.work(site, work).await;
        }
    })
    .await;
}

/// Runs `task` as a task of the process, so that a freeze stops it.
async fn in_process<T: 'static>(
    site: &Rc<Site>,
    process: &Process,
    task: impl AsyncFnOnce(&Rc<Site>, &Process) -> T + 'static,
) -> T {
    let (done, ended) = oneshot::channel();
    let (own_site, process) = (Rc::clone(site), process.clone());
    site.world.spawn(process.0, async move {
        done.send(task(&own_site, &process).await)
    });
    ended.await.unwrap()
}

fn name(lock: LockId) -> String {
    format!("lock-{lock}")
}

/// Asks for a new lock, or for one that a guard, a ticket or a dead process holds.
async fn acquire(site: &Rc<Site>, (process, client): &Process) -> Option<Holding> {
    let (world, held) = (&site.world, valid_holds(site));
    let is_contended = !held.is_empty() && world.chance(3) == 0;
    let call = Call {
        process: *process,
        lock: if is_contended {
            site.history.borrow().holds[pick(world, &held)].lock
        } else {
            site.history.borrow().calls.len()
        },
        wait: secs(pick(world, &[0, 0, 5, 30, 30])),
        attempts: pick(world, &[None, None, None, None, Some(3), Some(32)]),
        ..Call::default()
    };
    let mut lock = client.lock(name(call.lock)).wait(call.wait);
    if let Some(attempts) = call.attempts {
        lock = lock.retry_attempts(attempts);
    }
    let index = site.history.borrow().calls.len();
    let holding = record_call(site, call, lock.acquire(), acquire_outcome).await;
    if holding.is_none() && !is_contended {
        // A serverless process is frozen as soon as its handler has returned the error.
        if world.chance(4) == 0 {
            freeze(site, *process, secs(10));
        }
        for node in 0..world.nodes() {
            world.spawn_outside(find_leftover(Rc::clone(site), index, node));
        }
    }
    holding
}

fn acquire_outcome(error: &AcquireError) -> Outcome {
    match error {
        AcquireError::Contended(_) => Outcome::Contended,
        AcquireError::Unavailable(_) => Outcome::Unavailable,
        AcquireError::TooSlow(_) => Outcome::TooSlow,
        _ => Outcome::Other,
    }
}

struct Detached {
    ticket: LeaseTicket,
    hold: usize,
    valid_until: Duration,
}

/// Acquires a lock, and turns it into a ticket.
async fn detach(site: &Rc<Site>, process: &Process) -> Option<Detached> {
    let Holding { guard, hold } = acquire(site, process).await?;
    let valid_until = site.world.elapsed() + guard.remaining();
    let result = guard.detach().await;
    let end = match &result {
        Ok(_) => End::Detached { valid_until },
        Err(DetachError::Lost(loss)) => End::Lost(*loss),
        Err(error) => panic!("{error}"),
    };
    record_end(site, hold, end);
    Some(Detached {
        ticket: result.ok()?,
        hold,
        valid_until,
    })
}

async fn attach(
    site: &Site,
    (process, client): &Process,
    detached: Detached,
    wait: Duration,
) -> Option<Holding> {
    let (world, hold) = (&site.world, detached.hold);
    let lock = site.history.borrow().holds[hold].lock;
    let left = detached.valid_until.saturating_sub(world.elapsed());
    let lasts = |&node: &usize| world.server(node).time_left(&name(lock)) >= Some(left);
    let keys = (0..world.nodes()).filter(lasts).collect();
    let call = Call {
        process: *process,
        lock,
        wait,
        ticket: Some(Ticket { hold, keys }),
        ..Call::default()
    };
    let outcome = |error: &AttachError| match error {
        AttachError::Lost(_) => Outcome::TicketLost,
        AttachError::Unavailable(_) => Outcome::Unavailable,
        AttachError::Other(error) => acquire_outcome(error),
        _ => Outcome::Other,
    };
    record_call(site, call, client.attach(&detached.ticket), outcome).await
}

/// Runs `request`, and records it as `call`, with the hold that it begins.
async fn record_call<E: std::fmt::Debug>(
    site: &Site,
    mut call: Call,
    request: impl Future<Output = Result<Guard, E>>,
    outcome: impl Fn(&E) -> Outcome,
) -> Option<Holding> {
    let (world, process, lock) = (&site.world, call.process, call.lock);
    let detached = call.ticket.as_ref().map(|ticket| ticket.hold);
    world.note(|| {
        format!(
            "c{process} calls for {}, and may wait {:?}",
            name(lock),
            call.wait
        )
    });
    call.period = world.elapsed()..NEVER;
    let index = site.history.borrow().calls.len();
    site.history.borrow_mut().calls.push(call);

    let result = request.await;
    let error = result.as_ref().err();
    world.note(|| format!("c{process} returns from {}: {error:?}", name(lock)));
    let mut others = valid_holds(site)
        .into_iter()
        .filter(|&hold| Some(hold) != detached);
    let mut history = site.history.borrow_mut();
    history.calls[index].period.end = world.elapsed();
    history.calls[index].outcome = error.map_or(Outcome::Granted, outcome);

    let (guard, hold) = (result.ok()?, history.holds.len());
    let beside = others.find(|&other| history.holds[other].lock == lock);
    history.holds.push(Hold {
        process,
        lock,
        period: world.elapsed()..NEVER,
        beside,
        ..Hold::default()
    });
    site.guards.borrow_mut().push(guard.held());
    Some(Holding { guard, hold })
}

/// The indices of the holds whose guard or unused ticket is valid.
fn valid_holds(site: &Site) -> Vec<usize> {
    let (history, guards) = (site.history.borrow(), site.guards.borrow());
    let is_attached = |hold| {
        let granted = history
            .calls
            .iter()
            .filter(|call| call.outcome == Outcome::Granted);
        granted
            .flat_map(|call| &call.ticket)
            .any(|ticket| ticket.hold == hold)
    };
    let is_valid = |&hold: &usize| match history.holds[hold].end {
        End::Detached { valid_until } => site.world.elapsed() < valid_until && !is_attached(hold),
        _ => is_held(&guards[hold]),
    };
    (0..guards.len()).filter(is_valid).collect()
}

/// A guard, and the index of its hold.
struct Holding {
    guard: Guard,
    hold: usize,
}

impl Holding {
    /// Holds the lock for up to `work`, and releases it.
    async fn work(self, site: &Site, work: Duration) {
        let Holding { guard, hold } = self;
        if let Either::Left((loss, _)) = select(guard.lost(), pin!(site.pause(work))).await {
            return record_end(site, hold, End::Lost(loss));
        }
        let began = site.world.elapsed();
        let result = guard.release().await;
        let keys = count_keys(site, site.history.borrow().holds[hold].lock);
        record_end(
            site,
            hold,
            End::Released {
                began,
                result,
                keys,
            },
        );
    }
}

fn record_end(site: &Site, hold: usize, end: End) {
    let hold = &mut site.history.borrow_mut().holds[hold];
    site.world.note(|| {
        format!(
            "c{} ends its hold of {}: {end:?}",
            hold.process,
            name(hold.lock)
        )
    });
    (hold.period.end, hold.end) = (site.world.elapsed(), end);
}

async fn close(site: &Site, (process, client): &Process) {
    let began = site.world.elapsed();
    let result = client.close().await;
    site.world
        .note(|| format!("c{process} has closed: {result:?}"));
    let mut history = site.history.borrow_mut();
    let call = history.calls.iter().rfind(|call| call.process == *process);
    let lock = call.unwrap().lock;
    history.closes.push(Close {
        process: *process,
        lock,
        period: began..site.world.elapsed(),
        is_ok: result.is_ok(),
        keys: count_keys(site, lock),
    });
}

fn has_key(site: &Site, node: usize, lock: LockId) -> bool {
    site.world.server(node).owner_of(&name(lock)).is_some()
}

fn count_keys(site: &Site, lock: LockId) -> usize {
    (0..site.world.nodes())
        .filter(|&node| has_key(site, node, lock))
        .count()
}

/// Looks for the key of a failed call as soon as `node` has read all that the call sent. Any later, a key with a short
/// TTL would have expired by itself.
async fn find_leftover(site: Rc<Site>, call: usize, node: usize) {
    let world = &site.world;
    world.sleep(site.settings.round_trip).await;
    let resumes = {
        let history = site.history.borrow();
        let stalls = history.stalls.iter().filter(|(busy, _)| *busy == node);
        stalls
            .map(|(_, stall)| stall.end)
            .fold(world.elapsed(), Duration::max)
    };
    world.sleep(resumes - world.elapsed() + ms(1)).await;
    let call = &mut site.history.borrow_mut().calls[call];
    if has_key(&site, node, call.lock) {
        call.leftovers.push((node, world.elapsed()));
    }
}
