//! Limits the waits for the nodes after the job, once the command has been told to stop.
//!
//! A container runtime sends TERM only once, and KILL some seconds later. So a signal that was forwarded to the job
//! counts like one that arrives after the job's end.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use super::plan::Plan;
use super::signals::Signals;

/// The time for the mark and the release together. A signal does not shorten it, because that would cost a job its
/// mark on healthy nodes. Closing the client and writing the messages can take almost as long again, and the command
/// promises to exit within 3 s of its job.
const FINISH_TIME: Duration = Duration::from_millis(1500);

pub(super) struct StopLimit<'a> {
    signals: &'a mut Signals,
    is_daemon: bool,
    deadline: Instant,
}

impl<'a> StopLimit<'a> {
    /// Call this when the job has ended, or has failed to start.
    pub(super) fn start(plan: &Plan<'_>, signals: &'a mut Signals) -> Self {
        StopLimit {
            signals,
            is_daemon: plan.args.signal_main,
            deadline: Instant::now() + FINISH_TIME,
        }
    }

    pub(super) fn applies(&self) -> bool {
        self.signals.told_to_stop
    }

    /// Awaits `request`, or returns `None` once the command has been told to stop and [`FINISH_TIME`] is over.
    pub(super) async fn bound<T>(&mut self, request: impl Future<Output = T>) -> Option<T> {
        let limit = async {
            if !self.applies() {
                self.signals.next_ending(self.is_daemon).await;
                self.signals.told_to_stop = true;
            }
            sleep_until(self.deadline).await;
        };
        tokio::select! {
            // The request is started even if no time is left.
            biased;
            outcome = request => Some(outcome),
            () = limit => None,
        }
    }
}
