//! Busy traffic on a healthy store. The callers run on threads of their own, so their calls, drops and cancellations
//! often reach a client within one of its steps.

use std::collections::{HashMap, HashSet};
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use futures::FutureExt;
use futures::future::{join, join_all, try_join_all};
use quorumlock::{AcquireError, Client, Guard, Held, Lock, RunError};
use support::helpers::*;
use support::pick;
use tokio::time::{sleep, timeout};

use super::fixture::Fixture;

/// How long the tasks of one round begin new calls.
const ROUND: Duration = Duration::from_secs(2);

/// The fewest calls of a task in a round, so that a slow machine does not thin the test out.
const MIN_CALLS: usize = 8;

/// All work of a round fits into this wait many times, so only a deadlock or a lost wake-up can use it up.
const WAIT: Duration = Duration::from_secs(20);

/// Longer than [`WAIT`], so that no expiry hides a key that was left behind.
const TTL: Duration = Duration::from_secs(30);

const NODE_TIMEOUT: Duration = Duration::from_secs(3);

/// Tasks that share a few names, and the choices from which they draw their calls.
struct Group {
    /// The client of each task. Client 2 does not use the store's queue.
    clients: &'static [usize],
    targets: &'static [Target],
    limits: &'static [Limit],
    endings: &'static [Ending],
}

/// Mixed calls seldom meet in one particular way, so the first groups do nothing but pass a set on within one client.
const GROUPS: [Group; 8] = {
    use {Ending::*, Limit::*, Target::*};
    const fn passing(clients: &'static [usize]) -> Group {
        Group {
            clients,
            targets: &[Set],
            limits: &[LongWait],
            endings: &[DropBesideCall, DropBesideCall, Drop],
        }
    }
    const fn mixed(clients: &'static [usize], targets: &'static [Target]) -> Group {
        Group {
            clients,
            targets,
            limits: &[LongWait, LongWait, LongWait, ShortWait, Try, Attempts],
            endings: &[DropBesideCall, Drop, Release, Panic, Ticket, Run, RunPanics],
        }
    }
    [
        passing(&[0, 0]),
        passing(&[1, 1, 1]),
        passing(&[2, 2]),
        mixed(&[2, 2, 2], &[A, B, Set]),
        mixed(&[0, 0, 0, 1, 2], &[A, B, Set, Set]),
        mixed(&[0, 0, 0, 1, 2], &[A, Reader]),
        mixed(&[1, 1, 1, 1, 0, 2], &[Permit]),
        mixed(&[0, 0, 0, 1, 1, 2], &[A, Set, Any, Reader, Readers, Permit]),
    ]
};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Target {
    A,
    B,
    Set,
    Any,
    Permit,
    Reader,
    Readers,
}

