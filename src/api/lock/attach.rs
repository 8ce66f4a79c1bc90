//! Attaches or renews a ticket, and tries again while too few nodes can confirm its lease.
//!
//! The ticket's record is read only until a quorum has answered. Those reads are outside the engine's flow control, so
//! if each attempt repeated them, a burst of calls would keep the nodes too busy for any round.

use std::time::Duration;

use tokio::sync::{OnceCell, oneshot};

use super::Lock;
use crate::api::core::Core;
use crate::api::gate::Work;
use crate::api::guard::Guard;
use crate::api::refusal::refused;
use crate::api::retries::Retries;
use crate::api::ticket::{LeaseTicket, record};
use crate::engine::{Command, Renew};
use crate::error::AcquireError;
use crate::quorum::Wait;

impl Lock {
    /// Takes over the lease of `ticket`. Each attempt is a single try, so that the ticket does not hold up the client's
    /// other callers between two attempts.
    pub(crate) async fn attach(
        &self,
        core: &Core,
        ticket: &LeaseTicket,
    ) -> Result<Guard, AcquireError> {
        let verified = OnceCell::new();
        let attempt = || async {
            let mut secret = ticket.secret;
            secret.is_verified = *verified
                .get_or_try_init(|| record::verify(core, ticket))
                .await?;
            let work = Work::Unguarded(self.resource().into());
            let running = core.own_gate().admit(work)?;
            let guard = self.claim(Wait::For(Duration::ZERO), Some(&secret)).await?;
            Ok(guard.admitted_as(running))
        };
        let retries = Retries::new(core, core.settings().retry, self.wait_limit());
        retries.for_lease(ticket.ttl, attempt).await
    }

    /// Extends the lease of `ticket`, which this lock describes, and returns its validity.
    pub(crate) async fn renew(
        &self,
        core: &Core,
        ticket: &LeaseTicket,
    ) -> Result<Duration, AcquireError> {
        // invariant: the lock of a ticket has one part.
        let spec = self.parts()[0].spec(&self.overrides).map_err(refused)?;
        let checked = OnceCell::new();
        let check = || async {
            if record::verify(core, ticket).await? {
                record::refresh(core, ticket);
            }
            Ok::<_, AcquireError>(())
        };
        let attempt = || async {
            checked.get_or_try_init(check).await?;
            let (reply, outcome) = oneshot::channel();
            let (spec, secret) = (spec.clone(), ticket.secret);
            core.engine()?.send(Command::Renew(Box::new(Renew {
                spec,
                secret,
                reply,
            })));
            outcome.await.unwrap_or(Err(AcquireError::Closed))
        };
        let retries = Retries::new(core, core.settings().retry, self.wait_limit());
        let deadline = retries.for_lease(ticket.ttl, attempt).await?;
        Ok(deadline.since(core.source().clock.now()))
    }
}
