//! One call that fails open: the race between the lock and an outage, and the release.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures::future::{Either, select};

use super::turns::Place;
use crate::api::broadcast::Broadcaster;
use crate::api::guard::{Guard, Held};
use crate::api::lock::{Lock, Resource, alarm};
use crate::clock::Instant;
use crate::engine::{Handle, Health};
use crate::error::{AcquireError, Attempt, Headline, Vote, WaitLimit};
use crate::quorum::Wait;

/// How often an acquisition is repeated that has found no quorum, although there is no outage. A pause of this process
/// needs one repeat, and so does the proof that the nodes are too slow.
const MIN_REPEATS: u32 = 2;

/// For how many of the client's node timeouts the repeats go on while nodes are silent. The verdict on silence can take
/// that long, but a repeat can fail much sooner: the lock may have a shorter timeout, and the engine answers a try from
/// another caller's recent round.
const VERDICT_TIMEOUTS: u32 = 3;

pub(super) struct Caller<'a> {
    lock: &'a Lock,
    resource: &'a Resource,
    engine: Handle,
    place: Place<'a>,
    started: Instant,
    wait: Duration,
}

impl<'a> Caller<'a> {
    pub(super) fn new(
        lock: &'a Lock,
        resource: &'a Resource,
        wait: Duration,
    ) -> Result<Self, AcquireError> {
        Ok(Caller {
            lock,
            resource,
            engine: resource.core.engine()?,
            place: resource.core.turns().join(&resource.name),
            started: resource.core.source().clock.now(),
            wait,
        })
    }

    fn now(&self) -> Instant {
        self.resource.core.source().clock.now()
    }

    pub(super) async fn outage(&self) {
        self.engine.health().until(Health::Outage).await;
    }

    /// Waits until this caller may work: with its turn and the lock, or with its turn in an outage. It waits for the
    /// turn until the end of the call's wait, and for the lock until `lock_wait` after the call's start.
    pub(super) async fn enter(&self, lock_wait: Duration) -> Result<Option<Guard>, AcquireError> {
        loop {
            // In a known outage the first future completes at once, and nothing is sent. A caller that must wait for
            // its turn also waits in the engine, and so keeps its rank when the outage ends.
            let guard =
                match select(pin!(self.turn_in_outage()), pin!(self.acquire(lock_wait))).await {
                    Either::Left((turn, _)) => return turn.map(|()| None),
                    Either::Right((guard, _)) => guard?,
                };
            self.place.set_holder(true);
            let turn = self.turn().await;
            if turn.is_ok() && guard.is_held() {
                return Ok(Some(guard));
            }
            // The wait or the lock has ended while earlier work without the lock went on.
            self.place.set_holder(false);
            turn?;
        }
    }

    /// Acquires the lock. A failure is final only while a quorum is available.
    async fn acquire(&self, limit: Duration) -> Result<Guard, AcquireError> {
        let health = self.engine.health();
        let (mut repeats, mut first_failure) = (0, None);
        loop {
            let wait = if limit == Duration::MAX {
                Wait::Forever
            } else {
                Wait::For(limit.saturating_sub(self.now().since(self.started)))
            };
            let error = match self.lock.claim(wait, None).await {
                Ok(guard) => return Ok(guard),
                Err(error) => error,
            };
            match (
                error.attempt().map(|attempt| attempt.headline),
                health.get(),
            ) {
                (Some(_), Health::Outage) => (repeats, first_failure) = (0, None),
                (Some(Headline::Unavailable | Headline::TooSlow), _)
                | (Some(_), Health::Unknown)
                    if !error.is_contended() =>
                {
                    let since = *first_failure.get_or_insert(self.now());
                    repeats += 1;
                    if repeats > MIN_REPEATS {
                        self.pause_for_verdict(error, since).await?;
                    }
                }
                _ => return Err(self.explain(error)),
            }
            health.until(Health::Available).await;
        }
    }

