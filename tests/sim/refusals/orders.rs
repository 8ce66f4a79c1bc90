//! Every short order of calls, drops and cancellations, from the usual states of each kind of lock, on healthy nodes.
//!
//! Random programs rarely put two given actions into one step of their client. Here each pair of actions is played
//! within one step, a step apart, and with the second in the step of the nodes' replies. The calls are judged like those
//! of the random programs, the holds by the swarm's invariants, and each step by the engine's own check.
//!
//! All actions of an order lie within the judge's margin, in which any holder would excuse a refusal. But a client knows
//! the order of its own actions, so the judge is not shown the holds that the caller's client had already ended. Nor
//! is a try excused by the later calls of its client.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use futures::future::{AbortHandle, abortable};
use quorumlock::testing::world::{ProcessId, World};
use quorumlock::{Client, Guard};

use super::judge::Judge;
use super::program::Kind::{Other, Permit, Reader, Set, Writer};
use super::program::{Call, Kind, Millis, Program, Record, duration};
use super::settings::Settings;
use crate::common::{connected, ms, set_round_trip};
use crate::invariants::Seen;
use crate::seeds::caught;
use crate::swarm::Plan;
use Action::{CancelNewest, CancelOldest, Downgrade, Drop, Own, PassOn, Release, Rival};
use Limit::{Attempts, Long, Short, Try};

const TTL: Duration = ms(10_000);
const ROUND_TRIP: Millis = 1;

/// The pause after each action outside the order. It exceeds the judge's margin, so those actions race with none.
const SETTLE: Millis = 12 * ROUND_TRIP;

/// The holds go on for this long after the last action. A call that has lost its limit is then judged as late.
const HOLD: Millis = 700;

/// A wait that outlasts the holds of all other calls.
const LONG_WAIT: Millis = 5_000;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Limit {
    Long,
    Short,
    Try,
    Attempts,
}

#[derive(Clone, Copy, Debug)]
enum Action {
    /// A call of the client under test.
    Own(Kind, Limit),
    /// A call of another client, with a long wait.
    Rival(Kind),
    /// The oldest holder drops its guard.
    Drop,
    Release,
    Downgrade,
    /// The oldest holder detaches its lease, and attaches it again.
    PassOn,
    CancelOldest,
    CancelNewest,
}

/// What separates an action from the one before it.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Gap {
    None,
    Step,
    /// The action falls into the step in which the client reads the replies to its last requests.
    Replies,
}

struct Caller {
    /// The position among the callers, which are kept in the order of their calls.
    index: usize,
    limit: Limit,
    record: Record,
    /// Set while the call is under way.
    cancel: Option<AbortHandle>,
    /// How many callers there were when the hold ended. Those with this index or a higher one have called afterwards.
    released_before: Option<usize>,
}

impl Caller {
    /// Whether the order of one client's actions rules out that `other` has kept this caller from its lock.
    fn is_independent_of(&self, other: &Caller) -> bool {
        let has_left = other
            .released_before
            .is_some_and(|first| first <= self.index);
        // A try of a semaphore asks for the permits in turn, so a later call may reach the free one first.
        let asks_once = self.limit == Try && self.record.call.kind != Permit;
        let comes_later = asks_once && self.index < other.index;
        self.record.call.client == other.record.call.client && (has_left || comes_later)
    }
}

struct Holder {
    caller: usize,
    guard: Guard,
    is_exclusive: Rc<Cell<bool>>,
}

/// One world, in which one order is played.
struct Play {
    seen: Seen,
    clients: [(ProcessId, Client); 2],
    callers: RefCell<Vec<Caller>>,
    /// The guards, oldest first.
    holders: RefCell<VecDeque<Holder>>,
    /// Whether an action has found no holder or no call to act on. The order then equals a shorter one.
    is_void: Cell<bool>,
}

impl Play {
    fn new(world: &World) -> Rc<Play> {
        set_round_trip(world, duration(ROUND_TRIP));
        let config = world.cluster().config().ttl(TTL).client_name("off");
        let play = Rc::new(Play {
            seen: Seen::new(world, Plan::SOUND, TTL, TTL),
            clients: [(); 2].map(|()| connected(world, config.clone())),
            callers: RefCell::default(),
            holders: RefCell::default(),
            is_void: Cell::new(false),
        });
        let watched = Rc::clone(&play);
        world.always(move |_| watched.seen.after_each_step());
        play
    }

    fn now(&self) -> Millis {
        self.seen.world.elapsed().as_millis() as Millis
    }

