//! The label of a run, and the end of the run: releasing the lock, or keeping it for `--at-least`.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

use quorumlock::{Client, Guard, JobError, JobRun, Label, Loss, ReleaseError};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout, timeout_at};

use super::super::causes::explained;
use super::super::holder::Holder;
use super::super::out::Out;
use super::plan::Plan;
use super::signals::Signals;

/// The longest time for which the command tries to release its lock.
const MAX_RELEASE_TIME: Duration = Duration::from_secs(10);

/// How long the command waits for slow nodes after the job has finished. A key that stays on a slow node expires with
/// its TTL.
const CLEANUP_TIMEOUT: Duration = Duration::from_millis(300);

/// The cleanup timeout after a signal, when the user expects a quick exit.
const SIGNAL_CLEANUP_TIMEOUT: Duration = Duration::from_millis(150);

/// The label is written only after this delay. A shorter run writes no label, and so need not wait to delete it.
const LABEL_DELAY: Duration = Duration::from_millis(100);

/// The label of this run. The library refreshes it while the lock is held.
pub(super) struct RunLabel {
    /// Set when the label is first written.
    label: Arc<OnceLock<Label>>,
    writer: Option<JoinHandle<()>>,
    holder: Holder,
}

impl RunLabel {
    /// Starts a background task that writes the label, so that supervision of the child does not wait for the write.
    pub(super) async fn start(plan: &Plan<'_>, guard: &Guard) -> Self {
        let holder = Holder::here(plan.args.label.as_deref(), plan.program.as_deref());
        let label = Arc::new(OnceLock::new());
        let writer = plan.client.label(guard).await.ok().map(|new| {
            let text = holder.to_label();
            let label = Arc::clone(&label);
            tokio::spawn(async move {
                tokio::time::sleep(LABEL_DELAY).await;
                label.get_or_init(|| new).write(&text).await;
            })
        });
        RunLabel {
            label,
            writer,
            holder,
        }
    }

    pub(super) fn stop(&self) {
        if let Some(writer) = &self.writer {
            writer.abort();
        }
    }

    async fn remove(&self) {
        if let Some(label) = self.label.get() {
            label.remove().await;
        }
    }
}

/// Records the successful `run` of a scheduled job, if there is one, and then ends the hold. Returns the cause if the
/// lock turns out to be lost.
///
/// The job has ended under its lock. So if the lease runs out or a signal arrives before the mark is stored, that is
/// only reported, and the nodes are not waited for again.
pub(super) async fn record_and_release(
    plan: &Plan<'_>,
    run: Option<Box<JobRun>>,
    guard: Guard,
    run_label: &RunLabel,
    signals: &mut Signals,
    out: Out,
) -> Option<Loss> {
    if let Some(run) = run {
        // A signal that was meant for the job must not cost its mark on healthy nodes.
        let signal = async {
            tokio::time::sleep(plan.node_timeout).await;
            signals.next_ending(plan.args.signal_main).await
        };
        let recorded = tokio::select! {
            recorded = run.finish(&guard) => recorded,
            _ = signal => Err(JobError::Unrecorded),
        };
        if let Err(error) = recorded {
            let text = explained(JobError::Unrecorded, &plan.client).await;
            out.report("unconfirmed", text);
            drop(guard);
            clean_up(&plan.client, run_label).await;
            return match error {
                JobError::Lost(loss) if !matches!(loss, Loss::Expired | Loss::MaxHold) => {
                    Some(loss)
                }
                _ => None,
            };
        }
    }
    release_or_leave(plan, guard, run_label, signals, out).await
}

/// Releases the lock, or leaves it to expire if `--at-least` has time left. Returns the cause if the lock turns out to
/// be lost.
async fn release_or_leave(
    plan: &Plan<'_>,
    guard: Guard,
    run_label: &RunLabel,
    signals: &mut Signals,
    out: Out,
) -> Option<Loss> {
    let left = guard.minimum_left();
    if !left.is_zero() {
        let holder = run_label
            .holder
            .clone()
            .done_until(SystemTime::now() + left);
        // `leave` gets a zero duration, because the minimum hold time from `--at-least` already determines the expiry.
        let label = holder.to_label();
        return match plan.client.leave(guard, Duration::ZERO, &label).await {
            Ok(_) => None,
            Err(quorumlock::ExtendError::Lost(loss)) => Some(loss),
            Err(error) => {
                let text = format!("lock {} may be free before its time: {error}", plan.name());
                out.report("unconfirmed", text);
                None
            }
        };
    }
    let loss = released(plan, guard, signals, out).await;
    clean_up(&plan.client, run_label).await;
    loss
}

/// Cancels the minimum hold time of `--at-least` when the child never started, so that another host can do the work.
pub(super) async fn waive_minimum(guard: &Guard) {
    if !guard.minimum_left().is_zero() {
        // Lowering the minimum sends no request, and fails only if the lock is already lost.
        let _ = guard.keep_at_least(Duration::ZERO).await;
    }
}

/// Releases the lock and closes the client when the child never started.
pub(super) async fn release(plan: &Plan<'_>, guard: Guard, signals: &mut Signals, out: Out) {
    waive_minimum(&guard).await;
    released(plan, guard, signals, out).await;
    let _ = timeout(CLEANUP_TIMEOUT, plan.client.close()).await;
}

/// Releases the lock, and keeps trying while its lease lasts. Returns the cause if the lock turns out to be lost.
///
/// The release may wait behind an extension that is stuck in the network. If the process exited, the kernel would still
/// deliver that extension, but answer its reply with a reset that discards the release. The lock would get a new TTL.
async fn released(plan: &Plan<'_>, guard: Guard, signals: &mut Signals, out: Out) -> Option<Loss> {
    let until = Instant::now() + guard.remaining().min(MAX_RELEASE_TIME);
    let error = match guard.release().await {
        Ok(()) => return None,
        Err(ReleaseError::Lost(loss)) => return Some(loss),
        Err(error) => error,
    };
    let (name, left) = (plan.name(), until.saturating_duration_since(Instant::now()));
    if !left.is_zero() {
        let text = format!("{error}; trying for up to {left:.1?} more, or until a signal arrives");
        out.report("unconfirmed", text);
    }
    let is_released = tokio::select! {
        _ = signals.next_ending(plan.args.signal_main) => false,
        outcome = timeout_at(until, plan.client.await_releases()) => outcome == Ok(true),
    };
    if is_released {
        out.report("released", format!("lock {name} is now released"));
    } else {
        let text = format!(
            "lock {name} may stay taken until its TTL ends, since its release is not confirmed"
        );
        out.report("unconfirmed", explained(text, &plan.client).await);
    }
    None
}

/// Deletes the remaining keys of a lock that counts as lost. If the job has ended within its grace, the lease is still
/// valid, and needs a release like any other.
pub(super) async fn close(
    plan: &Plan<'_>,
    guard: Guard,
    run_label: &RunLabel,
    signals: &mut Signals,
    out: Out,
) {
    if guard.minimum_left().is_zero() {
        released(plan, guard, signals, out).await;
    } else {
        drop(guard);
    }
    clean_up(&plan.client, run_label).await;
}

async fn clean_up(client: &Client, run_label: &RunLabel) {
    // Remove the label first, because a closed client cannot remove it.
    let both = async {
        run_label.remove().await;
        client.close().await
    };
    let _ = timeout(CLEANUP_TIMEOUT, both).await;
}

/// Deletes the keys of an acquisition that a signal has interrupted.
pub(super) async fn close_after_signal(client: &Client) {
    let _ = timeout(SIGNAL_CLEANUP_TIMEOUT, client.close()).await;
}
