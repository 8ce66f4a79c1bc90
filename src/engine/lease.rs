//! While the lock is ours: extension (P7), loss (P8), and the next holder inside this client (P12).

use std::sync::Arc;
use std::time::Duration;

use thin_vec::ThinVec;
use tokio::sync::oneshot;

use super::command::{Claim, Handle, HoldId};
use super::extend::{ByHand, Extending};
use super::join::Joining;
use super::meters::Meter;
use super::record::{LockId, State};
use super::{Engine, Hold, Notice, Spec, answer};
use crate::clock::{Clock, Instant};
use crate::error::{ExtendError, Loss};
use crate::proto::{OwnerToken, Reply, RequestId};
use crate::quorum::{BLOCK, Cause, FencingToken, NodeSet, Presence, Schedule, Step, block_end};

/// A lease that stands. It may have several holders in turn, each with a [`Hold`] of its own.
pub(super) struct Lease {
    /// The request that granted it.
    pub(super) grant: RequestId,
    pub(super) owner: OwnerToken,
    /// The present holder's fencing token; zero without fencing. Holders use the numbers of a block
    /// in order (P9).
    pub(super) token: u64,
    /// The present holder's.
    pub(super) hold: Arc<Hold>,
    /// How many holders it has had before.
    pub(super) holder: u32,
    pub(super) schedule: Schedule,
    /// Where the key is known to be.
    pub(super) presence: Presence,
    /// When the key has expired on all nodes, unless it is extended.
    pub(super) gone: Instant,
    /// When the clock of the round that granted it started (P4).
    pub(super) started: Instant,
    /// Since when the present holder has it.
    pub(super) since: Instant,
    /// The nodes that have not answered the round yet.
    pub(super) silent: NodeSet,
    /// Taken over with a ticket: nothing is known of the numbers that its grant owns.
    pub(super) adopted: bool,
    pub(super) extension: Option<Box<Extending>>,
    /// Who wants to know when so little is left of the validity; the most last.
    pub(super) warnings: ThinVec<(Duration, oneshot::Sender<()>)>,
    /// Further extensions that the holder asks for, one after another.
    pub(super) by_hand: Option<Box<ByHand>>,
    /// It is becoming a part of a set.
    pub(super) joining: Option<Box<Joining>>,
}

impl Lease {
    pub(super) fn next_due(&self) -> Instant {
        let next = self.warnings.last();
        let warning = next.map(|(before, _)| self.schedule.deadline().before(*before));
        self.schedule.due().min(warning.unwrap_or(Instant::FAR))
    }

    /// Names the part of the present holder.
    pub(super) fn id(&self) -> HoldId {
        HoldId {
            grant: self.grant,
            holder: self.holder,
        }
    }

    /// The claim of the present holder.
    pub(super) fn claim(&self, handle: Handle) -> Claim {
        Claim {
            id: self.id(),
            token: self.token_of_holder(),
            hold: Arc::clone(&self.hold),
            handle,
            spent: false,
            leaves: false,
        }
    }

    pub(super) fn token_of_holder(&self) -> FencingToken {
        let token = FencingToken::from_u64(self.token);
        match self.owner.is_shared() {
            true => token.shared(),
            false => token,
        }
    }

    /// The next holder has it, on its own terms.
    pub(super) fn pass_on(&mut self, spec: Spec, clock: Clock, now: Instant) {
        self.holder += 1;
        let (extends, max_hold) = (spec.terms.extend_every.is_some(), spec.terms.max_hold);
        self.schedule.handed_over(now, extends, max_hold);
        self.hold = Arc::new(Hold::new(spec, clock, &self.schedule));
    }

    /// The holder has lost it: whatever it waits for ends with that.
    fn refuse_extensions(&mut self, loss: Loss) {
        for (_, reply) in std::mem::take(&mut self.warnings) {
            answer(reply, ());
        }
        let present = self.extension.as_mut().and_then(|it| it.reply.take());
        let further = self.by_hand.take().into_iter().flat_map(|it| *it);
        for reply in present.into_iter().chain(further.map(|(_, reply)| reply)) {
            answer(reply, Err(ExtendError::Lost(loss)));
        }
    }

