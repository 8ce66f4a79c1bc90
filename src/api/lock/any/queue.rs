//! The callers of one client that wait for any lock of a pool, first come, first served.
//!
//! The queue keeps one standing request in the wait queue of each lock in its [`Reach`]. A request does not belong to a
//! particular caller: its grant goes to the caller at the front, and then only that request is sent again. All requests
//! share one [`Demand`], which counts the waiting callers, so the engine never grants more locks than there are callers.
//!
//! The queue has no task of its own. Each poll of a waiting caller distributes the answers that have arrived.
//!
//! The callers may differ in `max_hold`, and the engine does not know who will get a grant. So it gives each grant the
//! longest limit of those that wait, which ends nobody's permit early. The distribution replaces that by the caller's own.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker, ready};
use std::time::Duration;

use futures::FutureExt;
use futures::stream::{FuturesUnordered, StreamExt};
use futures::task::AtomicWaker;

use super::reach::{Reach, Read};
use super::{IndexedCall, Outcome, Request, Won, lock};
use crate::clock::Instant;
use crate::engine::{AcquireKind, Acquired, Claim, Demand, Handle};
use crate::error::AcquireError;
use crate::quorum::Wait;

/// A caller's position in the order of arrival.
type Position = u64;

pub(super) struct Queue {
    request: Request,
    engine: Handle,
    demand: Arc<Demand>,
    front: Arc<Front>,
    state: Mutex<State>,
}

struct State {
    next_position: Position,
    /// The callers that have no answer yet.
    waiting: BTreeMap<Position, Caller>,
    /// The values of `max_hold` in `waiting`, in ascending order.
    limits: BTreeSet<(Duration, Position)>,
    /// Results that are assigned to a caller, until that caller is polled again.
    answered: BTreeMap<Position, Outcome>,
    standing: FuturesUnordered<IndexedCall>,
    /// The indices of the locks that have no standing request at present, and need one to be sent.
    unsent: Vec<usize>,
    /// The indices of the locks that the nodes rejected. They are requested again whenever a new caller joins.
    rejected: Vec<usize>,
    reach: Reach,
    /// The pending read of the locks outside `reach`.
    read: Option<Read>,
}

struct Caller {
    waker: Waker,
    /// The caller's `max_hold`, if it may differ from that of the requests.
    max_hold: Option<Duration>,
}

impl Queue {
    pub(super) fn new(request: Request, engine: Handle) -> Self {
        let (reach, unsent) = Reach::new(Arc::clone(&request.pool));
        let state = State {
            next_position: 0,
            waiting: BTreeMap::new(),
            limits: BTreeSet::new(),
            answered: BTreeMap::new(),
            standing: FuturesUnordered::new(),
            unsent,
            rejected: Vec::new(),
            reach,
            read: None,
        };
        Queue {
            demand: Arc::new(Demand::new(0, request.pool.parts.len(), request.pool.now())),
            request,
            engine,
            front: Arc::default(),
            state: Mutex::new(state),
        }
    }

    /// Whether more callers wait than the engine has granted locks for.
    pub(super) fn has_waiters(&self) -> bool {
        !self.demand.is_met()
    }

    /// Whether callers wait, and will get any free lock that they have asked for.
    pub(super) fn is_listening(&self, now: Instant) -> bool {
        self.has_waiters() && !self.demand.may_miss_a_lock(now)
    }

    pub(super) fn covers_the_pool(&self) -> bool {
        lock(&self.state).reach.is_whole_pool()
    }

    /// Lets the callers also wait for a lock that another caller of this client has just got.
    pub(super) fn on_held_here(&self, index: usize) {
        let mut state = lock(&self.state);
        if state.reach.choose_held(index) {
            state.unsent.push(index);
            self.dispatch(&mut state);
        }
    }

    pub(super) fn join(self: Arc<Self>, max_hold: Option<Duration>) -> Waiting {
        let mut state = lock(&self.state);
        let position = state.next_position;
        state.next_position += 1;
        let waker = Waker::noop().clone();
        state.waiting.insert(position, Caller { waker, max_hold });
        state.limits.extend(max_hold.map(|limit| (limit, position)));
        self.publish_limit(&state);
        let rejected = std::mem::take(&mut state.rejected);
        state.unsent.extend(rejected);
        self.demand.add();
        drop(state);
        Waiting {
            queue: self,
            position,
        }
    }

    /// Removes the caller at `position` from those that have no answer yet.
    fn remove(&self, state: &mut State, position: Position) -> Option<Caller> {
        let caller = state.waiting.remove(&position)?;
        if let Some(limit) = caller.max_hold {
            state.limits.remove(&(limit, position));
            self.publish_limit(state);
        }
        Some(caller)
    }

    fn remove_first(&self, state: &mut State) -> Option<(Position, Caller)> {
        let position = *state.waiting.keys().next()?;
        Some((position, self.remove(state, position)?))
    }

    fn publish_limit(&self, state: &State) {
        if let Some((longest, _)) = state.limits.last() {
            self.demand.set_max_hold(*longest);
        }
    }

