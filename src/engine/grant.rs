//! A quorum has granted: which fencing token, and whose lock is it now (P9)?
//!
//! ```text
//!   agree ─┬─► granted ─► begin_lease ─► deliver, to the first caller
//!     ▲    └─► raise some registers ─► raised* ─┐
//!     └─────────────────────────────────────────┘
//! ```

use std::sync::Arc;

use thin_vec::ThinVec;

use super::command::Acquired;
use super::lease::Lease;
use super::meters::{Ended, Meter};
use super::record::{LockId, State};
use super::round::Asking;
use super::{Engine, Hold, Spec, WaiterId, answer};
use crate::clock::Instant;
use crate::error::Vote as SeenVote;
use crate::proto::{Fault, FaultKind, Op, Reply};
use crate::quorum::backoff::part;
use crate::quorum::{Agreement, BLOCK, NodeSet, Presence, Schedule, Shortfall};

/// With so many leases, extensions are spread over the time that they have.
const CROWD: usize = 64;

impl Engine {
    /// A quorum of nodes with a vote has granted: is there a token that they took?
    pub(super) fn agree(
        &mut self,
        lock: LockId,
        counted: NodeSet,
        deadline: Instant,
        now: Instant,
    ) {
        let quorum = self.quorum;
        loop {
            let Some(asking) = self.asking(lock) else {
                return;
            };
            let Some(fence) = &mut asking.fence else {
                let token = asking.proposal;
                return self.granted(lock, deadline, token, now);
            };
            let silent = quorum.all().minus(asking.round.answered());
            let awaited = silent.or(asking.round.granted().minus(counted));
            match fence.decide(counted, awaited) {
                Agreement::Token(token) => return self.granted(lock, deadline, token, now),
                Agreement::Raise { to, past, nodes } => {
                    self.meters.count(Meter::SecondTrip);
                    let id = self.new_id(lock);
                    let Some(asking) = self.asking(lock) else {
                        return;
                    };
                    asking.raising.push(id);
                    let raise = Op::Raise {
                        key: Arc::clone(&asking.spec.key),
                        owner: asking.owner,
                        to,
                        past,
                    };
                    self.ask_nodes(nodes, id, &raise);
                }
                Agreement::Open if now < asking.round.expires() => return,
                Agreement::Open | Agreement::Impossible => {
                    return self.round_failed(lock, Shortfall::Unavailable, now);
                }
            }
        }
    }

    /// A node has answered the raise of its register.
    pub(super) fn raised(&mut self, lock: LockId, node: usize, reply: &Reply, now: Instant) {
        let Some(asking) = self.asking(lock) else {
            return;
        };
        let (register, open) = (asking.spec.register, now < asking.round.expires());
        if let Some(fence) = &mut asking.fence {
            match reply {
                Reply::Raised(number) => fence.raised(node, *number),
                _ => fence.unraised(node),
            }
        }
        match reply {
            Reply::Raised(Some(number)) => self.proposals.saw(register, *number),
            Reply::Raised(None) => {
                let detail = "its key was gone when its register was raised";
                asking.seen[node] = Some(SeenVote::Failed(Fault::new(FaultKind::Register, detail)));
                asking.round.revoke(node);
            }
            Reply::Failed(fault) | Reply::NotSent(fault) => {
                asking.seen[node] = Some(SeenVote::Failed(fault.clone()));
            }
            _ => {}
        }
        if open {
            self.judge(lock, now);
        }
    }

    /// A quorum has granted, and there is a token: the lock is the first caller's.
    fn granted(&mut self, lock: LockId, deadline: Instant, token: u64, now: Instant) {
        let Some(asking) = self.end_round(lock, now) else {
            return;
        };
        if asking.is_plain() {
            self.trip.took(asking.took(now));
        }
        self.meters.count(Meter::Round(Ended::Granted));
        let first = self.heir(lock, now);
        let wanted = first.filter(|first| {
            let waiter = &self.waiters[first];
            let adopts = waiter.kind.adopts().map(|secret| secret.owner);
            adopts == asking.adopts.then_some(asking.owner)
                && waiter.spec.shared == asking.spec.shared
                && waiter.spec.terms == asking.spec.terms
        });
        let Some(first) = wanted else {
            // Whoever asked for it is gone, and the next one wants it on other terms.
            self.roll_back(lock, &asking, now);
            return self.take_turn(lock, now);
        };
        let votes = asking.round.granted().len();
        let spec = self.waiters[&first].spec.clone();
        self.begin_lease(lock, &asking, spec, deadline, token, now);
        self.deliver(lock, first, votes, now);
        self.answer_overdue(lock, now);
        // Others may share the lock with this caller.
        self.let_in(lock, now);
    }

