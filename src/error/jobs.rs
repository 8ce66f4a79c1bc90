//! The errors of jobs and elections.

use super::{AcquireError, ConfigError, Loss};

/// Why [`Job::run`](crate::Job::run) has no result.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum JobError {
    /// The lock was not acquired, and the work never started.
    #[error(transparent)]
    Acquire(#[from] AcquireError),
    /// The lock was lost before the run's done mark was confirmed. Another host may repeat the work.
    #[error("the lock was lost before the run was recorded: {0}{pointer}", pointer = .0.pointer_to_cause())]
    Lost(Loss),
    /// The work never started, for one of three reasons. No quorum could read the done mark (the record of the job's
    /// last run), or no quorum confirmed it for [`Job::mark_first`](crate::Job::mark_first), or the clocks of the
    /// nodes that answered disagree.
    #[error(
        "the job was not started: its done mark could not be read or confirmed, or the nodes' clocks disagree"
    )]
    Unavailable,
    /// The work succeeded, but no quorum confirmed the done mark. Unless the mark was stored all the same, another
    /// host may repeat the work.
    #[error("the job succeeded, but its done mark is not confirmed, so it may run again")]
    Unrecorded,
}

impl JobError {
    /// Whether another holder had the lock for the whole wait, which usually means that the job is
    /// still running on another host.
    #[must_use]
    pub fn is_contended(&self) -> bool {
        matches!(self, JobError::Acquire(error) if error.is_contended())
    }
}

/// Why [`Leader::publish`](crate::Leader::publish) failed.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PublishError {
    /// No quorum has confirmed the value. The client keeps rewriting it for as long as the term lasts.
    #[error("the value is not confirmed yet")]
    Unconfirmed,
    /// The term has ended.
    #[error("the leadership is lost: {0}")]
    Lost(Loss),
    /// The value cannot be stored. Nothing was sent.
    #[error(transparent)]
    Invalid(#[from] ConfigError),
}