    /// Each action is a task. The world polls all tasks, in this order, before a client takes its next step.
    fn start(self: &Rc<Self>, action: Action) {
        let (play, process) = (Rc::clone(self), usize::from(matches!(action, Rival(_))));
        self.seen.world.spawn(process, async move {
            let done = match action {
                Own(kind, limit) => play.call(process, kind, limit).await,
                Rival(kind) => play.call(process, kind, Long).await,
                Drop | Release | Downgrade | PassOn => play.act_on_guard(action).await,
                CancelOldest => play.cancel(|calls| calls.first()),
                // A single call is the oldest one.
                CancelNewest => play.cancel(|calls| calls.get(1..)?.last()),
            };
            play.is_void.set(play.is_void.get() || done.is_none());
        });
    }

    async fn call(&self, client: usize, kind: Kind, limit: Limit) -> Option<()> {
        let wait = match limit {
            Long | Attempts => LONG_WAIT,
            Short => 15,
            Try => 0,
        };
        let mut lock = kind.lock(&self.clients[client].1).wait(duration(wait));
        if limit == Attempts {
            lock = lock.retry_attempts(3);
        }
        let (acquire, cancel) = abortable(lock.acquire());
        let (index, at) = (self.callers.borrow().len(), self.now());
        let call = Call {
            client,
            kind,
            at,
            wait,
            hold: HOLD,
            cancels: false,
        };
        self.callers.borrow_mut().push(Caller {
            index,
            limit,
            record: Record::new(call, at),
            cancel: Some(cancel),
            released_before: None,
        });
        let outcome = acquire.await;
        let caller = &mut self.callers.borrow_mut()[index];
        (caller.cancel, caller.record) = (None, Record::new(call, self.now()));
        match outcome {
            Ok(Ok(guard)) => {
                caller.record.grant(&guard);
                self.holders.borrow_mut().push_back(Holder {
                    caller: index,
                    is_exclusive: self.seen.grant(client, &guard, kind != Reader, false),
                    guard,
                });
            }
            Ok(Err(error)) => caller.record.error = Some(error),
            Err(_) => caller.record.call.cancels = true,
        }
        Some(())
    }

    fn cancel(&self, choose: fn(&[AbortHandle]) -> Option<&AbortHandle>) -> Option<()> {
        let callers = self.callers.borrow();
        let calls = callers.iter().filter_map(|caller| caller.cancel.clone());
        choose(&Vec::from_iter(calls.filter(|call| !call.is_aborted()))).map(AbortHandle::abort)
    }

    async fn act_on_guard(&self, action: Action) -> Option<()> {
        let mut holder = self.holders.borrow_mut().pop_front()?;
        let process = {
            let record = &mut self.callers.borrow_mut()[holder.caller].record;
            (record.until, record.loss) = (self.now(), holder.guard.loss());
            record.call.client
        };
        match action {
            Release => {
                self.note_release(holder.caller);
                holder.guard.release().await.unwrap();
            }
            Downgrade if holder.is_exclusive.replace(false) => {
                holder.guard.downgrade().await.unwrap();
                holder.caller = self.continue_as_reader(&holder);
                self.holders.borrow_mut().push_front(holder);
            }
            Downgrade => return None,
            PassOn => {
                let ticket = holder.guard.detach().await.unwrap();
                holder.guard = self.clients[process].1.attach(&ticket).await.unwrap();
                holder.is_exclusive = self.seen.grant(process, &holder.guard, true, true);
                self.holders.borrow_mut().push_front(holder);
            }
            _ => {
                self.note_release(holder.caller);
                drop(holder);
            }
        }
        Some(())
    }

    fn note_release(&self, caller: usize) {
        let mut callers = self.callers.borrow_mut();
        callers[caller].released_before = Some(callers.len());
    }

    /// Records a downgrade as the end of a writer's hold, and the start of a reader's. Returns the reader's index.
    fn continue_as_reader(&self, writer: &Holder) -> usize {
        self.note_release(writer.caller);
        let mut callers = self.callers.borrow_mut();
        let record = &mut callers[writer.caller].record;
        record.until = self.now();
        let call = Call {
            kind: Reader,
            at: self.now(),
            ..record.call
        };
        let mut record = Record::new(call, call.at);
        record.grant(&writer.guard);
        let index = callers.len();
        callers.push(Caller {
            index,
            limit: Long,
            record,
            cancel: None,
            released_before: None,
        });
        index
    }

    /// Returns whether the order was one that can happen.
    fn run(self: &Rc<Self>, state: &[Action], order: &[(Gap, Action)]) -> Result<bool, String> {
        let (world, settle) = (&self.seen.world, duration(SETTLE));
        for &action in state {
            self.start(action);
            world.run_for(settle)?;
        }
        let end_the_step = || world.run_for(world.frozen_until(0).saturating_sub(world.elapsed()));
        for &(gap, action) in order {
            if gap != Gap::None {
                end_the_step()?;
            }
            if gap == Gap::Replies {
                world.freeze(0, duration(ROUND_TRIP));
            }
            self.start(action);
        }
        end_the_step()?;
        if self.is_void.get() {
            return Ok(false);
        }
        world.run_for(duration(HOLD))?;
        while self.is_in_use() {
            self.start(Drop);
            world.run_for(settle)?;
        }
        self.judge().map(|()| true)
    }