    /// `token` is the last number of the block that the grant owns; where a ticket is taken over, its own.
    fn begin_lease(
        &mut self,
        lock: LockId,
        asking: &Asking,
        spec: Spec,
        deadline: Instant,
        token: u64,
        now: Instant,
    ) {
        let started = asking.round.started();
        let terms = Arc::clone(&spec.terms);
        // Holders use the block from its first number on.
        let first = match asking.adopts {
            true => token,
            false => (token + 1).saturating_sub(BLOCK),
        };
        let mut schedule = Schedule::granted(started, deadline, terms.extend_every, terms.max_hold);
        if let Some(every) = terms.extend_every.filter(|_| self.held >= CROWD) {
            // Leases that were taken in one go are not extended in one go: neighbours in their
            // numbers are far apart in this order.
            schedule.hasten(part(every / 2, asking.id.swap_bytes()), every);
        }
        let counted = self.nodes.counted_for(started, now);
        let granted = asking.round.granted();
        let mut presence = Presence::granted(self.quorum, granted, counted, deadline);
        let gone = match asking.adopts {
            // It may be on nodes that this client has not asked, and have been extended by hand.
            true => {
                presence.may_be_on(self.quorum.all());
                let longest = self.rules.max_ttl;
                now.after(longest + self.rules.drift.allowance(longest))
            }
            false => {
                presence.may_be_on(asking.round.owed());
                terms.timing.gone(now)
            }
        };
        let lease = Lease {
            grant: asking.id,
            owner: asking.owner,
            token: first,
            hold: Arc::new(Hold::new(spec, self.clock.clone(), &schedule)),
            holder: 0,
            schedule,
            presence,
            gone,
            started,
            since: now,
            silent: self.quorum.all().minus(asking.round.answered()),
            adopted: asking.adopts,
            extension: None,
            warnings: ThinVec::new(),
            by_hand: None,
            joining: None,
        };
        if let Some(record) = self.locks.get_mut(lock) {
            record.state = State::Held(Box::new(lease));
            record.last = None;
            self.held += 1;
        }
        self.meters.count(Meter::Held);
        self.count_margin(lock, now);
        self.note_win(lock, now);
    }

    /// The lock is this client's now.
    fn note_win(&mut self, lock: LockId, now: Instant) {
        let shared = self.locks.get(lock).is_some_and(|record| record.aside);
        if let Some(rivals) = self.rivals(lock) {
            rivals.missed = 0;
            if shared {
                rivals.joined = now;
            } else {
                // Callers wait for the hold to end, and need no notes for that.
                rivals.unneeded_since = now;
                self.end_wish(lock, false);
            }
        }
    }

    /// Gives the lock to a caller. If that is gone, the claim comes back as a release.
    pub(super) fn deliver(&mut self, lock: LockId, to: WaiterId, votes: usize, now: Instant) {
        let Some(waiter) = self.remove_waiter(to, now) else {
            return;
        };
        let Some(lease) = self.lease(lock) else {
            return;
        };
        let Some(handle) = waiter.handle.upgrade() else {
            // No caller is left: this client ends, and releases what it holds.
            let hold = lease.id();
            if waiter.kind.adopts().is_some() {
                self.detach_lease(hold, now);
            }
            return;
        };
        let mut claim = lease.claim(handle);
        claim.leaves = waiter.kind.adopts().is_some();
        waiter.kind.serve();
        // None where the lock was handed on.
        let last = u32::from(votes > 0);
        let rounds = waiter.acquisition.rounds() + last;
        let waited = now.since(waiter.entered);
        if waiter.kind.adopts().is_none() {
            self.count_answer(Ended::Granted, rounds, waited);
        }
        let won = Acquired {
            claim,
            rounds,
            votes,
            waited,
        };
        answer(waiter.reply, Ok(Box::new(won)));
    }
}
