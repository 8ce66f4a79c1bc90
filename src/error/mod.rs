//! The error types: one small enum for each operation.
//!
//! An error's message already includes its [`Loss`], so `Error::source` does not return the loss again.

use std::sync::Arc;
use std::time::Duration;

mod attempt;
mod close;
mod config;
mod failures;
mod jobs;
mod limit;
mod loss_cause;
mod overload;
mod ready;
mod ticket;

pub use attempt::{Attempt, NodeVote, Vote};
pub(crate) use attempt::{Headline, Printable};
pub use close::CloseError;
pub use config::{ConfigError, Origin};
pub(crate) use failures::Failures;
pub use jobs::{JobError, PublishError};
pub use limit::WaitLimit;
pub use loss_cause::LossCause;
#[cfg(feature = "_command")]
pub use loss_cause::LossKind;
pub(crate) use loss_cause::Observed;
pub(crate) use overload::Overload;
pub use ready::ReadyError;
pub use ticket::{ReleaseTicketError, RenewTicketError};

/// Why a lock was not acquired.
///
/// Nothing is held after any of these errors: nodes that may have granted the lock are told to
/// release it.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AcquireError {
    /// Another caller, possibly of this client, holds the lock or is trying to get it. Try again later.
    #[error("{0}")]
    Contended(Box<Attempt>),
    /// Too few nodes answered and had a vote, so it is unknown whether the lock is held. All may have answered, if they
    /// have just restarted. Try again, and check the nodes. This is also the error of a client that was too overloaded
    /// to ask them, and its message then says so.
    #[error("{0}")]
    Unavailable(Box<Attempt>),
    /// Too many nodes refuse this client, because of wrong credentials, missing permissions, or because they are
    /// replicas. Trying again does not help until that is fixed. If a node has served this client before, and now
    /// refuses its credentials or has become a replica, the fault counts as temporary and the acquisition keeps
    /// waiting.
    #[error("{0}")]
    Rejected(Box<Attempt>),
    /// The lock was granted, but so late that less than `min_validity` was left. The TTL is too short
    /// for this network, or the process was paused.
    #[error("{0}")]
    TooSlow(Box<Attempt>),
    /// A setting of this lock cannot be used. Nothing was sent.
    #[error(transparent)]
    Invalid(#[from] ConfigError),
    /// The operating system could not start the client's thread.
    #[error(
        "could not start the client's thread: the process is out of threads or file descriptors"
    )]
    Thread(#[source] Arc<std::io::Error>),
    /// The client was closed.
    #[error("the client is closed")]
    Closed,
}

impl AcquireError {
    /// Each node's answer in the last round, or `None` if the call failed without a round.
    ///
    /// ```
    /// # #[cfg(feature = "test-util")] {
    /// # futures::executor::block_on(async {
    /// let lock = quorumlock::Client::in_memory(5).lock("");
    /// let error = lock.acquire().await.unwrap_err();
    /// assert!(error.attempt().is_none(), "a lock without a name: nothing was sent");
    /// # });
    /// # }
    /// ```
    #[must_use]
    pub fn attempt(&self) -> Option<&Attempt> {
        match self {
            AcquireError::Contended(attempt)
            | AcquireError::Unavailable(attempt)
            | AcquireError::Rejected(attempt)
            | AcquireError::TooSlow(attempt) => Some(attempt),
            AcquireError::Invalid(_) | AcquireError::Thread(_) | AcquireError::Closed => None,
        }
    }

    /// How long there will be no locks, if that is known: see [`Attempt::retry_after`].
    ///
    /// ```no_run
    /// # async fn example(lock: quorumlock::Lock) {
    /// if let Err(error) = lock.try_acquire().await
    ///     && let Some(left) = error.retry_after()
    /// {
    ///     println!("Retry-After: {}", left.as_secs() + 1);
    /// }
    /// # }
    /// ```
    #[must_use]
    pub fn retry_after(&self) -> Option<Duration> {
        self.attempt()?.retry_after()
    }

