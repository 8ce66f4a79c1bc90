//! A lease that goes to another guard by a ticket.
//!
//! ```text
//!   Held ─► tell_secret ─► a ticket ─► acquire, to `Adopt` ─► Held, here or by another client
//!                             ▲                                    │ the caller has gone
//!                             └─────────── detach_lease ◄──────────┘
//! ```

use tokio::sync::oneshot;

use super::acquire::Refusal;
use super::command::{HoldId, Secret};
use super::lease::Lease;
use super::meters::Meter;
use super::record::{LockId, State};
use super::round::Asking;
use super::{Engine, WaiterId, answer, forget};
use crate::clock::Instant;
use crate::error::Loss;
use crate::proto::OwnerToken;
use crate::quorum::{Quorum, Shortfall};

impl Engine {
    /// Tells the holder what proves its lease. With `detach` the lease is left as it is, for whoever has
    /// the secret to take over.
    pub(super) fn tell_secret(
        &mut self,
        hold: HoldId,
        detach: bool,
        reply: oneshot::Sender<Secret>,
        now: Instant,
    ) {
        let lock = LockId::of(hold.grant);
        let Some(lease) = self.lease_of(hold) else {
            return forget(reply);
        };
        let secret = Secret {
            owner: lease.owner,
            token: lease.token_of_holder(),
        };
        let valid = lease.hold.valid_until().is_some();
        if detach && (reply.is_closed() || !valid) {
            // Nobody takes it: it is released after all.
            forget(reply);
            return self.let_go(lock, Loss::Released, None, now);
        }
        if detach {
            self.detach_lease(hold, now);
        }
        answer(reply, secret);
    }

    /// Ends a lease and leaves its keys to whoever has the secret.
    pub(super) fn detach_lease(&mut self, hold: HoldId, now: Instant) {
        let lock = LockId::of(hold.grant);
        if self.lease_of(hold).is_some()
            && let Some(lease) = self.end_lease(lock, now)
        {
            lease.hold.end(Loss::Detached);
            let held = now.since(lease.since);
            self.meters.count(Meter::Released { held, lost: None });
            self.take_turn(lock, now);
            self.settle(lock);
        }
    }

    /// A caller with a ticket goes before all others. A single try whose turn it was hears of its round all
    /// the same.
    pub(super) fn overtake(&mut self, lock: LockId, caller: WaiterId, now: Instant) {
        let first = self.first(lock);
        let hasty = first.filter(|first| self.waiters[first].deadline <= now);
        if let Some(record) = self.locks.get_mut(lock) {
            record.overdue.extend(hasty);
            record.line.lead(caller, &mut self.waiters);
        }
    }

    /// A lease could not be taken over. That concerns those with its ticket, and tells the others nothing.
    pub(super) fn not_taken_over(
        &mut self,
        lock: LockId,
        owner: OwnerToken,
        refusal: Refusal,
        now: Instant,
    ) {
        let Some(record) = self.locks.get_mut(lock) else {
            return;
        };
        record.last = Some(Box::new(refusal));
        let callers: Vec<_> = record.line.iter(&self.waiters).collect();
        for caller in callers {
            let secret = self.waiters[&caller].kind.adopts();
            if secret.is_some_and(|secret| secret.owner == owner) {
                self.give_up(caller, now);
            }
        }
        let record = self.locks.get_mut(lock);
        let aside = record.is_some_and(|record| {
            record.last = None;
            record.aside
        });
        match aside {
            true => self.let_in(lock, now),
            false => self.take_turn(lock, now),
        }
    }

    /// Whether a lease with this token is held here, or is being taken over.
    pub(super) fn holds(&mut self, owner: OwnerToken) -> bool {
        let has = |lock: &super::Record| match &lock.state {
            // The lock's own record asks now, so only one without a name can have what is not shared.
            _ if !owner.is_shared() && !lock.aside => false,
            // After a downgrade it is shared, and the ticket does not know.
            State::Held(lease) => lease.owner.is(&owner) && lease.left_behind().is_none(),
            State::Asking(asking) => asking.owner.is(&owner),
            _ => false,
        };
        self.locks.iter_mut().any(|(_, lock)| has(lock))
    }
}

impl Lease {
    /// The hold, if its caller was gone before it arrived. That caller's `Detach` may still be queued behind
    /// another `Acquire` with the same ticket.
    pub(super) fn left_behind(&self) -> Option<HoldId> {
        (self.hold.loss() == Some(Loss::Detached)).then(|| self.id())
    }
}

impl Asking {
    /// Why the round has failed. A lease that is to be taken over is lost only where too many nodes do not
    /// have it.
    pub(super) fn shortfall(&self, why: Shortfall, quorum: Quorum) -> Shortfall {
        let lost = self.round.refused().len() > quorum.spare();
        match why {
            Shortfall::Contended if self.adopts && !lost => Shortfall::Unavailable,
            why => why,
        }
    }
}
