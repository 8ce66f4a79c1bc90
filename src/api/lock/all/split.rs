//! Picks a winner when several callers try the same set of locks at once, and each gets only a part of it (P34).
//!
//! A refused caller cannot tell whether the lock belongs to a real holder, or to a competing try that is about to
//! release it. If all callers gave up at the first refusal, none would get the set. So a try gives up only when it is
//! refused while it holds no lock. A try that does hold locks releases them and tries again, because its locks may have
//! caused the competitors to give up.

use std::pin::pin;

use futures::future::{Either, select};
use tokio::sync::oneshot;

use super::{Member, try_missing};
use crate::api::lock::call::{Deadline, alarm};
use crate::engine::{AcquireKind, Command};
use crate::error::AcquireError;

/// Bounds the retries in tests that have stopped the clock. With a running clock, the time limit is reached first.
const MAX_PASSES: u32 = 16;

/// Retries a single try for a set, after the lock at index `refused` was refused with `error`.
pub(super) async fn resolve(
    members: &mut [Member<'_>],
    refused: usize,
    error: AcquireError,
    limit: &Deadline,
    set: &AcquireKind,
) -> Result<(), AcquireError> {
    if !members.iter().any(Member::is_held) {
        return Err(error);
    }
    // The whole try may take one node timeout. Connecting may have used that time up, so allow at least half a node
    // timeout from now.
    let node_timeout = members[refused].held.terms.timing.node_timeout();
    let began = limit.deadline().unwrap_or_else(|| limit.now());
    let end = limit.now().after(node_timeout / 2);
    let end = end.max(began.after(node_timeout));
    let timeout = alarm(&members[0].part.core.engine()?, end);
    let passes = pin!(retry(members, refused, error.clone(), limit, set));
    match select(passes, timeout).await {
        Either::Left((outcome, _)) => outcome,
        Either::Right(_) => Err(error),
    }
}

async fn retry(
    members: &mut [Member<'_>],
    mut refused: usize,
    mut error: AcquireError,
    limit: &Deadline,
    set: &AcquireKind,
) -> Result<(), AcquireError> {
    for pass in 0..MAX_PASSES {
        let (before, rest) = members.split_at_mut(refused);
        // Two tries in lockstep would swap their locks forever. To break the symmetry, a try that holds the locks
        // before the refused one keeps them while it requests the refused lock again, more often with each pass. The
        // first pass skips this step, so that a lock with a real holder is reported quickly.
        if pass > 0 && !before.is_empty() {
            release(rest).await;
            for _ in 0..2 * pass {
                match rest[0].acquire(limit, set).await {
                    Err(AcquireError::Contended(_)) => {}
                    outcome => {
                        outcome?;
                        break;
                    }
                }
            }
        }
        if !members[refused].is_held() {
            release(members).await;
            members[refused].acquire(limit, set).await?;
        }
        (refused, error) = match try_missing(members, limit, set).await? {
            None => return Ok(()),
            Some(refusal @ (_, AcquireError::Contended(_))) => refusal,
            Some((_, error)) => return Err(error),
        };
    }
    Err(error)
}

/// Releases the locks that `members` hold, and waits for the result of each release.
async fn release(members: &mut [Member<'_>]) {
    let mut confirmations = Vec::new();
    for claim in members.iter_mut().filter_map(|it| it.claim.take()) {
        let (reply, confirmation) = oneshot::channel();
        let (hold, reply) = (claim.id, Some(reply));
        claim.end(Command::Release { hold, reply });
        confirmations.push(confirmation);
    }
    for confirmation in confirmations {
        // A failed release is ignored: the key stays, and the next attempt reports the lock as held.
        let _ = confirmation.await;
    }
}
