//! One round: every node is asked, and its answers are counted (P1, P3, P9).
//!
//! ```text
//!   begin_round ─► voted* ─► judge ─► agree, in `grant.rs`
//!                   ▲ ask_again │
//!                   └───────────┴──► round_failed, in `waiting.rs`
//! ```

use std::sync::Arc;

use smallvec::SmallVec;

use super::meters::Meter;
use super::record::{LockId, State};
use super::{AcquireKind, Engine, Spec};
use crate::clock::Instant;
use crate::error::Vote as SeenVote;
use crate::proto::{FaultKind, Op, OwnerToken, Reply, RequestId};
use crate::quorum::{Contest, Contested, Fence, Round, SECOND, Shortfall, Verdict, Vote};

/// How often nodes that refused are asked once more in one round.
const MOST_AGAIN: u32 = 4;

/// A round that is on.
pub(super) struct Asking {
    pub(super) id: RequestId,
    pub(super) owner: OwnerToken,
    pub(super) spec: Spec,
    pub(super) round: Round,
    /// The keys were there before: a failed round takes nothing back.
    pub(super) adopts: bool,
    /// What each node said, for the error.
    pub(super) seen: SmallVec<[Option<SeenVote>; 5]>,
    /// What the refusals say of rivals.
    pub(super) contest: Contest,
    again: u32,
    /// Finds the token, where the round needs one.
    pub(super) fence: Option<Fence>,
    /// The proposed token; that of the lease where one is adopted.
    pub(super) proposal: u64,
    /// Raises of registers that are under way.
    pub(super) raising: SmallVec<[RequestId; 1]>,
}

impl Engine {
    /// Asks all nodes for the first caller.
    pub(super) fn begin_round(&mut self, lock: LockId, now: Instant) {
        let id = self.new_id(lock);
        let record = self.locks.get(lock);
        let ready = record.filter(|record| matches!(record.state, State::Ready));
        let first = ready.and_then(|record| record.line.first());
        let Some(waiter) = first.and_then(|first| self.waiters.get(&first)) else {
            return self.admission.dropped();
        };
        let (spec, kind) = (waiter.spec.clone(), waiter.kind.clone());
        let adopts = kind.adopts();
        let owner = adopts
            .map(|secret| secret.owner)
            .or_else(&mut self.random.owner);
        let Some(owner) = owner else {
            self.admission.dropped();
            return self.fail_unasked(lock, FaultKind::Randomness, now);
        };
        let mut owner = match &kind {
            AcquireKind::All(head) => owner.beginning(head),
            _ => owner,
        };
        let mut name = owner.head();
        if spec.shared {
            // Others see all who share the lock as one.
            (owner, name) = (owner.sharing(), OwnerToken::SHARED.head());
        }
        let timing = spec.terms.timing;
        let fencing = self.rules.fencing && adopts.is_none();
        let proposal = match adopts {
            Some(secret) => secret.token.into(),
            None if fencing => self.proposals.next(spec.register, now),
            None => 0,
        };
        let reach = self.rules.max_ttl.as_millis() as u64 * SECOND / 2_000;
        let mut asking = Asking {
            id,
            owner,
            round: Round::begin(now, self.quorum, timing),
            adopts: adopts.is_some(),
            seen: SmallVec::from_elem(None, self.quorum.nodes()),
            contest: Contest::new(self.quorum, name),
            again: 0,
            fence: fencing.then(|| Fence::new(self.quorum, proposal, reach)),
            proposal,
            raising: SmallVec::new(),
            spec,
        };
        let wanted = self.begin_attempt(lock, name);
        // This client may hold the lease already, in a record without a name: it is not taken over twice.
        let twice = asking.adopts && self.holds(owner);
        for node in self.quorum.all().iter() {
            match self.nodes.refusal(node, now) {
                _ if twice => asking.round.not_sent(node, Vote::Refused),
                Some(fault) => {
                    let for_good = self.nodes.refuses_for_good(node, &fault);
                    asking.hear(node, Reply::NotSent(fault), for_good);
                }
                None => {
                    asking.round.hand(node);
                    let op = self.grant_request(&asking, node, wanted, now);
                    self.request(node, id, op);
                }
            }
        }
        if let Some(record) = self.locks.get_mut(lock) {
            record.state = State::Asking(Box::new(asking));
        }
        self.judge(lock, now);
    }

