//! The locks of one client, from the first caller to the last release.
//!
//! ```text
//!         acquire         there is room               a quorum        release, loss
//!   Free ─────────► Ready ───────────────────► Asking ────────► Held ──────────────► Free
//!                     ▲                          │ refused      ▲  │
//!                     │  a note, or its time     ▼              └──┘ handed to the next caller
//!                     └─────────────────────── Waiting
//! ```
//!
//! The first refusal of a lock that somebody holds leads to `Ready` at once: the nodes are asked to tell of it,
//! and then asked for it once more.
//!
//! Where somebody still waits, the record goes from `Held` to `Ready`: it is the next caller's turn. If other
//! clients are known to want the lock, it is `Waiting` for a moment before it is `Ready`.
//!
//! There is one record for each lock that somebody of this client wants or has, and one more for each caller
//! who shares it: [`Record`]. This folder tells its life: `acquire.rs` has the callers, `round.rs` the question
//! to all nodes, `grant.rs` what follows from the grants of a quorum, `waiting.rs` the time while somebody else
//! has it, `lease.rs` and `extend.rs` the time while it is ours, and `release.rs` the end. `ticket.rs` has how a
//! lease goes to another guard, `join.rs` how a lock becomes a part of a set, and `shared.rs` those who share a
//! lock.
//! `rivals.rs` has what is known of other clients, `nodes.rs` and `clocks.rs` what is known of the nodes, and
//! `admission.rs` how much is asked of them at once.
//!
//! The engine is a plain state machine: it is told commands, events and the time, and says which
//! requests to send. Where a turn may have begun long ago it looks at its [`Clock`] again, which tests move. It
//! does no I/O and never waits.

use std::collections::VecDeque;

use tokio::sync::oneshot;

use crate::clock::{Clock, Instant};
use crate::hash::FastMap;
use crate::proto::{Event, Op, OwnerToken, Reply, Request, RequestId};
use crate::quorum::{NodeSet, Proposals, Quorum, Trip};

mod acquire;
mod admission;
mod alarms;
mod clocks;
mod command;
mod extend;
mod grant;
mod hold;
mod join;
mod lease;
mod meters;
mod nodes;
mod notice;
mod pools;
mod record;
mod release;
mod rivals;
mod round;
mod shared;
mod spec;
mod ticket;
mod timers;
mod waiting;

use admission::{Admission, Job};
use alarms::Alarms;
pub(crate) use command::{
    Acquire, AcquireKind, AcquireReply, Acquired, Claim, Command, Handle, Secret, WaiterId,
    WeakClaim,
};
pub(crate) use hold::Hold;
#[cfg(feature = "metrics")]
pub(crate) use meters::Ended;
pub(crate) use meters::{Meter, Meters};
use nodes::Nodes;
pub(crate) use notice::Notice;
pub(crate) use pools::Demand;
use record::{LockId, Locks, Record, State, Waiters};
use release::Closing;
pub(crate) use spec::{EngineConfig, Spec, Terms};
use timers::Timers;

/// Where chance comes from: the operating system, or a simulation's seed.
pub(crate) struct Random {
    /// Fresh owner tokens. `None` where there are no random bytes to be had.
    pub(crate) owner: Box<dyn FnMut() -> Option<OwnerToken> + Send>,
    /// Uniform draws over all of `u64`, for jitter.
    pub(crate) jitter: Box<dyn FnMut() -> u64 + Send>,
}

/// What falls due at a moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Due {
    /// The time of a caller is up.
    Waiter(WaiterId),
    Lock(LockId),
}

/// The state machine of one client.
pub(crate) struct Engine {
    rules: EngineConfig,
    quorum: Quorum,
    clock: Clock,
    random: Random,
    nodes: Nodes,
    proposals: Proposals,
    locks: Locks,
    waiters: Waiters,
    timers: Timers<Due>,
    alarms: Alarms,
    admission: Admission,
    /// How long a round takes as a rule: what delays between contenders are measured in.
    trip: Trip,
    requests: VecDeque<(usize, Request)>,
    notices: VecDeque<Notice>,
    pub(crate) meters: Meters,
    queries: FastMap<RequestId, oneshot::Sender<Reply>>,
    closing: Option<Closing>,
    last_id: u32,
    /// Whose wishes ours are, once there is one (P20).
    wisher: Option<OwnerToken>,
    /// How many leases stand.
    held: usize,
    /// How many releases have not been answered by all their nodes.
    releasing: usize,
}