    /// Tells the holder that the extensions it has queued are unconfirmed.
    pub(super) fn fail_queued_extensions(&mut self) {
        let waiting = self.by_hand.take().into_iter().flat_map(|it| *it);
        waiting.for_each(|(_, reply)| answer(reply, Err(ExtendError::Unconfirmed)));
    }

    /// The last number of the block that the token is in.
    pub(super) fn block_end(&self) -> Option<u64> {
        (self.token > 0).then(|| block_end(self.token))
    }
}

impl Engine {
    /// Takes a lease out: nothing is extended any more.
    pub(super) fn end_lease(&mut self, lock: LockId, now: Instant) -> Option<Box<Lease>> {
        let record = self.locks.get_mut(lock)?;
        let mut lease = match std::mem::replace(&mut record.state, State::Free) {
            State::Held(lease) => lease,
            other => {
                record.state = other;
                return None;
            }
        };
        self.held -= 1;
        lease.refuse_extensions(lease.hold.loss().unwrap_or(Loss::Released));
        if let Some(extension) = lease.extension.take().filter(|it| !it.decided) {
            let took = now.since(extension.votes.started());
            self.admission.ended(took, self.rules.node_timeout);
        }
        Some(lease)
    }

    /// The lease of `hold`, if that is the present holder's.
    pub(super) fn lease_of(&mut self, hold: HoldId) -> Option<&mut Lease> {
        let lease = self.lease(LockId::of(hold.grant))?;
        (lease.id() == hold).then_some(lease)
    }

    pub(super) fn lease(&mut self, lock: LockId) -> Option<&mut Lease> {
        match &mut self.locks.get_mut(lock)?.state {
            State::Held(lease) => Some(lease),
            _ => None,
        }
    }

    /// Looks what is due for a lease: the deadline first, then the extension (P5).
    pub(super) fn look_at_lease(&mut self, lock: LockId, now: Instant) {
        let Some(lease) = self.lease(lock) else {
            return;
        };
        let left = lease.schedule.deadline().since(now);
        let due = |warnings: &[(Duration, _)]| warnings.last().is_some_and(|it| it.0 >= left);
        while due(&lease.warnings)
            && let Some((_, reply)) = lease.warnings.pop()
        {
            answer(reply, ());
        }
        match lease.schedule.step(now) {
            Step::Lost(Cause::Expired) => self.lose(lock, Loss::Expired, now),
            Step::Lost(Cause::MaxHold) => self.lose(lock, Loss::MaxHold, now),
            Step::Extend => {
                let late = now.since(lease.schedule.due());
                let deadline = lease.schedule.deadline();
                lease.schedule.begin();
                self.meters.count(Meter::Extending { late });
                self.admission.extend(lock, deadline);
            }
            Step::Sleep(_) => {}
        }
    }

    /// Tells the holder once less than `before` is left, or the lease has ended.
    pub(super) fn warn(
        &mut self,
        hold: HoldId,
        before: Duration,
        reply: oneshot::Sender<()>,
        now: Instant,
    ) {
        let lock = LockId::of(hold.grant);
        if let Some(lease) = self.lease_of(hold) {
            let warnings = &mut lease.warnings;
            if warnings.len() == warnings.capacity() {
                // Nobody waits for some of them any more. With room for as many again, this is rare.
                warnings.retain(|(_, reply)| !reply.is_closed());
                warnings.reserve(warnings.len() + 4);
            }
            let place = warnings.partition_point(|(other, _)| *other <= before);
            warnings.insert(place, (before, reply));
            self.look_at_lease(lock, now);
            self.settle(lock);
        } else {
            answer(reply, ());
        }
    }

    /// The lease is over before its holder let go. No node needs to say so (P8).
    pub(super) fn lose(&mut self, lock: LockId, loss: Loss, now: Instant) {
        let Some(lease) = self.lease(lock) else {
            return;
        };
        let hold = Arc::clone(&lease.hold);
        hold.end(loss);
        let loss = hold.loss().unwrap_or(loss);
        let resource = hold.spec().resource().into();
        self.notice(Notice::Lost { resource, loss });
        self.let_go(lock, loss, None, now);
    }