    /// Whether another holder had the lock, as opposed to a failure.
    #[must_use]
    pub fn is_contended(&self) -> bool {
        matches!(self, AcquireError::Contended(_))
    }

    /// Whether trying again later can help.
    ///
    /// ```
    /// assert!(!quorumlock::AcquireError::Closed.is_retryable());
    /// ```
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        matches!(
            self,
            AcquireError::Contended(_) | AcquireError::Unavailable(_) | AcquireError::TooSlow(_)
        )
    }
}

/// Why [`Client::attach`](crate::Client::attach) failed. The ticket can be used again, except after
/// [`AttachError::Lost`].
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AttachError {
    /// The lock has expired, was released, or belongs to another holder; or this client holds it
    /// already.
    #[error("{0}")]
    Lost(Box<Attempt>),
    /// Too few nodes could confirm the lease, or the database did not answer.
    #[error("{0}")]
    Unavailable(Box<Attempt>),
    /// Any other reason for which a lock cannot be acquired.
    #[error(transparent)]
    Other(AcquireError),
}

impl From<AcquireError> for AttachError {
    fn from(error: AcquireError) -> Self {
        match error {
            AcquireError::Contended(mut attempt) => {
                attempt.headline = Headline::LeaseEnded;
                AttachError::Lost(attempt)
            }
            AcquireError::Unavailable(attempt) => AttachError::Unavailable(attempt),
            other => AttachError::Other(other),
        }
    }
}

/// How a hold has ended. A [`LossCause`] says what led to that, and so does the warning `lock lost` in the log.
///
/// An operation that can fail for no other reason returns a `Loss` directly. Other operations that find the lock lost,
/// such as [`Guard::detach`], wrap it in their own error type.
///
/// [`Guard::detach`]: crate::Guard::detach
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
#[non_exhaustive]
pub enum Loss {
    /// The lease expired: no quorum extended it in time.
    #[error("the lease expired before it was extended")]
    Expired,
    /// The key is missing on so many nodes that no quorum holds it.
    #[error("the lock's key is gone")]
    Deleted,
    /// Another owner has the key on so many nodes that this holder cannot have a quorum.
    #[error("another owner holds the lock's key")]
    Taken,
    /// The nodes' clocks have gained on this machine's, by so much that the lease's keys may have expired.
    /// This machine was paused without its clock noticing, as happens to a suspended virtual machine; or the nodes'
    /// clocks were set forward; or they run faster than `drift.factor` allows. A smaller gain only shortens the lease.
    #[error(
        "the servers' clocks gained on this machine's: it was paused, they were set forward, or they run faster \
         than drift.factor allows (see `quorumlock check --drift`)"
    )]
    Frozen,
    /// The lock was held for the longest time allowed, the setting `max_hold`.
    #[error("the lock was held for as long as max_hold allows")]
    MaxHold,
    /// The holder released the lock.
    #[error("the lock was released")]
    Released,
    /// The holder detached the lease from its guard. The owner of the ticket may take the lease over.
    #[error("the lock was detached from its guard")]
    Detached,
    /// The client was closed.
    #[error("the client was closed")]
    Closed,
}

impl Loss {
    pub(crate) const ALL: [Loss; 8] = [
        Loss::Expired,
        Loss::Deleted,
        Loss::Taken,
        Loss::Frozen,
        Loss::MaxHold,
        Loss::Released,
        Loss::Detached,
        Loss::Closed,
    ];

    /// Whether the holder itself, or its client, ended the hold.
    pub(crate) fn is_own(self) -> bool {
        matches!(self, Loss::Released | Loss::Detached | Loss::Closed)
    }

    /// Ends the message of an error whose caller has no guard to ask for the [`LossCause`]. A `Loss` is `Copy`, and has
    /// no room for it.
    fn pointer_to_cause(self) -> &'static str {
        match self {
            Loss::Expired | Loss::Deleted | Loss::Taken => {
                "; the warning \"lock lost\" in the log names the cause"
            }
            _ => "",
        }
    }
}

