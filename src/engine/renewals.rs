//! Renews leases by their tickets (P40).
//!
//! A renewal is the round that would attach the lease, but no holder follows it. So it needs no entry, passes the
//! callers that wait for the lock, and leaves nothing to undo if its caller has gone.

use std::collections::{BTreeSet, VecDeque};
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use super::broken;
use super::command::{AcquireKind, Renew};
use super::common::CommonState;
use super::entry::{Contention, Decision, PendingRound, RoundRequest};
use super::id::LockId;
use super::nodes::{Availability, Capability};
use super::scheduler::JobClass;
use super::wake::answer;
use crate::clock::Instant;
use crate::hash::FastMap;
use crate::proto::{Reply, RequestId};

#[derive(Default)]
pub(super) struct Renewals {
    /// The calls that wait for connections or for capacity, each with the end of its wait for connections.
    queued: VecDeque<(Renew, Instant)>,
    /// That time of the first call, if connections are what it waits for.
    starts_by: Option<Instant>,
    rounds: FastMap<RequestId, (Renew, Box<PendingRound>)>,
    timeouts: BTreeSet<(Instant, RequestId)>,
}

impl Renewals {
    pub(super) fn push(&mut self, call: Renew, now: Instant) {
        let connection_wait = call.spec.terms.timing.node_timeout() * 2;
        self.queued.push_back((call, now.after(connection_wait)));
    }

    /// Starts queued renewals, as far as the nodes have capacity.
    pub(super) fn start(
        &mut self,
        can: Capability,
        awaits_nodes: bool,
        common: &mut CommonState,
        now: Instant,
    ) {
        while let Some(&(_, starts_by)) = self.queued.front() {
            let waits = now < starts_by && (awaits_nodes || is_connecting(common, now));
            self.starts_by = waits.then_some(starts_by);
            if waits || !common.scheduler.start_renewal(can, now) {
                return;
            }
            match self.queued.pop_front() {
                Some((call, _)) if !call.reply.is_closed() => self.send(call, common, now),
                _ => common.scheduler.skipped(JobClass::Calls),
            }
        }
    }

    fn send(&mut self, mut call: Renew, common: &mut CommonState, now: Instant) {
        // No holder gets the fencing token, so the round need not check it against the registers.
        call.secret.is_verified = true;
        let request = RoundRequest {
            spec: call.spec.clone(),
            kind: AcquireKind::Attach(Arc::new(call.secret)),
            is_try: true,
        };
        let Some(mut round) = PendingRound::new(LockId::NONE, request, common, now) else {
            return broken("a ticket brings its owner token");
        };
        round.send(Contention::default(), common, now);
        let id = round.id();
        self.timeouts.insert((round.expires(), id));
        self.rounds.insert(id, (call, round));
        self.evaluate(id, common, now);
    }

    /// Counts a reply if it belongs to a renewal.
    pub(super) fn on_reply(
        &mut self,
        node: usize,
        id: RequestId,
        reply: Reply,
        common: &mut CommonState,
        now: Instant,
    ) {
        if let Some((_, round)) = self.rounds.get_mut(&id) {
            round.on_vote(node, reply, common, now);
            // An expired round is left to its timer, which fires after all replies that have arrived are counted.
            if now < round.expires() {
                self.evaluate(id, common, now);
            }
        }
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        let expiry = self.timeouts.first().map(|(at, _)| *at);
        expiry.into_iter().chain(self.starts_by).min()
    }

    pub(super) fn handle_timeout(&mut self, common: &mut CommonState, now: Instant) {
        while let Some(&(_, id)) = self.timeouts.first().filter(|(at, _)| *at <= now) {
            self.timeouts.pop_first();
            self.evaluate(id, common, now);
        }
    }

    /// Takes a clock's gain off the rounds in flight, and starts those again that it has made stale (P5).
    pub(super) fn on_gain(
        &mut self,
        gain: Duration,
        asked: Instant,
        common: &mut CommonState,
        now: Instant,
    ) {
        for (at, id) in mem::take(&mut self.timeouts) {
            let Some((_, round)) = self.rounds.get_mut(&id) else {
                continue;
            };
            round.on_gain(gain, asked);
            if !round.tally().is_stale(now) {
                self.timeouts.insert((at, id));
            } else if let Some((call, _)) = self.rounds.remove(&id) {
                self.send(call, common, now);
            }
        }
    }

    fn evaluate(&mut self, id: RequestId, common: &mut CommonState, now: Instant) {
        let Some((_, round)) = self.rounds.get_mut(&id) else {
            return broken("only a renewal in flight is evaluated");
        };
        let outcome = match round.decide(common, now) {
            Decision::Pending => return,
            Decision::Granted { deadline, .. } => Ok(deadline),
            Decision::Failed(why) => {
                let refusal = round.refusal(why, common, now);
                Err(refusal.into_round_error(round.spec(), round.started(), common))
            }
        };
        self.timeouts.remove(&(round.expires(), id));
        let answered = round.tally().granted().or(round.tally().refused());
        common.finish_job(
            JobClass::Calls,
            round.started(),
            common.quorum.reached_by(answered),
            now,
        );
        if let Some((call, _)) = self.rounds.remove(&id) {
            answer(call.reply, outcome);
        }
    }
}

/// Whether a connection is worth waiting for. That includes the first one to any node: if short-lived processes always
/// left out the most distant node, its key would expire, and no renewal would restore it.
fn is_connecting(common: &mut CommonState, now: Instant) -> bool {
    common.nodes.update_availability(now) == Availability::Connecting
        || common.nodes.has_new_connection()
}