    /// An answer to a round that has its quorum already.
    pub(super) fn answered_late(&mut self, lock: LockId, node: usize, reply: &Reply, now: Instant) {
        let counted = self.nodes.counted(now).contains(node);
        let Some(lease) = self.lease(lock) else {
            return;
        };
        let after = now.since(lease.started);
        lease.silent.remove(node);
        if let Reply::Granted { .. } | Reply::Renewed = reply {
            let until = lease.hold.spec().terms.timing.deadline(lease.started);
            lease.presence.found(node);
            lease.presence.stands(node, until, counted, now);
        }
        self.meters.count(Meter::NodeAnswered { node, after });
        self.count_margin(lock, now);
    }

    /// Once all nodes have had their say on a grant: how many are sound beyond those that it takes? One or two
    /// nodes have none to lose.
    pub(super) fn count_margin(&mut self, lock: LockId, now: Instant) {
        let answered = |lease: &mut Lease| lease.silent.is_empty();
        if self.quorum.spare() > 0 && self.lease(lock).is_some_and(answered) {
            let margin = self.nodes.sound(now).saturating_sub(self.quorum.needed());
            self.meters.count(Meter::Margin(margin));
        }
    }

    /// Hands the lease to the next caller of this client, without asking the nodes. `false` where it
    /// must be released instead, and nothing has changed.
    ///
    /// The next holder must have asked on the same terms, and the lease must extend itself: else the
    /// caller would get the rest of a TTL instead of a whole one.
    pub(super) fn hand_over(&mut self, lock: LockId, now: Instant) -> bool {
        let clock = self.clock.clone();
        // The turn may have begun long ago.
        let now = now.max(clock.now());
        let heir = self.heir(lock, now).and_then(|first| {
            let waiter = self.waiters.get(&first)?;
            let heir = waiter.kind.adopts().is_none() && !waiter.spec.shared;
            heir.then(|| (first, waiter.spec.clone()))
        });
        let (Some((first, spec)), Some(lease)) = (heir, self.lease(lock)) else {
            return false;
        };
        let (mine, theirs) = (&lease.hold.spec().terms, &spec.terms);
        let same = mine.timing == theirs.timing && mine.extend_every == theirs.extend_every;
        let within = lease.holder < mine.cohort.max_handoffs
            && now < lease.started.after(mine.cohort.max_time)
            && !lease.adopted
            // Extended by hand for longer: whoever is next did not ask for so much.
            && lease.gone <= theirs.timing.gone(now)
            // Each holder has one of the numbers that the grant owns, but for the last.
            && (lease.token == 0 || (lease.token + 1) % BLOCK != 0);
        let sound = lease.schedule.is_sound(now, &mine.timing);
        if !(same && within && sound && mine.extend_every.is_some()) {
            return false;
        }
        lease.hold.end(Loss::Released);
        lease.refuse_extensions(Loss::Released);
        lease.token += u64::from(lease.token > 0);
        let held = now.since(std::mem::replace(&mut lease.since, now));
        lease.pass_on(spec, clock, now);
        self.meters.count(Meter::Released { held, lost: None });
        self.meters.count(Meter::HandedOver);
        self.meters.count(Meter::Held);
        self.deliver(lock, first, 0, now);
        self.settle(lock);
        true
    }

    /// `node` has lost its keys, or is another process: what it said of ours means nothing now.
    pub(super) fn forget_keys(&mut self, node: usize) {
        for (_, lease) in self.locks.leases() {
            lease.presence.forget(node);
            if let Some(extension) = &mut lease.extension {
                extension.intact.remove(node);
            }
        }
    }

    /// `node` is down, and will not answer what it was asked.
    pub(super) fn give_up_answers(&mut self, node: usize) {
        for (_, lease) in self.locks.leases() {
            lease.presence.heard(node);
        }
    }
}