const TARGETS: [Target; 6] = {
    use Target::*;
    [A, Set, Any, Permit, Reader, Readers]
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Limit {
    LongWait,
    ShortWait,
    Try,
    Attempts,
}

/// The limits under which a call may be refused.
const SHORT_LIMITS: [Limit; 3] = [Limit::ShortWait, Limit::Try, Limit::Attempts];

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Outcome {
    Granted,
    Refused,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Ending {
    Drop,
    /// The task drops its guard just after it has sent its next call.
    DropBesideCall,
    Release,
    Panic,
    /// Another client attaches the guard's ticket, and drops its own guard.
    Ticket,
    /// The call is [`Lock::run`], whose work returns.
    Run,
    RunPanics,
}

#[derive(Clone, Copy, Debug)]
struct Call {
    target: Target,
    limit: Limit,
    hold: Duration,
    ending: Ending,
    /// When the future is dropped, whether it waits or works by then.
    cancelled_after: Option<Duration>,
}

fn draw<T: Copy>(dice: &mut Dice, choices: &[T]) -> T {
    choices[dice.below(choices.len() as u64) as usize]
}

impl Call {
    fn draw(dice: &mut Dice, group: &Group, targets: &[Target]) -> Call {
        let ending = draw(dice, group.endings);
        // A lock stays taken for a ticket whose attachment is cancelled.
        let is_cancelled = dice.below(8) == 0 && ending != Ending::Ticket;
        Call {
            target: draw(dice, targets),
            limit: draw(dice, group.limits),
            hold: dice.span(3 * MS),
            ending,
            cancelled_after: is_cancelled.then(|| dice.span(20 * MS)),
        }
    }

    fn lock(&self, client: &Client, group: usize) -> Lock {
        let [a, b, ..] = names(group);
        let lock = match self.target {
            Target::A => client.lock(a),
            Target::B => client.lock(b),
            Target::Set => client.lock_all([b, a]),
            Target::Any => Lock::any([client.lock(a), client.lock(b)]),
            Target::Permit => client.semaphore(group.to_string(), 2),
            Target::Reader => client.lock(a).shared(),
            Target::Readers => client.lock_all([a, b]).shared(),
        };
        match self.limit {
            Limit::LongWait => lock.wait(WAIT),
            Limit::ShortWait => lock.wait(15 * MS),
            Limit::Try => lock.wait(Duration::ZERO),
            Limit::Attempts => lock.wait(WAIT).retry_attempts(3),
        }
    }

    /// Checks the time that the call has taken until its grant or refusal.
    fn assert_in_time(&self, began: Instant) {
        let most = match self.limit {
            Limit::LongWait => WAIT,
            // The manual allows a try two node timeouts, and three attempts have two pauses between them.
            _ => 2 * NODE_TIMEOUT + 2 * PAUSE + SLACK,
        };
        let took = began.elapsed();
        assert!(took < most, "{self:?} took {took:?}");
    }
}

/// A group's two locks and two permits.
fn names(group: usize) -> [String; 4] {
    ["a", "b", "0", "1"].map(|name| format!("{group}/{name}"))
}

/// What the tasks have done under one name.
#[derive(Default)]
struct Usage {
    /// Each hold in progress has a clone.
    writers: Arc<()>,
    readers: Arc<()>,
    last_writer_token: u64,
    highest_token: u64,
}

struct Traffic {
    clients: [Client; 3],
    usage: Mutex<HashMap<Vec<u8>, Usage>>,
    /// The outcomes that the random calls have had.
    outcomes: Mutex<HashSet<(Limit, Outcome)>>,
}

impl Traffic {
    fn note(&self, call: &Call, outcome: Outcome) {
        let mut outcomes = self.outcomes.lock().expect("no panic");
        outcomes.insert((call.limit, outcome));
    }

    /// A grant or a refusal under a short limit that no random call has had yet.
    fn missing_outcome(&self) -> Option<(Limit, Outcome)> {
        let outcomes = self.outcomes.lock().expect("no panic");
        SHORT_LIMITS
            .into_iter()
            .flat_map(|limit| [(limit, Outcome::Granted), (limit, Outcome::Refused)])
            .find(|outcome| !outcomes.contains(outcome))
    }

    /// Checks a new hold against the others. It counts as in progress until the result is dropped.
    fn enter(&self, call: &Call, held: &Held) -> Vec<Arc<()>> {
        let token = u64::from(held.fencing_token());
        let mut usage = self.usage.lock().expect("no earlier violation");
        let enter = |name: &[u8]| {
            let usage = usage.entry(name.to_vec()).or_default();
            assert_eq!(Arc::strong_count(&usage.writers), 1, "{call:?} overlaps");
            assert!(token > usage.last_writer_token, "{call:?} has an old token");
            if matches!(call.target, Target::Reader | Target::Readers) {
                usage.highest_token = usage.highest_token.max(token);
                return Arc::clone(&usage.readers);
            }
            assert_eq!(Arc::strong_count(&usage.readers), 1, "{call:?} overlaps");
            assert!(token > usage.highest_token, "{call:?} has an old token");
            (usage.last_writer_token, usage.highest_token) = (token, token);
            Arc::clone(&usage.writers)
        };
        held.resources().into_iter().map(enter).collect()
    }

    /// Makes one call, works and ends the hold. Returns the guard if it is to be dropped beside the next call.
    async fn call(&self, call: Call, client: usize, group: usize) -> Option<Guard> {
        let (lock, began) = (call.lock(&self.clients[client], group), Instant::now());
        let work = async |held: Held| {
            call.assert_in_time(began);
            self.note(&call, Outcome::Granted);
            let _in_progress = self.enter(&call, &held);
            sleep(call.hold).await;
            assert_eq!(held.loss(), None, "{call:?}");
            if matches!(call.ending, Ending::Panic | Ending::RunPanics) {
                resume_unwind(Box::new(call.ending));
            }
        };
        let outcome = match call.ending {
            Ending::Run | Ending::RunPanics => lock.run(work).await.map(|()| None),
            _ => match lock.acquire().await {
                Ok(guard) => {
                    work(guard.held()).await;
                    Ok(self.end(call.ending, guard, client).await)
                }
                Err(error) => Err(RunError::Acquire(error)),
            },
        };
        outcome.unwrap_or_else(|error| {
            let may_be_refused = call.limit != Limit::LongWait;
            assert!(may_be_refused && error.is_contended(), "{call:?}: {error}");
            call.assert_in_time(began);
            self.note(&call, Outcome::Refused);
            None
        })
    }

    async fn end(&self, ending: Ending, guard: Guard, client: usize) -> Option<Guard> {
        match ending {
            Ending::DropBesideCall => return Some(guard),
            Ending::Release => guard.release().await.expect("held to the end"),
            Ending::Ticket if guard.resources().len() == 1 => {
                let ticket = guard.detach().await.expect("it is held");
                let next = &self.clients[(client + 1) % self.clients.len()];
                drop(next.attach(&ticket).await.expect("a valid ticket"));
            }
            _ => drop(guard),
        }
        None
    }

    async fn task(&self, mut dice: Dice, client: usize, group: usize, targets: &[Target]) {
        let (began, mut calls, mut kept) = (Instant::now(), 0, None);
        while began.elapsed() < ROUND || calls < MIN_CALLS {
            calls += 1;
            if kept.is_none() {
                sleep(dice.span(5 * MS)).await;
            }
            let call = Call::draw(&mut dice, &GROUPS[group], targets);
            let limit = call.cancelled_after.unwrap_or(EVENTS_LIMIT);
            let future = AssertUnwindSafe(timeout(limit, self.call(call, client, group)));
            let (outcome, ()) = join(future.catch_unwind(), async { drop(kept.take()) }).await;
            match outcome {
                Ok(Ok(guard)) => kept = guard,
                Ok(Err(_)) => assert!(call.cancelled_after.is_some(), "{call:?} never ends"),
                Err(panic) if panic.is::<Ending>() => {}
                Err(panic) => resume_unwind(panic),
            }
        }
    }

    /// Makes calls that have only one right outcome, however slow the machine is. No call has used the names of `group`,
    /// so the first one must be granted. Then `client` holds all those names until every client has been refused.
    async fn probe(&self, target: Target, limit: Limit, client: usize, group: usize) {
        let call = Call {
            target,
            limit,
            hold: Duration::ZERO,
            ending: Ending::Drop,
            cancelled_after: None,
        };
        let holder = &self.clients[client];
        if let Err(error) = call.lock(holder, group).acquire().await {
            panic!("{call:?} does not get a free lock: {error}");
        }
        let long_hold = holder.lock_all(names(group)).wait(WAIT).acquire().await;
        let _long_hold = long_hold.expect("free locks");
        let assert_refused = async |client| {
            let began = Instant::now();
            let outcome = call.lock(client, group).acquire().await;
            assert!(
                outcome.as_ref().is_err_and(AcquireError::is_contended),
                "{call:?} beside a long hold: {outcome:?}"
            );
            call.assert_in_time(began);
        };
        join_all(self.clients.iter().map(assert_refused)).await;
    }
}

/// Several tasks of each client make calls of every kind for a few names, and end their short holds in every way. No
/// holds may overlap, tokens must grow, no call may outlast its limit, no long wait may fail, and nothing may stay taken.
///
/// A random call with a short limit may be granted or refused, so the traffic goes on until each limit has had both
/// outcomes. Beside it, each kind of call must get a free lock, and must give up on one that stays held.
pub fn busy_traffic_keeps_the_promises(fixture: &Fixture) {
    let client = |queue| {
        fixture.client_with(|config| {
            let config = config.max_ttl(TTL).ttl(TTL);
            // A slow store would otherwise use up the time in which a lease may be handed over.
            let config = config.cohort_max_time(ROUND / 4);
            config.node_timeout(NODE_TIMEOUT).queue(queue)
        })
    };
    let traffic = Arc::new(Traffic {
        clients: [true, true, false].map(client),
        usage: Mutex::default(),
        outcomes: Mutex::default(),
    });
    let (observer, mut dice) = (client(true), Dice::new());
    let has_readers = observer.lock("any").shared().notice().is_ok();
    let is_supported =
        |target: &Target| has_readers || !matches!(target, Target::Reader | Target::Readers);
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    let runtime = runtime.worker_threads(4).enable_all().build();
    runtime.expect("a runtime").block_on(async {
        for client in traffic.clients.iter().chain([&observer]) {
            drop(take(client, "warm").await);
        }
        let mut unused_groups = GROUPS.len()..;
        let mut give_up_at = None;
        for round in 1.. {
            let mut tasks = Vec::new();
            for target in TARGETS.into_iter().filter(is_supported) {
                for (limit, group) in SHORT_LIMITS.into_iter().zip(&mut unused_groups) {
                    let (traffic, client) = (Arc::clone(&traffic), draw(&mut dice, &[0, 2]));
                    tasks.push(tokio::spawn(async move {
                        traffic.probe(target, limit, client, group).await;
                    }));
                }
            }
            for (
                group,
                Group {
                    clients, targets, ..
                },
            ) in GROUPS.into_iter().enumerate()
            {
                for &client in clients {
                    let targets = Vec::from_iter(targets.iter().copied().filter(is_supported));
                    let (traffic, dice) = (Arc::clone(&traffic), Dice(dice.below(u64::MAX)));
                    tasks.push(tokio::spawn(async move {
                        traffic.task(dice, client, group, &targets).await;
                    }));
                }
            }
            try_join_all(tasks).await.expect("no violation");
            // Dropped guards are released in the background, and the clients stay open so that no `close` cleans up.
            for name in (0..GROUPS.len()).flat_map(names) {
                let (lock, began) = (observer.lock(&name), Instant::now());
                while let Err(error) = lock.try_acquire().await {
                    assert!(began.elapsed() < WAIT / 2, "it stays taken: {error}");
                    sleep(10 * MS).await;
                }
            }
            if round >= pick(1, 20) {
                let Some(missing) = traffic.missing_outcome() else {
                    break;
                };
                println!("after round {round}, no call has had the outcome {missing:?}");
                let give_up_at = *give_up_at.get_or_insert(Instant::now() + EVENTS_LIMIT);
                assert!(Instant::now() < give_up_at, "{missing:?} never occurs");
            }
        }
    });
}
