//! Errors are truthful. `Contended` requires a recent holder, either in this process or reported by a server.
//! `Rejected`, `Invalid` and `Closed` never occur, since no injected fault justifies them.
//!
//! The swarm's faults can hold back any reply or notification, so "recent" means a whole TTL here. `refusals/` demands
//! a holder within a few round trips of the refusal.

use std::time::Duration;

use quorumlock::AcquireError;
use quorumlock::testing::world::ProcessId;

use super::Seen;

/// Checks the error of an acquire that started at `began`.
pub fn check(
    seen: &Seen,
    process: ProcessId,
    began: Duration,
    error: &AcquireError,
) -> Result<(), String> {
    match error {
        AcquireError::Contended(attempt) => {
            // The refusal may predate this acquire, because callers of one process share their rounds.
            let lately = began.saturating_sub(seen.longest);
            let refused = seen.world.last_refusal(process);
            let told = refused.is_some_and(|at| at >= lately);
            let held = seen.held.borrow().get(&process).copied();
            let held = held.is_some_and(|at| at >= began);
            // A partly acquired set has no guard yet, so ask the servers whether this process holds a lock.
            let granted = seen
                .world
                .servers_behind(process, seen.world.elapsed() - lately);
            let gathered = attempt.is_held_here() && granted > seen.world.nodes() / 2;
            match told || held || gathered {
                true => Ok(()),
                false => Err(format!(
                    "c{process}: contended, and nobody held it: {error}"
                )),
            }
        }
        AcquireError::Unavailable(_) | AcquireError::TooSlow(_) => Ok(()),
        other => Err(format!("c{process}: not for any fault there is: {other}")),
    }
}
