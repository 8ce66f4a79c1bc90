//! Why a call of a job did not run.

use std::fmt;
use std::time::SystemTime;

use humantime::format_rfc3339_seconds as rfc3339;

use super::LastRun;

/// What [`Job::run_or_skip`](crate::Job::run_or_skip) did.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "a skip may need to be reported"]
pub enum JobOutcome<T> {
    /// The work ran on this host, and returned this value.
    Ran(T),
    /// The work did not run.
    Skipped(Skip),
}

/// Describes why a call of a job was skipped, and the earlier run that made it unnecessary. `Display` explains it in
/// one line.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Skip {
    /// Why the call was skipped.
    pub reason: SkipReason,
    /// The tick of the earlier run: when its timer fired, or its scheduled time.
    pub tick: SystemTime,
    /// The last successful run. With [`Job::mark_first`](crate::Job::mark_first) it may be that of an
    /// earlier tick.
    pub last_run: Option<LastRun>,
    /// The earliest time at which a call runs the job again. `None` with [`Lock::once_for`](crate::Lock::once_for),
    /// where a call for any time after `tick` runs.
    pub next_due: Option<SystemTime>,
}

/// Why a call of a job was skipped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SkipReason {
    /// Another call has run this tick. This is the only reason that occurs while timers and runs are on time.
    SameTick,
    /// The call came between two ticks, too soon after the last run.
    TooSoon,
    /// A later tick has run, usually because this call waited behind a run that was stuck.
    Superseded,
    /// The job's last run is dated in the future, because of a wrong clock or a wrong time for
    /// [`Lock::once_for`](crate::Lock::once_for). The job stays suppressed until then, or until
    /// [`Client::forget_mark`](crate::Client::forget_mark).
    FutureMark,
    /// The last run under this lock name had another period or schedule. A name has one mark, so two jobs that share it
    /// suppress each other. This also occurs just after a job's schedule was changed.
    OtherSchedule,
}

impl Skip {
    /// Whether the call was skipped only because another host has run this tick. For a job on a timer, any other skip
    /// is worth reporting.
    #[must_use]
    pub fn is_expected(&self) -> bool {
        self.reason == SkipReason::SameTick
    }
}

impl fmt::Display for Skip {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let tick = rfc3339(self.tick);
        match self.reason {
            SkipReason::SameTick => write!(f, "the tick of {tick} is done"),
            SkipReason::TooSoon => write!(f, "it is too soon after the tick of {tick}"),
            SkipReason::Superseded => write!(f, "a later run, for the tick of {tick}, covers it"),
            SkipReason::FutureMark => write!(f, "its mark is in the future, at {tick}"),
            SkipReason::OtherSchedule => write!(
                f,
                "another schedule has run under this name, for the tick of {tick}"
            ),
        }?;
        if let Some(run) = self.last_run {
            let (started, finished) = (rfc3339(run.started), rfc3339(run.finished));
            write!(
                f,
                "; the last successful run was from {started} to {finished}"
            )?;
        }
        match self.next_due {
            Some(due) => write!(f, "; the next run is due from {}", rfc3339(due)),
            None => Ok(()),
        }
    }
}
