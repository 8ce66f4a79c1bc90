//! Starts the release of a lease of which the caller has only the ticket.

use tokio::sync::oneshot;

use super::LeaseTicket;
use crate::api::core::Core;
use crate::engine::Command;
use crate::error::{AcquireError, ReleaseError};
use crate::proto::key::lock_key;

/// Sends the release, which goes on if the receiver of its outcome is dropped.
pub(crate) fn start(
    core: &Core,
    ticket: &LeaseTicket,
) -> Result<oneshot::Receiver<Result<(), ReleaseError>>, AcquireError> {
    let (reply, outcome) = oneshot::channel();
    core.engine()?.send(Command::ReleaseTicket {
        key: lock_key(&core.settings().prefix, &ticket.resource).into(),
        owner: ticket.secret.owner,
        ttl: ticket.ttl,
        reply,
    });
    Ok(outcome)
}

/// The first ticket of a lease, on its way to the caller. If it is dropped there, nobody could ever release the lease,
/// so the drop does.
pub(crate) struct Undelivered<'a> {
    pub(crate) core: &'a Core,
    pub(crate) ticket: Option<LeaseTicket>,
}

impl Drop for Undelivered<'_> {
    fn drop(&mut self) {
        // A forked child has no engine yet, and must leave the lease to its parent.
        if let Some(ticket) = self.ticket.take()
            && self.core.running().is_some()
        {
            drop(start(self.core, &ticket));
        }
    }
}