    /// Pauses before another repeat, if the failures that began at `since` may yet prove to be an outage. Otherwise
    /// `error` is final.
    async fn pause_for_verdict(
        &self,
        error: AcquireError,
        since: Instant,
    ) -> Result<(), AcquireError> {
        let timeout = Broadcaster::start(&self.resource.core)?.node_timeout;
        let votes = error.attempt().map_or(&[][..], Attempt::votes);
        let has_silence = votes
            .iter()
            .any(|node| matches!(&node.vote, Vote::Failed(fault) if fault.is_silence()));
        if !has_silence || self.now().since(since) >= timeout.saturating_mul(VERDICT_TIMEOUTS) {
            return Err(self.explain(error));
        }
        let pause = alarm(&self.engine, self.now().after(timeout / 4));
        pause.await.map_err(|_| AcquireError::Closed)
    }

    /// Waits for the turn, but only while there is an outage.
    async fn turn_in_outage(&self) -> Result<(), AcquireError> {
        loop {
            self.outage().await;
            let recovery = self.engine.health().until(Health::Available);
            if let Either::Right((turn, _)) = select(pin!(recovery), pin!(self.turn())).await {
                return turn;
            }
        }
    }

    async fn turn(&self) -> Result<(), AcquireError> {
        let deadline = self.started.after(self.wait);
        let max_hold = self.resource.terms.max_hold.unwrap_or(Duration::MAX);
        let mut timer = None;
        poll_fn(|context| {
            while !self.resource.core.is_closed() {
                let (now, mut recheck) = (self.now(), deadline);
                let turn =
                    self.place
                        .poll_turn(now, now.after(max_hold), context.waker(), &mut recheck);
                if turn.is_ready() {
                    return Poll::Ready(Ok(()));
                }
                if now >= deadline {
                    return Poll::Ready(Err(self.explain(self.occupied())));
                }
                timer.take_if(|(at, _)| *at != recheck);
                let (_, ring) =
                    timer.get_or_insert_with(|| (recheck, alarm(&self.engine, recheck)));
                if std::task::ready!(Pin::new(ring).poll(context)).is_err() {
                    break;
                }
                timer = None;
            }
            Poll::Ready(Err(AcquireError::Closed))
        })
        .await
    }

    /// Makes the error of the last acquisition describe the whole call.
    fn explain(&self, error: AcquireError) -> AcquireError {
        let limit = match error.attempt().and_then(Attempt::limit) {
            Some(WaitLimit::Attempts(attempts)) => Some(WaitLimit::Attempts(attempts)),
            _ => (!self.wait.is_zero()).then_some(WaitLimit::Time(self.wait)),
        };
        error.ended_by(limit, self.now().since(self.started))
    }

    fn occupied(&self) -> AcquireError {
        Attempt {
            headline: Headline::Occupied,
            resource: Arc::clone(&self.resource.name),
            votes: Vec::new(),
            needed: 0,
            rounds: 0,
            waited: Duration::ZERO,
            held_here: true,
            limit: None,
        }
        .into_error()
    }

    /// Returns the argument of the work that begins now, and reports the run if it has no lock.
    pub(super) fn begin(&self, guard: Option<&Guard>) -> Option<Held> {
        if guard.is_none() {
            self.lock.report_unlocked_run();
        }
        guard.map(Guard::held)
    }

    /// Gives up the turn, and then the lock, whose next holder thus finds the turn free. The client completes a release
    /// that this does not wait for.
    pub(super) async fn leave(self, guard: Option<Guard>) {
        let limit = self.now().after(self.resource.terms.timing.node_timeout());
        // With a successor the lock will not be free anyway, and a timer would cost a good part of a handover.
        let is_last = !self.place.has_successor();
        drop(self.place);
        if is_last && let Some(guard) = guard {
            let outage = pin!(self.engine.health().until(Health::Outage));
            let timeout = pin!(async { alarm(&self.engine, limit).await });
            select(pin!(guard.release()), select(outage, timeout)).await;
        }
    }
}