/// Why [`Guard::release`](crate::Guard::release) failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ReleaseError {
    /// The lock was lost before it was released. Another client may have held it since then.
    #[error("the lock was lost before it was released: {0}{pointer}", pointer = .0.pointer_to_cause())]
    Lost(Loss),
    /// The lock was held to the end, but no quorum of nodes confirmed its release. The client keeps
    /// trying in the background. Until it succeeds, or the TTL is over, other clients may find the lock held.
    #[error("the release is not confirmed: {}", confirmations(*confirmed, *needed, *nodes))]
    Unconfirmed {
        /// How many nodes confirmed the release.
        confirmed: usize,
        /// How many confirmations are needed for a quorum.
        needed: usize,
        /// How many nodes are configured.
        nodes: usize,
    },
}

fn confirmations(confirmed: usize, needed: usize, nodes: usize) -> String {
    match nodes {
        1 => "the server failed or did not answer".to_owned(),
        // The verdict does not wait for the healthy nodes, once they are too few.
        _ => format!(
            "too many nodes failed or did not answer; {confirmed} of {nodes} have confirmed it so far, and {needed} are needed"
        ),
    }
}

/// Why [`Guard::extend`](crate::Guard::extend) failed.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ExtendError {
    /// No quorum confirmed the extension. The lock is still held, until its current deadline.
    #[error("the extension is not confirmed; the lock is held until its old deadline")]
    Unconfirmed,
    /// The lock is not held any more.
    #[error("the lock is lost: {0}")]
    Lost(Loss),
    /// The new TTL cannot be used, or the lock cannot be downgraded. Nothing was sent.
    #[error(transparent)]
    Invalid(#[from] ConfigError),
}

/// Why [`Guard::detach`](crate::Guard::detach) gave no ticket.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DetachError {
    /// The lock is not held any more.
    #[error("the lock is lost: {0}")]
    Lost(Loss),
    /// The guard holds several locks, or its TTL needs [`long_leases`](crate::Lock::long_leases). It is released.
    #[error(transparent)]
    Invalid(ConfigError),
}

impl From<Loss> for DetachError {
    fn from(loss: Loss) -> Self {
        DetachError::Lost(loss)
    }
}

/// Why [`Lock::run`](crate::Lock::run) has no result.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RunError {
    /// The lock was not acquired, and the work never began.
    #[error(transparent)]
    Acquire(#[from] AcquireError),
    /// The lock was lost while the work ran. The work was stopped, or its result was discarded.
    #[error("the lock was lost while the work ran: {0}{pointer}", pointer = .0.pointer_to_cause())]
    Lost(Loss),
}

impl RunError {
    /// Whether the work never started because another holder had the lock.
    #[must_use]
    pub fn is_contended(&self) -> bool {
        matches!(self, RunError::Acquire(error) if error.is_contended())
    }

    /// Whether trying again later can help. That includes a lost lock, unless `max_hold` or this client ended it.
    /// After a loss **some or all of the work may have been done**, so it must be safe to repeat.
    ///
    /// ```
    /// use quorumlock::{Loss, RunError};
    ///
    /// assert!(RunError::Lost(Loss::Expired).is_retryable());
    /// assert!(!RunError::Lost(Loss::MaxHold).is_retryable());
    /// ```
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        match self {
            RunError::Acquire(error) => error.is_retryable(),
            RunError::Lost(loss) => !loss.is_own() && *loss != Loss::MaxHold,
        }
    }

    /// How long there will be no locks, if that is known: see [`Attempt::retry_after`].
    #[must_use]
    pub fn retry_after(&self) -> Option<Duration> {
        match self {
            RunError::Acquire(error) => error.retry_after(),
            RunError::Lost(_) => None,
        }
    }
}