    /// What one node is asked in a round.
    fn grant_request(&self, asking: &Asking, node: usize, wanted: bool, now: Instant) -> Op {
        let (key, owner) = (Arc::clone(&asking.spec.key), asking.owner);
        let ttl_millis = asking.spec.terms.timing.ttl_millis();
        if asking.adopts {
            return Op::Extend {
                key,
                owner,
                ttl_millis,
                restore: false,
                token: None,
            };
        }
        let fits = self.proposals.may_send(node, asking.proposal, now);
        let proposal = asking
            .fence
            .is_some()
            .then_some(if fits { asking.proposal } else { 0 });
        Op::Grant {
            key,
            owner,
            ttl_millis,
            slot: asking.spec.register,
            proposal,
            wanted,
        }
    }

    pub(super) fn asking(&mut self, lock: LockId) -> Option<&mut Asking> {
        match &mut self.locks.get_mut(lock)?.state {
            State::Asking(asking) => Some(asking),
            _ => None,
        }
    }

    /// A node has answered the round.
    pub(super) fn voted(&mut self, lock: LockId, node: usize, reply: Reply, now: Instant) {
        if let Reply::Held { .. } = reply
            && let Some(rivals) = self.rivals(lock)
        {
            // This refusal is newer than the node's notes so far.
            rivals.notes.refused(node);
        }
        let for_good = match &reply {
            Reply::NotSent(why) | Reply::Failed(why) => self.nodes.refuses_for_good(node, why),
            _ => false,
        };
        let Some(asking) = self.asking(lock) else {
            return;
        };
        let nameless = matches!(
            reply,
            Reply::Held {
                contender: None,
                ..
            }
        );
        if nameless && !asking.adopts && self.ask_by_script(lock, node, now) {
            return;
        }
        let Some(asking) = self.asking(lock) else {
            return;
        };
        let (register, after) = (asking.spec.register, now.since(asking.round.started()));
        let stored = match reply {
            Reply::Granted { stored } => stored,
            _ => None,
        };
        asking.hear(node, reply, for_good);
        // Past its end the round is left to its timer, which is due in this very turn: by then every
        // answer that is here has been counted. Else the first of the answers that a stalled process
        // finds would condemn those behind it.
        let open = now < asking.round.expires();
        self.meters.count(Meter::NodeAnswered { node, after });
        if let Some(stored) = stored {
            self.proposals.saw(register, stored);
        }
        if open {
            self.judge(lock, now);
        }
    }

    /// What the votes of a round amount to by now.
    pub(super) fn judge(&mut self, lock: LockId, now: Instant) {
        let Some(started) = self.asking(lock).map(|it| it.round.started()) else {
            return;
        };
        let counted = self.nodes.counted_for(started, now);
        let Some(asking) = self.asking(lock) else {
            return;
        };
        match asking.round.verdict(now, counted) {
            Verdict::Open => {}
            Verdict::Granted { deadline } => self.agree(lock, counted, deadline, now),
            Verdict::Failed(Shortfall::Contended) if self.ask_again(lock, now) => {}
            Verdict::Failed(why) => self.round_failed(lock, why, now),
        }
    }

    /// Whose vote counts has changed: every open round is looked at again.
    pub(super) fn judge_all(&mut self, now: Instant) {
        for lock in self.locks.asking() {
            if self.asking(lock).is_some_and(|it| now < it.round.expires()) {
                self.judge(lock, now);
                self.settle(lock);
            }
        }
    }