    /// Whether a lock is held, or a call is under way and not yet late.
    fn is_in_use(&self) -> bool {
        let is_waiting = |caller: &Caller| {
            caller.cancel.is_some() && self.now() < caller.record.call.at + 2 * LONG_WAIT
        };
        !self.holders.borrow().is_empty() || self.callers.borrow().iter().any(is_waiting)
    }

    fn judge(&self) -> Result<(), String> {
        let callers = self.callers.take();
        for caller in &callers {
            if caller.cancel.is_some() || caller.limit == Long && caller.record.error.is_some() {
                return Err(format!("a long wait is not served: {}", caller.record));
            }
        }
        for caller in &callers {
            let record = &caller.record;
            let records = callers
                .iter()
                .filter(|other| !caller.is_independent_of(other))
                .map(|other| &other.record);
            let attempts = (caller.limit == Attempts).then_some(("retry.attempts", "3"));
            let program = Program {
                settings: Settings(attempts.into_iter().collect()),
                round_trip: ROUND_TRIP,
                calls: Vec::new(),
            };
            if let Some(violation) = Judge::new(&program, records, &[]).violation(record) {
                return Err(format!("{violation:?}: {record}"));
            }
        }
        let cluster = self.seen.world.cluster();
        let mut names = Set.names().iter().chain(Permit.names());
        match names.find(|name| !cluster.holders(name).is_empty()) {
            Some(name) => Err(format!("{name} stays taken")),
            None => Ok(()),
        }
    }
}

/// All orders of two actions, and of three in the full tier.
fn orders(actions: &[Action]) -> Vec<Vec<(Gap, Action)>> {
    let mut orders = Vec::from_iter(actions.iter().map(|&action| vec![(Gap::None, action)]));
    for _ in 1..support::pick(2, 3) {
        for order in std::mem::take(&mut orders) {
            for gap in [Gap::None, Gap::Step, Gap::Replies] {
                let longer = |&action| [&order[..], &[(gap, action)]].concat();
                orders.extend(actions.iter().map(longer));
            }
        }
    }
    orders
}

/// Plays all orders of `calls` and of the endings, after the calls of each of `states`.
fn play_all(states: &[&[Action]], calls: &[Action]) {
    let orders = orders(&[calls, &[Drop, Release, CancelOldest, CancelNewest]].concat());
    let (mut played, mut failures) = (0, Vec::new());
    for state in states {
        for order in &orders {
            let world = World::new(1, 3, false);
            match caught(|| Play::new(&world).run(state, order)) {
                Ok(can_happen) => played += usize::from(can_happen),
                Err(error) => failures.push(format!("{state:?}, then {order:?}: {error}")),
            }
            world.end();
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    println!("{played} orders");
    assert!(played > states.len() * orders.len() / 3, "{played}");
}

#[support::tier(standard, "is too slow for the quick tier")]
#[test]
fn single_lock_keeps_the_rules() {
    let [long, short, try_once, attempts] =
        [Long, Short, Try, Attempts].map(|limit| Own(Writer, limit));
    let rival = Rival(Writer);
    play_all(
        &[
            &[],
            &[long],
            &[long, long],
            &[rival, long],
            &[long, attempts, rival],
        ],
        &[long, short, try_once, attempts, PassOn],
    );
}

#[support::tier(standard, "is too slow for the quick tier")]
#[test]
fn set_keeps_the_rules() {
    let set = Own(Set, Long);
    play_all(
        &[&[], &[set, set], &[Rival(Other), set]],
        &[
            set,
            Own(Set, Try),
            Own(Set, Attempts),
            Own(Writer, Long),
            Own(Other, Long),
            Rival(Set),
        ],
    );
}

#[test]
fn semaphore_keeps_the_rules() {
    let (permit, rival) = (Own(Permit, Long), Rival(Permit));
    play_all(
        &[
            &[],
            &[permit],
            &[permit, permit, permit],
            &[permit, rival, permit],
        ],
        &[permit, Own(Permit, Try), Own(Permit, Attempts), rival],
    );
}

#[support::tier(standard, "is too slow for the quick tier")]
#[test]
fn lock_with_readers_keeps_the_rules() {
    let [readers, writers] =
        [Reader, Writer].map(|kind| [Long, Try, Attempts].map(|limit| Own(kind, limit)));
    let (reader, writer) = (readers[0], writers[0]);
    play_all(
        &[
            &[],
            &[writer, reader],
            &[reader, writer],
            &[Rival(Writer), reader],
        ],
        &[&readers[..], &writers, &[Downgrade]].concat(),
    );
}
