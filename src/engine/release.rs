//! Letting go: of a lock that was ours (P6), of what a round has set (P3), and of everything.

use std::sync::Arc;

use thin_vec::ThinVec;
use tokio::sync::oneshot;

use super::command::HoldId;
use super::meters::{Ended, Meter};
use super::record::{Line, LockId, State};
use super::round::Asking;
use super::{Engine, answer};
use crate::clock::Instant;
use crate::error::{AcquireError, Loss, ReleaseError};
use crate::proto::{Op, OwnerToken, Reply, RequestId};
use crate::quorum::NodeSet;

pub(super) type ReleaseReply = oneshot::Sender<Result<(), ReleaseError>>;

/// A release that waits to be sent, or for answers.
pub(super) struct Releasing {
    /// `None` before it is sent.
    id: Option<RequestId>,
    owner: OwnerToken,
    /// The nodes that it goes to.
    to: NodeSet,
    /// Until when its keys must be there, and when they must have expired.
    valid: Instant,
    until: Instant,
    deleted: NodeSet,
    /// Nothing of ours was there.
    absent: NodeSet,
    /// Those of them that could vote for somebody else (P10).
    free: NodeSet,
    failed: NodeSet,
    /// It takes a place among the jobs that are under way since then, until it is decided.
    job: Option<Instant>,
    /// Who wants to hear how it went, if anybody.
    reply: Option<ReleaseReply>,
    /// The lock was lost before it was released.
    lost: Option<Loss>,
}

/// The client is to end.
#[derive(Default)]
pub(super) struct Closing {
    replies: Vec<oneshot::Sender<usize>>,
    /// Releases that no quorum has confirmed.
    unconfirmed: usize,
}

impl Engine {
    /// The holder lets go: the lock is handed to the next caller, or released.
    pub(super) fn release(&mut self, hold: HoldId, reply: Option<ReleaseReply>, now: Instant) {
        // One that was lost has been released already, and its guard knows why it was lost.
        let lock = LockId::of(hold.grant);
        if self.lease_of(hold).is_none() {
            return;
        }
        if !self.hand_over(lock, now) {
            self.let_go(lock, Loss::Released, reply, now);
        } else if let Some(reply) = reply {
            // The next holder was woken first.
            answer(reply, Ok(()));
        }
    }

    /// Ends a lease and releases its keys, behind whatever was sent for them.
    pub(super) fn let_go(
        &mut self,
        lock: LockId,
        why: Loss,
        reply: Option<ReleaseReply>,
        now: Instant,
    ) {
        let Some(hold) = self.lease(lock).map(|lease| Arc::clone(&lease.hold)) else {
            return;
        };
        // Before anybody who waits for an extension is told why there is none.
        let lost_before = hold.loss();
        hold.end(why);
        let Some(lease) = self.end_lease(lock, now) else {
            return;
        };
        let held = now.since(lease.since);
        let lost = lease.hold.loss().filter(|loss| !loss.is_own());
        self.meters.count(Meter::Released { held, lost });
        // Those that were never asked need not hear of it while they are away.
        let to = lease.presence.touched().or(self.nodes.reachable());
        let releasing = Releasing {
            id: None,
            owner: lease.owner,
            to,
            valid: lease.schedule.deadline(),
            until: lease.gone,
            deleted: NodeSet::EMPTY,
            absent: NodeSet::EMPTY,
            free: NodeSet::EMPTY,
            failed: self.quorum.all().minus(to),
            job: Some(now),
            reply,
            lost: lost_before,
        };
        if let Some(record) = self.locks.get_mut(lock) {
            record.releases.push(releasing);
            self.releasing += 1;
            if let Some(rivals) = &mut record.rivals
                && rivals.unneeded_since < Instant::FAR
            {
                // Others may have the lock from now on.
                rivals.unneeded_since = now;
            }
        }
        self.admission.release(lock);
        self.take_turn(lock, now);
        self.settle(lock);
    }

    /// Takes back what a round may have set: on all nodes that were asked, but for those that refused.
    pub(super) fn roll_back(&mut self, lock: LockId, asking: &Asking, now: Instant) {
        let to = asking.round.owed();
        if asking.adopts || to.is_empty() {
            return;
        }
        let releasing = Releasing {
            id: None,
            owner: asking.owner,
            to,
            valid: now,
            until: asking.spec.terms.timing.gone(now),
            deleted: NodeSet::EMPTY,
            // The others were not asked, or have somebody else's.
            absent: self.quorum.all().minus(to),
            free: NodeSet::EMPTY,
            failed: NodeSet::EMPTY,
            job: None,
            reply: None,
            lost: None,
        };
        if let Some(record) = self.locks.get_mut(lock) {
            record.releases.push(releasing);
            self.releasing += 1;
        }
        self.send_release(lock, now);
    }