    /// After a split vote the caller with most nodes keeps them and asks the others once more, still in
    /// the same round, while the rest take theirs back (P12). `false` if that is not us, or if it has
    /// been tried often enough.
    fn ask_again(&mut self, lock: LockId, now: Instant) -> bool {
        let Some(asking) = self.asking(lock) else {
            return false;
        };
        let standing = asking.contest.standing(asking.round.granted());
        let first = matches!(standing, Contested::Split { first: true, .. });
        if !first || asking.again >= MOST_AGAIN || asking.adopts {
            return false;
        }
        let refused = asking.round.refused();
        let mut asked = false;
        for node in refused.iter() {
            if self.ask_by_script(lock, node, now) {
                asked = true;
                if let Some(asking) = self.asking(lock) {
                    asking.round.ask_again(node);
                    asking.seen[node] = None;
                }
            }
        }
        if asked && let Some(asking) = self.asking(lock) {
            asking.again += 1;
        }
        asked
    }

    /// Asks one node once more, so that it says whose key is there. `false` if it is not to be asked, or the
    /// round is over.
    fn ask_by_script(&mut self, lock: LockId, node: usize, now: Instant) -> bool {
        let asking = self.locks.get(lock).map(|record| &record.state);
        let (Some(State::Asking(asking)), None) = (asking, self.nodes.refusal(node, now)) else {
            return false;
        };
        if now >= asking.round.expires() {
            return false;
        }
        let (id, op) = (asking.id, self.grant_request(asking, node, true, now));
        self.request(node, id, op);
        true
    }

    /// Takes a round out: it is decided, or nobody wants it any more.
    pub(super) fn end_round(&mut self, lock: LockId, now: Instant) -> Option<Box<Asking>> {
        let record = self.locks.get_mut(lock)?;
        match std::mem::replace(&mut record.state, State::Free) {
            State::Asking(asking) => {
                let took = now.since(asking.round.started());
                self.admission
                    .ended(took, asking.spec.terms.timing.node_timeout());
                Some(asking)
            }
            other => {
                record.state = other;
                None
            }
        }
    }
}

impl Asking {
    /// How long the round has taken. Beyond its end it was not the nodes that took so long: this
    /// process stood still.
    pub(super) fn took(&self, now: Instant) -> std::time::Duration {
        let took = now.since(self.round.started());
        took.min(self.spec.terms.timing.node_timeout())
    }

    /// Whether it was asked but once: a second question tells nothing of a round trip.
    pub(super) fn is_plain(&self) -> bool {
        self.again == 0
    }

    /// Notes a node's answer, as a vote and for the error; a fault may be one `for_good`.
    fn hear(&mut self, node: usize, reply: Reply, for_good: bool) {
        let failed = match for_good {
            true => Vote::Rejected,
            false => Vote::Failed,
        };
        let (vote, seen) = match reply {
            Reply::Granted { stored } => {
                if let Some(fence) = &mut self.fence {
                    fence.granted(node, stored);
                }
                (Vote::Granted, SeenVote::Granted)
            }
            Reply::Renewed => (Vote::Granted, SeenVote::Granted),
            Reply::Held { contender, left } => {
                if let Some(contender) = contender {
                    self.contest.refused(node, contender, left);
                }
                let seen = match contender {
                    Some(contender) if contender == OwnerToken::SHARED.head() => {
                        SeenVote::Shared { left }
                    }
                    Some(contender) if contender == OwnerToken::WISH.head() => {
                        SeenVote::Reserved { left }
                    }
                    _ => SeenVote::Held { left },
                };
                (Vote::Refused, seen)
            }
            Reply::Absent => (Vote::Refused, SeenVote::Absent),
            Reply::NotSent(fault) => {
                self.round.not_sent(node, failed);
                self.seen[node].get_or_insert(SeenVote::Failed(fault));
                return;
            }
            Reply::Failed(fault) => (failed, SeenVote::Failed(fault)),
            _ => (Vote::Failed, SeenVote::Failed(FaultKind::Protocol.into())),
        };
        self.round.vote(node, vote);
        self.seen[node].get_or_insert(seen);
    }
}
