//! Extension: every node is asked to keep the key for longer (P7).
//!
//! ```text
//!   due, or by hand ─► begin_extension ─► extended* ─► judge_extension ─► the new deadline
//!                          ▲                                │
//!                          └────── a pause ◄── unconfirmed ─┴─► lose, in `lease.rs`
//! ```

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;

use super::command::HoldId;
use super::meters::Meter;
use super::record::LockId;
use super::{Engine, Notice, answer, forget};
use crate::clock::Instant;
use crate::error::{ExtendError, Loss};
use crate::proto::{Op, Reply, RequestId};
use crate::quorum::backoff::part;
use crate::quorum::{Extension, NodeSet, Outcome, Renewal, Timing};

pub(super) type ExtendReply = oneshot::Sender<Result<(), ExtendError>>;

/// Extensions that the holder asked for: with which TTL, and who is told.
pub(super) type ByHand = VecDeque<(Option<Timing>, ExtendReply)>;

/// An extension that is under way, or is decided while some nodes have not answered.
pub(super) struct Extending {
    pub(super) id: RequestId,
    pub(super) votes: Extension,
    /// Until when a key stands that it has extended.
    until: Instant,
    /// The nodes that have not lost their data since it began: if the key is absent there, and was not set
    /// again, it was deleted.
    pub(super) intact: NodeSet,
    /// The nodes that have not answered it.
    silent: NodeSet,
    pub(super) decided: bool,
    /// The holder's, if it asked for this.
    pub(super) reply: Option<ExtendReply>,
}

impl Engine {
    pub(super) fn extend_by_hand(
        &mut self,
        hold: HoldId,
        timing: Option<Timing>,
        reply: ExtendReply,
        now: Instant,
    ) {
        let Some(lease) = self.lease_of(hold) else {
            // It is over, and its guard knows why.
            return forget(reply);
        };
        lease
            .by_hand
            .get_or_insert_default()
            .push_back((timing, reply));
        let lock = LockId::of(hold.grant);
        self.next_by_hand(lock, now);
        self.look_at_lease(lock, now);
        self.settle(lock);
    }

    /// Begins the next extension that the holder asked for, when none is under way. While no quorum
    /// answers, none begins, and the holder hears so at once.
    fn next_by_hand(&mut self, lock: LockId, now: Instant) {
        let able = self.nodes.able(now).extend;
        let Some(lease) = self.lease(lock) else {
            return;
        };
        if !able {
            lease.fail_queued_extensions();
        } else if lease.by_hand.as_ref().is_some_and(|it| !it.is_empty())
            && !lease.schedule.extending()
        {
            let deadline = lease.schedule.deadline();
            lease.schedule.begin();
            self.admission.extend(lock, deadline);
        }
    }

    /// No quorum answers any more: holders whose extensions have not begun hear so now.
    pub(super) fn fail_queued_extensions(&mut self) {
        for (_, lease) in self.locks.leases() {
            if lease.extension.as_ref().is_none_or(|it| it.decided) {
                lease.fail_queued_extensions();
            }
        }
    }

    /// Asks all nodes for an extension.
    pub(super) fn begin_extension(&mut self, lock: LockId, now: Instant) {
        // The lease may have ended while its extension waited for room, or for a quorum (P5).
        let now = now.max(self.clock.now());
        self.look_at_lease(lock, now);
        let (id, quorum) = (self.new_id(lock), self.quorum);
        let refusals = self.nodes.refusing(now);
        let Some(lease) = self.lease(lock).filter(|it| it.schedule.extending()) else {
            return self.admission.dropped();
        };
        if lease.extension.as_ref().is_some_and(|it| !it.decided) {
            return self.admission.dropped();
        }
        let by_hand = lease.by_hand.as_mut().and_then(|it| it.pop_front());
        let (timing, reply) = by_hand.unzip();
        let terms = &lease.hold.spec().terms;
        // A shorter lease could end before the next extension that is due by itself.
        let lasts = |it: &Timing| terms.extend_every.is_none() || it.ttl() >= terms.timing.ttl();
        let timing = timing.flatten().filter(lasts).unwrap_or(terms.timing);
        let known = lease.presence.known(quorum);
        let mut votes = Extension::begin(now, quorum, timing);
        let mut requests = Vec::with_capacity(quorum.nodes());
        for node in quorum.all().iter() {
            if refusals.contains(node) {
                votes.vote(node, Renewal::Failed);
                continue;
            }
            lease.presence.asked(node);
            requests.push((
                node,
                Op::Extend {
                    key: Arc::clone(&lease.hold.spec().key),
                    owner: lease.owner,
                    ttl_millis: timing.ttl_millis(),
                    // Where the node acknowledged the key in its present life, its absence means that
                    // somebody deleted it; elsewhere it is set again.
                    restore: !known.contains(node),
                    token: lease.block_end(),
                },
            ));
        }
        lease.gone = lease.gone.max(timing.gone(now));
        lease.extension = Some(Box::new(Extending {
            id,
            votes,
            until: timing.deadline(now),
            intact: quorum.all(),
            silent: quorum.all().minus(refusals),
            decided: false,
            reply,
        }));
        for (node, op) in requests {
            self.request(node, id, op);
        }
        self.judge_extension(lock, now);
    }

