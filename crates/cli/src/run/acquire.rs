//! Waits until the lock is granted, the wait times out, or a signal arrives.

use std::convert::Infallible;
use std::future::pending;
use std::time::{Duration, Instant};

use futures::FutureExt;
use quorumlock::{
    AcquireError, ExtendError, FaultKind, Guard, JobError, JobRun, JobStart, NodeState, Skip,
    Status, WaitLimit,
};

use super::super::causes::missing_quorum;
use super::super::holder::{Holder, describe_holder};
use super::super::out::Out;
use super::super::progress::{LONG_WAIT, Progress, countdown};
use super::finish::waive_minimum;
use super::plan::{MAX_VOTE_WAIT, Plan};
use super::signals::{Signals, keep_from_new_threads};

/// The pause between two tries while too few nodes are connected. Such a try sends nothing.
const CONNECT_POLL: Duration = Duration::from_millis(100);

/// How nodes fail while a proxy or the network is still starting.
const UNREACHED: [FaultKind; 5] = [
    FaultKind::ConnectionRefused,
    FaultKind::ConnectionLost,
    FaultKind::Unreachable,
    FaultKind::Unresolved,
    FaultKind::Timeout,
];

/// The result of waiting for the lock.
pub(super) enum Outcome {
    /// The lock is held. For a scheduled job, the second field is the run to record after a success.
    Held(Guard, Option<Box<JobRun>>),
    /// The scheduled job is skipped, for example because it has already run for this scheduled time.
    Skipped(Skip),
    /// This signal arrived before the child could start. A lock that was just granted is not kept.
    Signal(i32),
    Failed(JobError),
}

pub(super) async fn wait_for_lock(plan: &Plan<'_>, signals: &mut Signals, out: Out) -> Outcome {
    let outcome = tokio::select! {
        biased;
        signal = signals.next_ending(plan.args.signal_main) => return Outcome::Signal(signal),
        outcome = keep_from_new_threads(acquire_and_keep(plan, out)) => outcome,
        never = explain(plan, out) => match never {},
    };
    // Yield once, so that the runtime delivers a signal that arrived together with the grant. The child must not start
    // once a signal has arrived.
    tokio::task::yield_now().await;
    match (
        signals.next_ending(plan.args.signal_main).now_or_never(),
        outcome,
    ) {
        (Some(signal), outcome) => {
            if let Ok(Outcome::Held(guard, _)) = outcome {
                waive_minimum(&guard).await;
            }
            Outcome::Signal(signal)
        }
        (None, Ok(outcome)) => outcome,
        (None, Err(error)) => Outcome::Failed(error),
    }
}

/// Says who holds the lock and how much longer the command will wait: continuously on a terminal, and otherwise once.
async fn explain(plan: &Plan<'_>, out: Out) -> Infallible {
    if let Some(progress) = Progress::start(out).filter(|_| !plan.args.quiet) {
        return progress
            .follow(async |waited| progress_line(plan, waited).await)
            .await;
    }
    tokio::time::sleep(LONG_WAIT).await;
    if !plan.args.quiet && !plan.once && !plan.args.skips_if_held() {
        let nodes = plan.client.nodes().await;
        let restarted = nodes.iter().filter(
            |node| matches!(node.state(), NodeState::Restarting { left } if *left <= MAX_VOTE_WAIT),
        );
        let needs_votes = 2 * restarted.count() >= nodes.len();
        let end = match plan.wait.map(|wait| wait.saturating_sub(LONG_WAIT)) {
            Some(_) if plan.waits_for_votes && needs_votes => {
                format!("waits up to {MAX_VOTE_WAIT:?} for their votes")
            }
            Some(Duration::ZERO) => "gives up now".to_owned(),
            left => match (left, &plan.attempts) {
                (Some(left), None) => format!("gives up in {left:.0?}"),
                (Some(left), Some((most, _))) => {
                    format!("gives up in {left:.0?}, or after attempt {most}")
                }
                (None, Some((most, _))) => format!("gives up after attempt {most}"),
                (None, None) => "waits for as long as it takes".to_owned(),
            },
        };
        report_holder(plan, out, "waiting", |holder| {
            format!("waiting for lock {}: {holder}; {end}", plan.name())
        })
        .await;
    }
    pending().await
}

async fn progress_line(plan: &Plan<'_>, waited: Duration) -> String {
    let limit = if plan.once {
        Some(plan.connect_wait)
    } else {
        plan.wait
    };
    let mut left = limit.and_then(|limit| limit.checked_sub(waited));
    let obstacle = match plan.client.ready().await {
        Ok(()) => obstacle(plan, blocking_lock(plan).await.as_ref()).await,
        Err(outage) => {
            // The wait for votes may outlast `wait`, and its message has a countdown of its own.
            if plan.waits_for_votes
                && outage
                    .retry_after()
                    .is_some_and(|time| time <= MAX_VOTE_WAIT)
            {
                left = None;
            }
            outage.to_string()
        }
    };
    let left = left.map(|left| format!(" ({} left)", countdown(left)));
    format!(
        "waiting for lock {}{}: {obstacle}",
        plan.name(),
        left.unwrap_or_default()
    )
}