impl Engine {
    pub(crate) fn new(rules: EngineConfig, clock: Clock, random: Random) -> Self {
        let quorum = Quorum::of(rules.names.len());
        Engine {
            nodes: Nodes::new(&rules, quorum, clock.now()),
            proposals: Proposals::new(quorum.nodes(), rules.max_ttl),
            rules,
            quorum,
            clock,
            random,
            locks: Locks::default(),
            waiters: Waiters::default(),
            timers: Timers::default(),
            alarms: Alarms::default(),
            admission: Admission::default(),
            trip: Trip::default(),
            requests: VecDeque::new(),
            notices: VecDeque::new(),
            meters: Meters::default(),
            queries: FastMap::default(),
            closing: None,
            last_id: 0,
            wisher: None,
            held: 0,
            releasing: 0,
        }
    }

    /// Takes a command of a caller.
    pub(crate) fn command(&mut self, command: Command, now: Instant) {
        match command {
            Command::Acquire(acquire) => self.acquire(acquire, now),
            Command::AcquireAll(all) => all.into_iter().for_each(|it| self.acquire(it, now)),
            Command::Join(join) => self.join(join, now),
            Command::Cancel(waiter) => self.cancel(waiter, now),
            Command::Release { hold, reply } => self.release(hold, reply, now),
            Command::Detach(hold) => self.detach_lease(hold, now),
            Command::Extend {
                hold,
                timing,
                reply,
            } => self.extend_by_hand(hold, timing, reply, now),
            Command::Downgrade { hold, reply } => self.downgrade(hold, reply, now),
            Command::Secret {
                hold,
                detach,
                reply,
            } => self.tell_secret(hold, detach, reply, now),
            Command::Warn {
                hold,
                before,
                reply,
            } => self.warn(hold, before, reply, now),
            Command::Alarm { at, reply } => self.alarms.set(at, reply),
            Command::Nodes(reply) => answer(reply, self.nodes.statuses(now)),
            Command::Query {
                node,
                admin_op,
                reply,
            } => {
                // What was let go of before goes first (P2).
                while admin_op.is_about_locks()
                    && let Some(lock) = self.admission.next_release()
                {
                    self.send_release(lock, now);
                }
                let id = self.new_id(LockId::NONE);
                self.queries.insert(id, reply);
                self.request(node, id, Op::Admin(admin_op));
            }
            Command::Close(reply) => self.close(reply, now),
        }
    }

    /// Takes an event of a node.
    pub(crate) fn event(&mut self, node: usize, event: Event, now: Instant) {
        match event {
            Event::Reply { id, reply } => self.answered(node, id, reply, now),
            Event::Time { sent, time } => self.clock_read(node, time, sent, now),
            Event::Subscribed(key) => self.subscribed(node, &key, now),
            Event::Notification { key, notification } => self.noted(node, &key, notification, now),
            change => self.node_changed(node, change, now),
        }
    }

    fn answered(&mut self, node: usize, id: RequestId, reply: Reply, now: Instant) {
        if self.nodes.answered(node, &reply, now) {
            self.count_states(now);
        }
        if let Reply::Failed(fault) | Reply::NotSent(fault) = &reply {
            let kind = fault.kind();
            self.meters.count(Meter::NodeFailed { node, kind });
        }
        let lock = LockId::of(id);
        let Some(record) = self.locks.get(lock) else {
            if let Some(query) = self.queries.remove(&id) {
                answer(query, reply);
            }
            return;
        };
        match &record.state {
            State::Asking(asking) if asking.id == id => self.voted(lock, node, reply, now),
            State::Asking(asking) if asking.raising.contains(&id) => {
                self.raised(lock, node, &reply, now);
            }
            State::Held(lease) if lease.grant == id => self.answered_late(lock, node, &reply, now),
            State::Held(lease) if lease.extension.as_ref().is_some_and(|it| it.id == id) => {
                self.extended(lock, node, &reply, now);
            }
            State::Held(lease) if lease.joining.as_ref().is_some_and(|it| it.id == id) => {
                self.joined(lock, node, &reply, now);
            }
            _ => {
                if let Reply::Granted { .. } = reply {
                    self.meters.count(Meter::LateGrant);
                }
                self.released(lock, id, node, &reply, now);
            }
        }
        self.settle(lock);
    }

