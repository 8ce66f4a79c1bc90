//! Attaches a ticket, and tries again while too few nodes can confirm its lease.

use std::time::Duration;

use super::Lock;
use crate::api::broadcast::Broadcaster;
use crate::api::core::Core;
use crate::api::guard::Guard;
use crate::api::retries::Retries;
use crate::api::ticket::LeaseTicket;
use crate::api::ticket_record;
use crate::error::{AcquireError, Vote};
use crate::proto::Fault;
use crate::quorum::Wait;

impl Lock {
    /// Takes over the lease of `ticket`. Each attempt is a single try, so that the ticket does not hold up the client's
    /// other callers between two attempts.
    pub(crate) async fn attach(
        &self,
        core: &Core,
        ticket: &LeaseTicket,
    ) -> Result<Guard, AcquireError> {
        let nodes = Broadcaster::start(core)?;
        let connected_by = nodes.now().after(nodes.node_timeout * 2);
        let connecting = Vote::Failed(Fault::not_connected_yet());
        let once = || async {
            let mut secret = ticket.secret;
            secret.is_verified = ticket_record::verify(core, ticket).await?;
            self.claim(Wait::For(Duration::ZERO), Some(&secret)).await
        };
        let attempt = || async {
            loop {
                match once().await {
                    // A new client may not have reached the nodes that have the key. Such a round is no attempt.
                    Err(AcquireError::Unavailable(round))
                        if round.votes.iter().any(|node| node.vote == connecting)
                            && nodes.now() < connected_by => {}
                    outcome => return outcome,
                }
                nodes.sleep(nodes.node_timeout / 8).await?;
            }
        };
        let retries = Retries::new(core, core.settings().retry, self.wait_limit());
        retries.while_unavailable(attempt).await
    }
}