/// Returns the status of the first requested lock that is held, or of the last one if none is held.
async fn blocking_lock(plan: &Plan<'_>) -> Option<Status> {
    let mut last = None;
    for part in plan.parts() {
        let status = plan.client.holder_status(&part).await.ok()?;
        let held = status.state.is_held();
        last = Some(status);
        if held {
            break;
        }
    }
    last
}

/// Names the lock's holder. If the lock is not held and too many nodes have failed, it names those instead.
async fn obstacle(plan: &Plan<'_>, status: Option<&Status>) -> String {
    let is_held = status.is_some_and(|status| status.state.is_held());
    match (status, missing_quorum(&plan.client).await) {
        (_, Some(causes)) if !is_held => causes,
        (Some(status), _) => describe_holder(status),
        (None, _) => "its holder is unknown".to_owned(),
    }
}

/// Prints a message that includes the [`obstacle`].
pub(super) async fn report_holder(
    plan: &Plan<'_>,
    out: Out,
    kind: &str,
    text: impl FnOnce(&str) -> String,
) {
    let status = blocking_lock(plan).await;
    let obstacle = obstacle(plan, status.as_ref()).await;
    let more = serde_json::json!({"holder": status.as_ref().and_then(Holder::of_status)});
    out.report_with(kind, text(&obstacle), more);
}

/// Warns if a configured `retry.attempts` has ended the wait that the command line asked for.
pub(super) fn warn_of_attempts(plan: &Plan<'_>, error: &AcquireError, out: Out) {
    if let (Some(wait), None) = (plan.args.wait(), &plan.args.attempts)
        && let (Some(attempt), Some((_, origin))) = (error.attempt(), &plan.attempts)
        && let Some(limit @ WaitLimit::Attempts(_)) = attempt.limit()
        && plan.wait.is_none_or(|wait| attempt.waited() < wait)
    {
        let text = format!(
            "{limit} ({origin}) ended the wait for lock {} after {:.1?}, despite --wait {wait}; \
             add --attempts unlimited to wait that long",
            plan.name(),
            attempt.waited()
        );
        out.report("warning", text);
    }
}

/// Acquires the lock, and extends it to the `--at-least` duration before the child starts. The minimum then holds even
/// if the nodes refuse writes when the child exits.
async fn acquire_and_keep(plan: &Plan<'_>, out: Out) -> Result<Outcome, JobError> {
    let outcome = acquire_if_due(plan).await?;
    if let (Outcome::Held(guard, _), Some(minimum)) = (&outcome, plan.args.at_least) {
        match guard.keep_at_least(minimum).await {
            Ok(()) => {}
            Err(ExtendError::Lost(loss)) => return Err(JobError::Lost(loss)),
            Err(error) => {
                let text = format!("lock {} may be free before its time: {error}", plan.name());
                out.report("unconfirmed", text);
            }
        }
    }
    Ok(outcome)
}

async fn acquire_if_due(plan: &Plan<'_>) -> Result<Outcome, JobError> {
    let keeps_without_wait = plan.args.at_least.is_some() && plan.args.wait().is_none();
    Ok(match &plan.call {
        Some(call) => match call.job.start().await? {
            JobStart::Due(guard, run) => Outcome::Held(guard, Some(run)),
            JobStart::Skipped(skip) => Outcome::Skipped(skip),
        },
        None if plan.once || plan.args.skips_if_held() || keeps_without_wait => {
            Outcome::Held(try_when_connected(plan).await?, None)
        }
        None => Outcome::Held(plan.lock.acquire().await?, None),
    })
}

/// Acquires the lock unless it is held. A try that could not reach the nodes says nothing about that, and is repeated.
async fn try_when_connected(plan: &Plan<'_>) -> Result<Guard, AcquireError> {
    let started = Instant::now();
    loop {
        let outcome = plan.lock.acquire_unless_held().await;
        let Err(AcquireError::Unavailable(attempt)) = &outcome else {
            return outcome;
        };
        let faults = attempt.votes().iter().filter_map(|node| node.vote.fault());
        let unreached = faults.filter(|kind| UNREACHED.contains(kind)).count();
        if 2 * unreached < attempt.votes().len() || started.elapsed() >= plan.connect_wait {
            return outcome;
        }
        tokio::time::sleep(CONNECT_POLL).await;
    }
}