    /// Begins what waits to be sent, as far as the nodes have room. Says whether there are requests to send.
    pub(crate) fn begin(&mut self, now: Instant) -> bool {
        while let Some(job) = self.admission.next(self.nodes.able(now)) {
            self.record_founders();
            let lock = match job {
                Job::Extend(lock) => {
                    self.begin_extension(lock, now);
                    lock
                }
                Job::Release(lock) => {
                    self.send_release(lock, now);
                    lock
                }
                Job::Ask(lock) => {
                    // Whoever shares the lock asks in a record of its own.
                    let lock = self.place_to_ask(lock, now);
                    self.begin_round(lock, now);
                    lock
                }
            };
            self.settle(lock);
        }
        !self.requests.is_empty()
    }

    /// Does what is due. All answers that have arrived must be in by then.
    pub(crate) fn handle_timeout(&mut self, now: Instant) {
        while let Some((moment, due)) = self.timers.due(now) {
            match due {
                Due::Waiter(waiter) => self.time_is_up(waiter, now),
                Due::Lock(lock) => {
                    if let Some(record) = self.locks.get_mut(lock)
                        && record.timer == moment
                    {
                        record.timer = Instant::FAR;
                        self.wake(lock, now);
                    }
                }
            }
        }
        self.alarms.fire(now);
        self.judge_clocks(now);
        if self.nodes.votes_changed(now) {
            self.count_states(now);
            self.judge_all(now);
        }
        let (locks, waiters) = (&self.locks, &self.waiters);
        let alive = locks.len() + waiters.len();
        self.timers.tidy(alive, |moment, due| match due {
            Due::Waiter(waiter) => waiters.contains_key(waiter),
            Due::Lock(lock) => locks.get(*lock).is_some_and(|lock| lock.timer == moment),
        });
        let ready =
            |lock| matches!(locks.get(lock), Some(lock) if matches!(lock.state, State::Ready));
        self.admission.tidy(locks.len(), ready);
    }

    /// Something of this lock is due: looks at all that may be.
    fn wake(&mut self, lock: LockId, now: Instant) {
        match self.locks.get(lock).map(|record| &record.state) {
            Some(State::Waiting { until, .. }) if *until <= now => self.end_wait(lock, now),
            Some(State::Asking(_)) => self.judge(lock, now),
            Some(State::Held(_)) => self.look_at_lease(lock, now),
            _ => {}
        }
        self.forget_rivals(lock, now);
        self.settle(lock);
    }

    /// Sets the timer of a lock to what is due next, and forgets a lock that nobody needs.
    fn settle(&mut self, lock: LockId) {
        let Some(record) = self.locks.get_mut(lock) else {
            return;
        };
        if record.is_idle() {
            self.locks.remove(lock);
            return;
        }
        let due = record.next_due();
        if due < record.timer {
            record.timer = due;
            self.timers.set(due, Due::Lock(lock));
        }
    }

    /// When [`Engine::handle_timeout`] must be called.
    pub(crate) fn next_timeout(&self) -> Option<Instant> {
        let next = self
            .timers
            .next()
            .into_iter()
            .chain(self.alarms.next())
            .chain(self.nodes.next_change());
        next.min()
    }

    /// The next request to send, and to which node.
    pub(crate) fn poll_request(&mut self) -> Option<(usize, Request)> {
        self.requests.pop_front()
    }

    /// The next thing that people should know.
    pub(crate) fn poll_notice(&mut self) -> Option<Notice> {
        self.notices.pop_front()
    }

    fn request(&mut self, node: usize, id: RequestId, op: Op) {
        self.requests.push_back((node, Request { id, op }));
    }

    fn ask_nodes(&mut self, nodes: NodeSet, id: RequestId, op: &Op) {
        for node in nodes.iter() {
            self.request(node, id, op.clone());
        }
    }

    /// A new name for requests about `lock`: its place in the table is the lower half.
    fn new_id(&mut self, lock: LockId) -> RequestId {
        self.last_id = self.last_id.wrapping_add(1);
        u64::from(self.last_id) << 32 | u64::from(lock.0)
    }

    fn chance(&mut self) -> u64 {
        (self.random.jitter)()
    }

    fn notice(&mut self, notice: Notice) {
        self.notices.push_back(notice);
    }
}

/// Gives a caller its answer. A caller who is gone needs none; what is in it takes care of itself.
fn answer<T>(reply: oneshot::Sender<T>, value: T) {
    waking(|| drop(reply.send(value)));
}

/// Leaves a caller without an answer.
fn forget<T>(reply: oneshot::Sender<T>) {
    waking(|| drop(reply));
}

/// Does something that wakes a task. A waker is somebody else's code: if it panics, the engine goes on.
fn waking(action: impl FnOnce()) {
    let _ = std::panic::catch_unwind(std::panic::AssertUnwindSafe(action));
}

#[cfg(test)]
mod tests;
