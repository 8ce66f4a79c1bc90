//! Attaches a ticket, and tries again while too few nodes can confirm its lease.

use std::time::Duration;

use rand::Rng;

use super::Lock;
use crate::api::broadcast::Broadcaster;
use crate::api::core::Core;
use crate::api::guard::Guard;
use crate::api::ticket::LeaseTicket;
use crate::api::ticket_record;
use crate::error::{AcquireError, Vote, WaitLimit};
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
        let (started, wait, retry) = (nodes.now(), self.wait_limit(), core.settings().retry);
        let mut rounds = 0_u32;
        loop {
            let once = async {
                let mut secret = ticket.secret;
                secret.is_verified = ticket_record::verify(core, ticket).await?;
                self.claim(Wait::For(Duration::ZERO), Some(&secret)).await
            };
            let mut attempt = match once.await {
                Err(AcquireError::Unavailable(attempt)) => attempt,
                outcome => return outcome,
            };
            // A new client may not have reached the nodes that have the key. Such a round is no attempt.
            let connecting = Vote::Failed(Fault::not_connected_yet());
            if attempt.votes.iter().any(|node| node.vote == connecting)
                && nodes.now().since(started) < nodes.node_timeout * 2
            {
                nodes.sleep(nodes.node_timeout / 8).await?;
                continue;
            } else if wait.is_zero() {
                return Err(AcquireError::Unavailable(attempt));
            }
            let delay = retry.backoff(rounds, core.rng().next_u64());
            rounds = rounds.saturating_add(1);
            (attempt.rounds, attempt.waited) = (rounds, nodes.now().since(started));
            attempt.limit = match retry.attempts {
                Some(most) if rounds >= most.get() => Some(WaitLimit::Attempts(rounds)),
                _ => (attempt.waited >= wait).then_some(WaitLimit::Time(wait)),
            };
            if attempt.limit.is_some() {
                return Err(AcquireError::Unavailable(attempt));
            }
            nodes.sleep(delay.min(wait - attempt.waited)).await?;
        }
    }
}
