//! Acquires a lock of any kind, and records the outcome in tracing spans.

use std::time::Duration;

use thin_vec::ThinVec;
use tracing::field::{self, Empty};
use tracing::{Instrument, Span, debug, debug_span};

use super::call::unfinished;
use super::{Lock, Names, Part, Target, all, any};
use crate::api::guard::Guard;
use crate::api::refusal::refused;
use crate::engine::{Acquired, Secret};
use crate::error::{AcquireError, Headline, Loss, RunError, Vote};
use crate::quorum::{NodeSet, Wait};

impl Lock {
    /// Not an `async fn`, whose future would hold two copies of the arguments in every waiting task.
    pub(super) fn claim(
        &self,
        wait: Wait,
        adopts: Option<&Secret>,
    ) -> impl Future<Output = Result<Guard, AcquireError>> {
        let is_single_try = wait == Wait::For(Duration::ZERO);
        async move {
            self.check_options().map_err(refused)?;
            let span = debug_span!(
                "acquire",
                resource = %self.names(),
                outcome = Empty,
                rounds = Empty,
                votes = Empty,
                wait = Empty,
                validity = Empty,
            );
            let mut on_cancel = CancelRecorder(Some(&span));
            let mut dropped = NodeSet::EMPTY;
            let (mut may_await_votes, mut may_shorten) = (true, true);
            let outcome = loop {
                let outcome = match &self.target {
                    Target::One(part) => 'one: {
                        let call = match span.in_scope(|| part.send(&self.overrides, wait, adopts))
                        {
                            Ok(call) => call,
                            Err(error) => break 'one Err(error),
                        };
                        call.await.map(|acquired| part.guard(acquired, &span))
                    }
                    // Boxed, so that the future of a plain lock stays small.
                    Target::All(parts) => {
                        Box::pin(
                            all::acquire(parts, &self.overrides, wait).instrument(span.clone()),
                        )
                        .await
                    }
                    Target::Any(pool) => {
                        Box::pin(any::acquire(pool, &self.overrides, wait).instrument(span.clone()))
                            .await
                    }
                    Target::Invalid(error) => Err(error.clone().into()),
                };
                if is_single_try && met_dropped_connection(&outcome, &mut dropped) {
                    continue;
                }
                if let Err(AcquireError::Unavailable(attempt)) = &outcome
                    && std::mem::take(&mut may_await_votes)
                    && Box::pin(self.await_votes(attempt)).await
                {
                    continue;
                }
                if let Err(AcquireError::Rejected(attempt)) = &outcome
                    && std::mem::take(&mut may_shorten)
                    && self.learn_session_limit(attempt)
                {
                    continue;
                }
                break outcome;
            };
            let outcome = match (outcome, &self.options) {
                (Ok(guard), Some(options)) => Ok(Box::pin(options.apply(guard)).await),
                (Err(AcquireError::Invalid(error)), _) => Err(refused(error).into()),
                (outcome, _) => outcome,
            };
            // Enter the span once more, because some subscribers take its last exit as its end.
            let _entered = span.enter();
            let outcome = outcome.and_then(still_held);
            on_cancel.0 = None;
            match &outcome {
                Ok(guard) if !span.is_disabled() => {
                    span.record("outcome", "granted");
                    span.record("validity", field::debug(guard.remaining()));
                }
                Ok(_) => {}
                Err(error) => record_error(&span, error),
            }
            outcome
        }
    }
}

/// Whether an acquisition failed on a connection that had been idle, and that a proxy may have dropped. Such a failure
/// does not show that the node is down, so a single try is repeated. Connections time out at different times, so each node
/// may cause one repetition, and is then added to `known`.
fn met_dropped_connection(outcome: &Result<Guard, AcquireError>, known: &mut NodeSet) -> bool {
    let Err(AcquireError::Unavailable(attempt)) = outcome else {
        return false;
    };
    let before = *known;
    for (index, node) in attempt.votes().iter().enumerate() {
        if matches!(&node.vote, Vote::Failed(fault) if fault.is_after_idle()) {
            known.insert(index);
        }
    }
    *known != before
}

/// Returns the guard, or an error if the lock was lost between the grant and its delivery to the caller.
fn still_held(guard: Guard) -> Result<Guard, AcquireError> {
    match guard.loss() {
        None => Ok(guard),
        Some(Loss::Closed) => Err(AcquireError::Closed),
        Some(_) => Err(unfinished(&guard.resource().into(), Headline::TooSlow)),
    }
}

impl Part {
    fn guard(&self, acquired: Acquired, span: &Span) -> Guard {
        if !span.is_disabled() {
            span.record("rounds", acquired.rounds);
            span.record("votes", acquired.votes);
            span.record("wait", field::debug(acquired.waited));
        }
        Guard::new(self.held(acquired.claim), ThinVec::new())
    }
}

/// Records the outcome "cancelled" in the span when it is dropped. A completed acquisition prevents that by setting the
/// field to `None`.
struct CancelRecorder<'a>(Option<&'a Span>);

impl Drop for CancelRecorder<'_> {
    fn drop(&mut self) {
        if let Some(span) = self.0 {
            span.in_scope(|| span.record("outcome", "cancelled"));
        }
    }
}

/// Records a failed acquisition. Contention is routine, so this logs at DEBUG only.
fn record_error(span: &Span, error: &AcquireError) {
    if span.is_disabled() {
        return;
    }
    span.record("outcome", outcome_name(error));
    if let Some(attempt) = error.attempt() {
        span.record("rounds", attempt.rounds());
        span.record("votes", attempt.granted());
        span.record("wait", field::debug(attempt.waited()));
    }
    debug!(parent: span, %error, "not acquired");
}

fn outcome_name(error: &AcquireError) -> &'static str {
    match error {
        AcquireError::Contended(_) => "contended",
        AcquireError::Unavailable(_) => "unavailable",
        AcquireError::Rejected(_) => "rejected",
        AcquireError::TooSlow(_) => "too_slow",
        AcquireError::Invalid(_) => "invalid",
        AcquireError::Thread(_) => "no_thread",
        AcquireError::Closed => "closed",
    }
}

pub(super) fn run_span(names: &Names<'_>) -> Span {
    debug_span!("run", resource = %names, outcome = Empty)
}

pub(super) fn record_run(span: &Span, error: Option<&RunError>) {
    match error {
        None => span.record("outcome", "done"),
        Some(RunError::Acquire(error)) => span.record("outcome", outcome_name(error)),
        Some(RunError::Lost(loss)) => span.record("outcome", field::display(loss)),
    };
}