    /// `node` hangs: open extensions do without it, so that they can be tried again. What it says of our
    /// keys is heard whenever it comes.
    pub(super) fn do_not_wait_for(&mut self, node: usize, now: Instant) {
        let mut waiting = Vec::new();
        for (lock, lease) in self.locks.leases() {
            if let Some(extension) = lease.extension.as_mut().filter(|it| !it.decided) {
                extension.votes.vote(node, Renewal::Failed);
                waiting.push(lock);
            }
        }
        for lock in waiting {
            self.judge_extension(lock, now);
            self.settle(lock);
        }
    }

    /// A node has answered an extension.
    pub(super) fn extended(&mut self, lock: LockId, node: usize, reply: &Reply, now: Instant) {
        // Answers may have come after the turn had begun, perhaps after the lease had ended.
        let now = now.max(self.clock.now());
        let counted = self.nodes.counted(now).contains(node);
        let Some(lease) = self.lease(lock) else {
            return;
        };
        let Some(extension) = &mut lease.extension else {
            return;
        };
        let presence = &mut lease.presence;
        let (mut mended, mut counts) = (false, counted);
        if let Reply::Renewed | Reply::Restored = reply {
            mended = presence.is_missing(node);
            counts = presence.stands(node, extension.until, counted, now);
        }
        let renewal = match reply {
            Reply::Renewed | Reply::Restored if !counts => Renewal::Uncounted,
            Reply::Restored if mended => Renewal::Mended,
            Reply::Renewed | Reply::Restored => Renewal::Renewed,
            // On a node without a vote (P10) a rival's key is worth nothing, and will be taken back.
            Reply::Held { .. } if counted => Renewal::Taken,
            Reply::Absent if extension.intact.contains(node) => Renewal::Deleted,
            _ => Renewal::Failed,
        };
        extension.votes.vote(node, renewal);
        extension.silent.remove(node);
        let (after, decided) = (now.since(extension.votes.started()), extension.decided);
        // The end of a connection is no word of the node; nor is it down yet.
        match reply {
            Reply::NotSent(_) => {}
            Reply::Failed(fault) if fault.is_silence() => {}
            _ => presence.heard(node),
        }
        match renewal {
            Renewal::Renewed | Renewal::Mended | Renewal::Uncounted => presence.found(node),
            Renewal::Deleted => presence.missed(node, counted),
            Renewal::Taken => presence.taken(node),
            Renewal::Failed => {}
        }
        self.meters.count(Meter::NodeAnswered { node, after });
        if !decided {
            self.judge_extension(lock, now);
        }
        if let Some(lease) = self.lease(lock) {
            // Gives the memory back: the lease may be held for long.
            let over = |it: &mut Box<Extending>| it.decided && it.silent.is_empty();
            lease.extension.take_if(over);
        }
    }

    /// What the answers to an extension amount to by now. It needs no time limit of its own: each node
    /// answers, or hangs, or its connection ends.
    fn judge_extension(&mut self, lock: LockId, now: Instant) {
        let chance = self.chance();
        let Some(lease) = self.lease(lock) else {
            return;
        };
        let Some(extension) = &mut lease.extension else {
            return;
        };
        let outcome = extension.votes.outcome(now, lease.schedule.deadline());
        if outcome == Outcome::Open {
            return;
        }
        extension.decided = true;
        let left = lease.schedule.deadline().since(now);
        let started = extension.votes.started();
        let (votes, took) = (extension.votes.renewed().len(), now.since(started));
        let terms = &lease.hold.spec().terms;
        let renewed = match outcome {
            Outcome::Renewed { deadline } => {
                let every = terms.extend_every;
                let in_time = lease.schedule.renewed(now, started, deadline, every);
                in_time && lease.hold.extend(lease.schedule.deadline())
            }
            _ => {
                let pause = terms
                    .extend_every
                    .map(|_| retry_pause(&terms.timing, chance));
                lease.schedule.unknown(now, pause);
                false
            }
        };
        let over = lease.hold.loss();
        let by_hand = extension.reply.take();
        let resource = lease.hold.spec().resource().into();
        let validity = lease.hold.remaining();
        self.meters.count(match outcome {
            Outcome::Renewed { .. } => Meter::Renewed { left },
            Outcome::Deleted | Outcome::Taken => Meter::ExtensionLost,
            Outcome::Unknown | Outcome::Open => Meter::Unconfirmed,
        });
        self.admission.ended(took, self.rules.node_timeout);
        self.notice(Notice::Extended {
            resource,
            renewed,
            votes,
            took,
            validity,
        });
        let loss = match outcome {
            Outcome::Deleted => Some(Loss::Deleted),
            Outcome::Taken => Some(Loss::Taken),
            // A guard that was dropped is over too, and its release is on the way.
            Outcome::Renewed { .. } => over.filter(|loss| !loss.is_own()),
            _ => None,
        };
        match loss {
            Some(loss) => self.lose(lock, loss, now),
            None => {
                self.next_by_hand(lock, now);
                self.look_at_lease(lock, now);
            }
        }
        // The guard is over by now if the lock is lost.
        if let Some(reply) = by_hand {
            let result = match loss {
                _ if renewed => Ok(()),
                Some(loss) => Err(ExtendError::Lost(loss)),
                None => Err(over.map_or(ExtendError::Unconfirmed, ExtendError::Lost)),
            };
            answer(reply, result);
        }
    }
}

/// The delay before a failed extension is tried again: a fraction of the node timeout, so that several
/// tries fit into what is left, and never all clients at once.
fn retry_pause(timing: &Timing, chance: u64) -> Duration {
    let whole = timing.node_timeout() / 2;
    whole / 2 + part(whole / 2, chance)
}
