//! What a client does with a ticket: attach its lease, renew it, or release it (P40).

use std::time::Duration;

use super::client::Client;
use super::guard::Guard;
use super::lock::Lock;
use super::refusal::refused;
use super::ticket::{LeaseTicket, release};
use crate::config::{check_resource, check_shared};
use crate::error::{AcquireError, AttachError, ReleaseError, ReleaseTicketError, RenewTicketError};

impl Client {
    /// Takes over a lease that [`Guard::detach`] detached, in this or another
    /// process. The new guard holds it for the ticket's TTL, and extends it unless `auto_extend` is off.
    ///
    /// While too few nodes answer, the call tries again as [`Lock::acquire`] does, within the settings `wait` and
    /// `retry.attempts`, and for at most the ticket's TTL. It does not wait for a lease that has ended.
    ///
    /// # Errors
    /// [`AttachError::Lost`] if the lease has ended, or if this client already holds it. [`AttachError::Unavailable`]
    /// if no quorum confirmed the lease in time; the ticket stays valid then.
    /// [`AttachError::Other`] with [`AcquireError::Rejected`] if
    /// the ticket's fencing token differs from the token that the lease had at `detach`.
    ///
    /// It is not an error if two clients attach the same ticket. Both guards then hold the same lease, and the release
    /// of either guard ends the lease.
    ///
    /// # Cancel safety
    /// Dropping the future leaves the lease with the ticket's owner.
    ///
    /// # Round trips
    /// Two on Redis: a read of the fencing token that `detach` stored, and an extension that does not restore missing
    /// keys. If no token is stored, the extension also reads the fencing register, which has the highest token granted.
    ///
    /// # Examples
    ///
    /// ```
    /// # #[cfg(feature = "test-util")] {
    /// # futures::executor::block_on(async {
    /// use quorumlock::Client;
    ///
    /// let client = Client::in_memory(5);
    /// let ticket = client.lock("seat/12a").acquire().await?.detach().await?;
    /// let guard = client.attach(&ticket).await?;
    /// if let Err(error) = guard.release().await {
    ///     eprintln!("{error}");
    /// }
    /// assert!(client.attach(&ticket).await.is_err());
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// # }
    /// ```
    pub fn attach(
        &self,
        ticket: &LeaseTicket,
    ) -> impl Future<Output = Result<Guard, AttachError>> + use<> {
        let (client, ticket) = (self.clone(), ticket.clone());
        async move {
            Ok(client
                .lock_of(&ticket)
                .attach(client.core(), &ticket)
                .await?)
        }
    }

    /// Gives the lease of `ticket` a whole TTL again, and returns for how long it is valid now. The ticket stays the
    /// same. A renewal never shortens a lease, and never revives one that has ended.
    ///
    /// Any number of tasks and processes may renew and release one ticket at once. While too few nodes answer, the call
    /// tries again within the settings `wait` and `retry.attempts`, and for at most the ticket's TTL.
    ///
    /// **The lease can end while the call is still trying.** So stop the work when the last returned validity is over,
    /// as the heartbeat in the repository's `docs/switching.md` does.
    ///
    /// Unlike a guard, a renewal does not restore the key on a node that has lost it. To restore it before another node
    /// is replaced, call [`Client::attach`], [`Guard::extend`] and [`Guard::detach`].
    ///
    /// # Errors
    /// [`RenewTicketError::Lost`] if the lease has ended, and [`RenewTicketError::Unavailable`] if no quorum confirmed it
    /// in time. [`RenewTicketError::Other`] as for [`Client::attach`].
    ///
    /// # Cancel safety
    /// If the future is dropped, the lease is renewed or keeps its expiry.
    ///
    /// # Round trips
    /// Two: a read of the fencing token that `detach` stored, and the extension.
    ///
    /// # Examples
    ///
    /// ```
    /// # #[cfg(feature = "test-util")] {
    /// # futures::executor::block_on(async {
    /// # let client = quorumlock::Client::in_memory(5);
    /// let ticket = client.lock("seat/12a").acquire().await?.detach().await?;
    /// let validity = client.renew_ticket(&ticket).await?;
    /// assert!(validity > std::time::Duration::from_secs(5));
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// # }
    /// ```
    #[doc(alias("extend", "refresh"))]
    pub fn renew_ticket(
        &self,
        ticket: &LeaseTicket,
    ) -> impl Future<Output = Result<Duration, RenewTicketError>> + use<> {
        let (client, ticket) = (self.clone(), ticket.clone());
        async move {
            let lock = client.lock_of(&ticket).auto_extend(false);
            Ok(lock.renew(client.core(), &ticket).await?)
        }
    }

    /// Ends the lease of `ticket`, and never that of a later holder. It is enough that a quorum of nodes answers, with
    /// or without the key. A guard that has attached the ticket loses the lock. If it belongs to another client, it
    /// learns of that only at its next extension, and the lock may have a new holder before then.
    ///
    /// Returns `false` if the nodes show that the lease had already ended, by expiry or by another release. That is not
    /// an error, so the call can be repeated, also by several processes at once. While nodes are down, `true` does not
    /// prove that the lease lasted until now.
    ///
    /// # Errors
    /// [`ReleaseTicketError::Unconfirmed`] if no quorum answered, within the time that [`Guard::release`] allows.
    ///
    /// # Cancel safety
    /// Once the future has been polled, the release continues if it is dropped.
    ///
    /// # Round trips
    /// One.
    ///
    /// # Examples
    ///
    /// ```
    /// # #[cfg(feature = "test-util")] {
    /// # futures::executor::block_on(async {
    /// # let client = quorumlock::Client::in_memory(5);
    /// let ticket = client.lock("seat/12a").acquire().await?.detach().await?;
    /// assert!(client.release_ticket(&ticket).await?);
    /// assert!(!client.release_ticket(&ticket).await?);
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// # }
    /// ```
    #[doc(alias("unlock"))]
    pub fn release_ticket(
        &self,
        ticket: &LeaseTicket,
    ) -> impl Future<Output = Result<bool, ReleaseTicketError>> + use<> {
        let (client, ticket) = (self.clone(), ticket.clone());
        async move {
            let invalid = |error| AcquireError::Invalid(refused(error));
            check_resource(&ticket.resource).map_err(invalid)?;
            if ticket.secret.owner.is_shared() {
                check_shared(client.core().settings()).map_err(invalid)?;
            }
            let outcome = release::start(client.core(), &ticket)?.await;
            match outcome.map_err(|_| AcquireError::Closed)? {
                Ok(()) => Ok(true),
                Err(ReleaseError::Lost(_)) => Ok(false),
                Err(ReleaseError::Unconfirmed {
                    confirmed, needed, ..
                }) => Err(ReleaseTicketError::Unconfirmed {
                    confirmed,
                    needed,
                    nodes: client.nodes().await,
                }),
            }
        }
    }

    fn lock_of(&self, ticket: &LeaseTicket) -> Lock {
        let mut lock = self.lock(&ticket.resource).ttl(ticket.ttl);
        // The client that issued the ticket has validated this TTL, and the lease already exists. So this client accepts
        // a TTL above its own `max_ttl`, even without the setting `long_leases`.
        if ticket.ttl > self.core().settings().max_ttl {
            lock = lock.long_leases(true);
        }
        if ticket.secret.owner.is_shared() {
            lock = lock.shared();
        }
        lock
    }
}
