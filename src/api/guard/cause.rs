//! Asks the engine why a lock was lost.

use tokio::sync::oneshot;

use super::{Guard, Held};
use crate::engine::{Command, WeakClaim};
use crate::error::{LossCause, Observed};

impl Guard {
    /// What the client saw when it lost the lock, or `None` while the lock is held. The text names the cause, such as the
    /// nodes that were down or a pause of this process, and often a remedy. The log has the same text.
    ///
    /// # Cancel safety
    /// The call changes nothing.
    ///
    /// # Round trips
    /// None.
    ///
    /// # Examples
    ///
    /// ```
    /// # #[cfg(feature = "test-util")] {
    /// # futures::executor::block_on(async {
    /// use std::time::Duration;
    /// use quorumlock::Client;
    ///
    /// let lock = Client::in_memory(5).lock("job").ttl(Duration::from_secs(1));
    /// let guard = lock.auto_extend(false).acquire().await?;
    /// guard.lost().await;
    /// let cause = guard.loss_cause().await.unwrap();
    /// assert!(cause.to_string().contains("auto_extend is off"));
    /// # Ok::<(), quorumlock::AcquireError>(()) }).unwrap();
    /// # }
    /// ```
    pub async fn loss_cause(&self) -> Option<LossCause> {
        self.view().loss_cause().await
    }
}

impl Held {
    /// As [`Guard::loss_cause`]. A `Held` outlives its guard, so it also explains a loss that
    /// [`Lock::run`](crate::Lock::run) or [`Guard::release`] has returned.
    pub async fn loss_cause(&self) -> Option<LossCause> {
        let loss = self.loss()?;
        // The locks of a set end together. The one that was lost first has the cause.
        let mut cause = None;
        for claim in self.claims().filter(|claim| claim.hold.loss().is_some()) {
            match diagnose(claim).await {
                Some(found) if !found.is_secondary() => return Some(found),
                found => cause = cause.or(found),
            }
        }
        cause.or_else(|| Some(Observed::Plain(loss).into()))
    }

    /// For the command, which stops its job before the deadline. Says why a lock that is still held has not been
    /// extended, and is otherwise like [`Held::loss_cause`].
    #[cfg(feature = "_command")]
    #[doc(hidden)]
    pub async fn extension_obstacle(&self) -> Option<LossCause> {
        let soonest = self.claims().min_by_key(|claim| claim.hold.remaining())?;
        let obstacle = diagnose(soonest).await;
        self.loss_cause().await.or(obstacle)
    }
}

/// A caller may notice an expiry before the client's thread does, so the cause may have yet to be worked out.
async fn diagnose(claim: &WeakClaim) -> Option<LossCause> {
    if let Some(cause) = claim.hold.cause() {
        return Some(cause);
    }
    let (reply, diagnosis) = oneshot::channel();
    let hold = claim.id;
    claim.handle.send(Command::Diagnose { hold, reply });
    // The engine drops the channel if it has ended the lease meanwhile.
    diagnosis.await.ok().or_else(|| claim.hold.cause())
}