    /// Distributes the engine's answers to the waiting callers, and sends the requests that they need.
    fn dispatch(&self, state: &mut State) {
        let waker = Waker::from(Arc::clone(&self.front));
        while !state.waiting.is_empty() {
            for (slot, caller) in self.front.0.iter().zip(state.waiting.values()) {
                slot.register(&caller.waker);
            }
            let mut context = Context::from_waker(&waker);
            if let Poll::Ready(Some((index, result))) = state.standing.poll_next_unpin(&mut context)
            {
                self.on_answer(state, index, result);
                continue;
            }
            let further = state.reach.widen(state.waiting.len(), state.rejected.len());
            state.unsent.extend(further);
            if !state.unsent.is_empty() {
                self.send_missing(state);
            } else if self.poll_read(state, &mut context).is_pending() {
                return;
            }
        }
    }

    /// Reads the locks that have no request, and chooses those that may be free.
    fn poll_read(&self, state: &mut State, context: &mut Context<'_>) -> Poll<()> {
        if state.reach.is_whole_pool() {
            state.read = None;
            return Poll::Pending;
        }
        let read = state
            .read
            .get_or_insert_with(|| state.reach.read(&self.engine));
        let open = ready!(read.poll_unpin(context));
        state.read = None;
        match open {
            Ok(open) => state
                .unsent
                .extend(state.reach.on_read(open, state.waiting.len())),
            Err(error) => self.fail_callers(state, &error),
        }
        Poll::Ready(())
    }

    fn send_missing(&self, state: &mut State) {
        let indices = std::mem::take(&mut state.unsent);
        let kind = AcquireKind::Any(Arc::clone(&self.demand));
        match self.request.send(&indices, Wait::Forever, None, &kind) {
            Ok(calls) => state.standing.extend(calls),
            Err(error) => {
                state.unsent = indices;
                self.fail_callers(state, &error);
            }
        }
    }

    fn on_answer(&self, state: &mut State, index: usize, result: Result<Acquired, AcquireError>) {
        match result {
            Ok(won) => {
                state.reach.on_grant();
                state.unsent.push(index);
                if let Some((position, caller)) = self.remove_first(state) {
                    let won = with_own_limit(won.claim, caller.max_hold);
                    state.answered.insert(position, Ok((index, won)));
                    caller.waker.wake();
                }
            }
            Err(error) if self.request.shortens_lease(index, &error) => state.unsent.push(index),
            Err(error @ AcquireError::Rejected(_)) => {
                state.rejected.push(index);
                if state.rejected.len() == self.request.pool.parts.len() {
                    self.fail_callers(state, &error);
                }
            }
            Err(error) => {
                state.unsent.push(index);
                if !error.is_retryable() {
                    self.fail_callers(state, &error);
                }
                // In the remaining case, the engine dropped the request while no caller needed it. No caller fails, and
                // the request is sent again.
            }
        }
    }

    /// Fails every waiting caller with `error`.
    fn fail_callers(&self, state: &mut State, error: &AcquireError) {
        while let Some((position, caller)) = self.remove_first(state) {
            self.demand.remove();
            state.answered.insert(position, Err(error.clone()));
            caller.waker.wake();
        }
    }
}

/// Gives a grant the `max_hold` of its caller.
fn with_own_limit(claim: Claim, max_hold: Option<Duration>) -> Won {
    match max_hold {
        Some(own) if claim.hold.spec().terms.max_hold != max_hold => {
            Won::Limiting(claim.limit(own))
        }
        _ => Won::Claim(claim),
    }
}

/// The future of one caller in the queue. Dropping it removes the caller, and releases any lock that was assigned to
/// the caller but not yet returned.
pub(super) struct Waiting {
    queue: Arc<Queue>,
    position: Position,
}

impl Future for Waiting {
    type Output = Outcome;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Outcome> {
        let mut state = lock(&self.queue.state);
        if let Some(caller) = state.waiting.get_mut(&self.position) {
            caller.waker.clone_from(context.waker());
            self.queue.dispatch(&mut state);
        }
        let answer = state.answered.remove(&self.position);
        answer.map_or(Poll::Pending, Poll::Ready)
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        // A forked child must not touch the queue: it belongs to the parent, and its mutex may have been locked during
        // the fork.
        if !self.queue.engine.is_of_this_process() {
            return;
        }
        let mut state = lock(&self.queue.state);
        state.answered.remove(&self.position);
        if self.queue.remove(&mut state, self.position).is_some() {
            self.queue.demand.remove();
            // This caller may have been woken to distribute an answer. Do that now, so that the wake-up is not lost.
            self.queue.dispatch(&mut state);
        }
    }
}

/// A waker that wakes the first two callers when an answer arrives, so that the queue keeps moving if the first caller
/// is not polled. It runs on the client's thread, which must never block, so it takes no mutex.
#[derive(Default)]
struct Front([AtomicWaker; 2]);

impl Wake for Front {
    fn wake(self: Arc<Self>) {
        self.0.iter().for_each(AtomicWaker::wake);
    }
}