    /// Sends the first release of a lock that was not sent yet: each has its own job.
    pub(super) fn send_release(&mut self, lock: LockId, now: Instant) {
        let id = self.new_id(lock);
        let Some(record) = self.locks.get_mut(lock) else {
            return;
        };
        let Some(release) = record.releases.iter_mut().find(|it| it.id.is_none()) else {
            return;
        };
        release.id = Some(id);
        // Not since it was queued: that would seem to be the nodes' slowness.
        release.job = release.job.map(|_| now);
        let (owner, to, until) = (release.owner, release.to, release.until);
        let key = Arc::clone(&record.key);
        self.ask_nodes(to, id, &Op::Release { key, owner, until });
    }

    /// A node has answered a release.
    pub(super) fn released(
        &mut self,
        lock: LockId,
        id: RequestId,
        node: usize,
        reply: &Reply,
        now: Instant,
    ) {
        let (quorum, counted) = (self.quorum, self.nodes.counted(now));
        let now = now.max(self.clock.now());
        let Some(record) = self.locks.get_mut(lock) else {
            return;
        };
        let Some(place) = record.releases.iter().position(|it| it.id == Some(id)) else {
            return;
        };
        let release = &mut record.releases[place];
        match reply {
            Reply::Released { deleted: true, .. } => release.deleted.insert(node),
            Reply::Released { .. } => {
                release.absent.insert(node);
                // Later it has run out, and was not lost.
                if counted.contains(node) && now < release.valid {
                    release.free.insert(node);
                }
            }
            _ => release.failed.insert(node),
        }
        let answered = release.deleted.or(release.absent).or(release.failed);
        let complete = answered == quorum.all();
        let gone = match now < release.valid {
            true => release.deleted,
            false => release.deleted.or(release.absent),
        };
        // A quorum of deletions, or so many keys gone before that no quorum had one, or no word from
        // so many nodes that neither can be known.
        let certain = quorum.reached_by(gone)
            || release.free.len() > quorum.spare()
            || release.failed.len() > quorum.spare()
            || complete;
        if certain {
            if let Some(reply) = release.reply.take() {
                answer(reply, release.outcome(quorum));
            }
            if let Some(started) = release.job.take() {
                let took = now.since(started);
                self.admission.ended(took, self.rules.node_timeout);
            }
        }
        if complete {
            let release = record.releases.remove(place);
            if record.releases.is_empty() {
                // Gives the memory back: the lock may be waited for, or held, for long.
                record.releases = ThinVec::new();
            }
            self.releasing -= 1;
            let confirmed = quorum.reached_by(release.deleted.or(release.absent));
            if let Some(closing) = self.closing.as_mut().filter(|_| !confirmed) {
                closing.unconfirmed += 1;
            }
        }
        if let Reply::Released { listeners, .. } = reply {
            self.heard_by(lock, id, node, *listeners, now);
        }
    }

    /// Releases what is held, refuses what comes, and ends once the nodes have answered.
    pub(super) fn close(&mut self, reply: oneshot::Sender<usize>, now: Instant) {
        let closing = self.closing.get_or_insert_default();
        closing.replies.push(reply);
        for (_, waiter) in self.waiters.drain() {
            if waiter.kind.adopts().is_none() {
                self.meters.count(Meter::GaveUp(Ended::Closed));
            }
            answer(waiter.reply, Err(AcquireError::Closed));
        }
        let empty_line = |(lock, record): (LockId, &mut super::Record)| {
            record.line = Line::default();
            lock
        };
        let locks: Vec<LockId> = self.locks.iter_mut().map(empty_line).collect();
        for lock in locks {
            if let Some(asking) = self.end_round(lock, now) {
                self.roll_back(lock, &asking, now);
            }
            // A lease whose caller had gone before it came is for whoever else has the ticket.
            if let Some(hold) = self.lease(lock).and_then(|lease| lease.left_behind()) {
                self.detach_lease(hold, now);
            }
            self.let_go(lock, Loss::Closed, None, now);
            self.end_wish(lock, true);
            if let Some(record) = self.locks.get_mut(lock) {
                record.state = State::Free;
            }
            self.settle(lock);
        }
    }

    /// Whether no release waits for room at the nodes.
    pub(crate) fn releases_sent(&self) -> bool {
        self.admission.has_sent_releases()
    }

    /// Whether the client is closed, and all its releases are answered.
    pub(crate) fn is_over(&self) -> bool {
        self.closing.is_some() && self.releasing == 0
    }
}

impl Drop for Closing {
    /// Whoever waits for the end of the client hears of it when all is sent, and the engine is gone.
    fn drop(&mut self) {
        for reply in self.replies.drain(..) {
            answer(reply, self.unconfirmed);
        }
    }
}

impl Releasing {
    fn outcome(&self, quorum: crate::quorum::Quorum) -> Result<(), ReleaseError> {
        if let Some(loss) = self.lost {
            return Err(ReleaseError::Lost(loss));
        }
        if self.free.len() > quorum.spare() {
            return Err(ReleaseError::Lost(Loss::Deleted));
        }
        let confirmed = self.deleted.or(self.absent);
        match quorum.reached_by(confirmed) {
            true => Ok(()),
            false => Err(ReleaseError::Unconfirmed {
                confirmed: confirmed.len(),
                needed: quorum.needed(),
                nodes: quorum.nodes(),
            }),
        }
    }
}
