//! A round in flight: every node is asked for the lock, its votes are counted (P1), and a fencing token is
//! agreed (P9). The rules themselves are in [`quorum`](crate::quorum).

use std::sync::Arc;
use std::time::Duration;

use smallvec::SmallVec;

use super::Refusal;
use super::ticket_check::TicketCheck;
use crate::clock::Instant;
use crate::engine::command::AcquireKind;
use crate::engine::id::LockId;
use crate::engine::meters::Meter;
use crate::engine::parts::Parts;
use crate::engine::spec::Spec;
use crate::engine::waiters::Waiter;
use crate::engine::waiting::Queued;
use crate::error::Vote;
use crate::proto::queue::{Place, QueueOp};
use crate::proto::{ContenderId, Fault, FaultKind, Op, Owner, OwnerToken, Reply, RequestId};
use crate::quorum::{
    Agreement, Ballot, Contest, Contested, Fence, NodeSet, Quorum, Round, SECOND, Shortfall,
    Verdict,
};

pub(crate) struct PendingRound {
    id: RequestId,
    owner: OwnerToken,
    spec: Spec,
    tally: Round,
    /// Whether the round attaches an existing lease with a ticket. The lease's keys existed before the round, so such a
    /// round is never rolled back.
    attaches: bool,
    /// Each node's reply, for the caller's error.
    reported: SmallVec<[Option<Vote>; 5]>,
    /// The other contenders that the nodes have named in their refusals.
    contest: Contest,
    retries: u32,
    /// Whether the caller will not wait for the lock, so that this round has to resolve a split vote (P34).
    is_try: bool,
    /// The state of the agreement on a fencing token. `None` without fencing, and when a lease is attached.
    fence: Option<Fence>,
    /// The check of a ticket's fencing token. `None` unless the round attaches a lease whose token is not verified yet.
    ticket: Option<TicketCheck>,
    /// The proposed fencing token, or the token of the lease that is attached.
    proposal: u64,
    /// The requests that raise fencing registers in a second round trip.
    raises: SmallVec<[RequestId; 1]>,
    /// Whether the store should refuse this round while other clients wait in its queue. It applies only if `place` is
    /// `None`.
    yields: bool,
    /// The place that the round requests in the nodes' queue (P32). `queued_on` has the nodes that refused the round
    /// and queued the client.
    place: Option<Place>,
    queued_on: NodeSet,
    /// Whether a node that queued the client has reported that the holder's release will not notify the queue.
    must_watch: bool,
    /// The smallest number of clients ahead of this client that any node has reported.
    ahead: u32,
}

/// The result of a round so far.
pub(crate) enum Decision {
    Pending,
    /// The lock is granted. `token` is the last number in the grant's block of fencing tokens, or the token of an
    /// attached lease.
    Granted {
        deadline: Instant,
        token: u64,
    },
    Failed(Shortfall),
}

impl PendingRound {
    /// Prepares a round for a caller. Returns `None` if there is no randomness for an owner token.
    pub(crate) fn new(
        lock: LockId,
        (spec, kind, is_try): (Spec, AcquireKind, bool),
        parts: &mut Parts,
        now: Instant,
    ) -> Option<Box<Self>> {
        let (id, quorum) = (parts.outbox.new_id(lock), parts.quorum);
        let mut owner = match &kind {
            AcquireKind::Adopt(secret) => secret.owner,
            AcquireKind::All(head) => (parts.random.owner)()?.beginning(head),
            AcquireKind::Single | AcquireKind::Any(_) => (parts.random.owner)()?,
        };
        if parts.inbox.is_some() && kind.adopts().is_none() {
            owner = owner.waking_queue();
        }
        if spec.shared {
            owner = owner.sharing();
        }
        let fencing = parts.config.fencing && kind.adopts().is_none();
        let proposal = match kind.adopts() {
            Some(secret) => secret.token.into(),
            None if fencing => parts.proposals.next(spec.register, now),
            None => 0,
        };
        let has_ticket_token =
            parts.config.fencing && proposal > 0 && kind.adopts().is_some_and(|it| !it.is_verified);
        let reach = parts.config.max_ttl.as_millis() as u64 * SECOND / 2_000;
        Some(Box::new(PendingRound {
            id,
            owner,
            tally: Round::begin(now, quorum, spec.terms.timing),
            attaches: kind.adopts().is_some(),
            reported: SmallVec::from_elem(None, quorum.nodes()),
            contest: Contest::new(quorum, contender_id(owner, &spec)),
            retries: 0,
            is_try,
            fence: fencing.then(|| Fence::new(quorum, proposal, reach)),
            ticket: has_ticket_token.then(TicketCheck::default),
            proposal,
            raises: SmallVec::new(),
            yields: false,
            place: None,
            queued_on: NodeSet::EMPTY,
            must_watch: false,
            ahead: u32::MAX,
            spec,
        }))
    }

    /// Sends the request to every usable node. `contended` says that other clients may want the lock.
    pub(crate) fn send(
        &mut self,
        (contended, yields): (bool, bool),
        place: Option<Place>,
        parts: &mut Parts,
        now: Instant,
    ) {
        (self.place, self.yields) = (place, yields);
        for node in parts.quorum.all().iter() {
            if let Some(fault) = parts.nodes.skip_reason(node, now) {
                self.count(node, Reply::NotSent(fault), parts);
            } else {
                self.tally.sent(node);
                self.request(node, contended, parts, now);
                self.read_register(node, parts);
            }
        }
    }

    /// Reads a node's fencing register, if the round has to verify a ticket's token. A raise to zero changes nothing,
    /// and returns the register's value.
    fn read_register(&mut self, node: usize, parts: &mut Parts) {
        if self.ticket.is_none() {
            return;
        }
        if self.raises.is_empty() {
            self.raises.push(parts.outbox.new_id(LockId::of(self.id)));
        }
        let read = Op::Raise {
            key: Arc::clone(&self.spec.key),
            owner: self.owner,
            to: 0,
            past: false,
        };
        parts.outbox.send(node, self.raises[0], read);
    }

    /// Fails the round without sending any request, as if every node had refused.
    pub(crate) fn refuse(&mut self, quorum: Quorum) {
        for node in quorum.all().iter() {
            self.tally.not_sent(node, Ballot::Refused);
        }
    }

    fn request(&self, node: usize, contended: bool, parts: &mut Parts, now: Instant) {
        let (key, owner) = (Arc::clone(&self.spec.key), self.owner);
        let ttl_millis = self.spec.terms.timing.ttl_millis();
        let op = if self.attaches {
            Op::Extend {
                key,
                owner,
                ttl_millis,
                restore: false,
                token: None,
            }
        } else {
            // If the proposed token is too far ahead of this node's clock, send zero, which lets the node choose the
            // token.
            let fits = parts.proposals.may_send(node, self.proposal, now);
            let proposal = if fits { self.proposal } else { 0 };
            let (slot, proposal) = (self.spec.register, self.fence.is_some().then_some(proposal));
            match self.place {
                None => Op::Grant {
                    key,
                    owner,
                    ttl_millis,
                    slot,
                    proposal,
                    contended,
                    yields: self.yields,
                },
                Some(place) => Op::Queue {
                    key,
                    op: QueueOp::Grant {
                        owner,
                        ttl_millis,
                        slot,
                        proposal,
                        place,
                    },
                },
            }
        };
        parts.outbox.send(node, self.id, op);
    }

    /// Sends the request to one node again, marked as contended so that a refusal names the holder. Returns `false` if
    /// the round has expired or the node is unusable.
    fn request_again(&self, node: usize, parts: &mut Parts, now: Instant) -> bool {
        let possible = parts.nodes.skip_reason(node, now).is_none() && now < self.expires();
        if possible {
            self.request(node, true, parts, now);
        }
        possible
    }

    /// Handles a node's reply to the request. Returns `false` if the node is asked again instead.
    pub(crate) fn on_vote(
        &mut self,
        node: usize,
        reply: Reply,
        parts: &mut Parts,
        now: Instant,
    ) -> bool {
        let is_anonymous = matches!(reply, Reply::Held { contender, .. } if contender.is_none());
        if is_anonymous && !self.attaches && self.request_again(node, parts, now) {
            return false;
        }
        match reply {
            Reply::Queued { watch, ahead, .. } => {
                self.ahead = self.ahead.min(ahead);
                self.queued_on.insert(node);
                self.must_watch |= watch;
            }
            _ => self.queued_on.remove(node),
        }
        self.count(node, reply, parts);
        let after = now.since(self.started());
        parts.outbox.count(Meter::NodeAnswered { node, after });
        true
    }

    /// Counts a reply as a vote, and keeps it for the caller's error.
    fn count(&mut self, node: usize, reply: Reply, parts: &mut Parts) {
        let failure = |fault: &Fault| match fault.kind() {
            _ if parts.nodes.rejects_permanently(node, fault) => Ballot::Rejected,
            FaultKind::OutOfMemory | FaultKind::Misconfigured | FaultKind::ReadOnly => {
                Ballot::Unwritable
            }
            _ => Ballot::Failed,
        };
        let (vote, reported) = match reply {
            Reply::Granted { stored } => {
                if let Some(stored) = stored {
                    parts.proposals.saw(self.spec.register, stored);
                }
                if let Some(fence) = &mut self.fence {
                    fence.granted(node, stored);
                }
                (Ballot::Granted, Vote::Granted)
            }
            Reply::Renewed => (Ballot::Granted, Vote::Granted),
            Reply::Held { contender, left }
            | Reply::Queued {
                contender, left, ..
            } => {
                if let Some(contender) = contender {
                    self.contest.refused(node, contender.contender(), left);
                }
                let reported = match contender {
                    Some(Owner::Readers) => Vote::Shared { left },
                    Some(Owner::WriterIntent) => Vote::Reserved { left },
                    Some(Owner::Reservation) => Vote::Promised { left },
                    Some(Owner::Holder(_)) | None => Vote::Held { left },
                };
                (Ballot::Refused, reported)
            }
            Reply::Absent => (Ballot::Refused, Vote::Absent),
            Reply::NotSent(ref fault) => {
                self.tally.not_sent(node, failure(fault));
                self.reported[node].get_or_insert(Vote::Failed(fault.clone()));
                return;
            }
            Reply::Failed(ref fault) => (failure(fault), Vote::Failed(fault.clone())),
            _ => (Ballot::Failed, Vote::Failed(FaultKind::Protocol.into())),
        };
        self.tally.vote(node, vote);
        self.reported[node].get_or_insert(reported);
    }

    /// Handles a node's reply to the raise of its fencing register.
    pub(crate) fn on_raise(&mut self, node: usize, reply: &Reply, parts: &mut Parts) {
        if let Some(ticket) = &mut self.ticket {
            return ticket.on_register(node, reply, self.proposal);
        }
        if let Some(fence) = &mut self.fence {
            match reply {
                Reply::Raised(number) => fence.raised(node, *number),
                _ => fence.unraised(node),
            }
        }
        match reply {
            Reply::Raised(Some(number)) => parts.proposals.saw(self.spec.register, *number),
            Reply::Raised(None) => {
                let detail = "its key was gone when its register was raised";
                let fault = Fault::new(FaultKind::Register, detail);
                self.reported[node] = Some(Vote::Failed(fault));
                self.tally.revoke(node);
            }
            Reply::Failed(fault) | Reply::NotSent(fault) => {
                self.reported[node] = Some(Vote::Failed(fault.clone()));
            }
            _ => {}
        }
    }

    /// Evaluates the votes so far, and sends further requests if the result depends on them.
    pub(crate) fn decide(&mut self, parts: &mut Parts, now: Instant) -> Decision {
        // A key that is on all nodes is also on the quorum that the previous holder relied on (P7).
        let is_everywhere = self.attaches && self.tally.granted() == parts.quorum.all();
        let voters = if is_everywhere && parts.nodes.all_have_their_data(now) {
            parts.quorum.all()
        } else {
            parts.nodes.voters_since(self.started(), now)
        };
        match self.tally.verdict(now, voters) {
            Verdict::Open => Decision::Pending,
            Verdict::Granted { deadline } => self.agree_on_token(voters, deadline, parts, now),
            Verdict::Failed(Shortfall::Contended) if self.retry_split(parts, now) => {
                Decision::Pending
            }
            // When a lease is attached, refusals prove it lost only if the remaining nodes are no quorum. With fewer
            // refusals the lease may still exist, so the failure counts as an outage once no further reply is due.
            Verdict::Failed(Shortfall::Contended)
                if self.attaches && self.tally.refused().len() <= parts.quorum.spare() =>
            {
                if self.tally.answered() != parts.quorum.all() && now < self.expires() {
                    return Decision::Pending;
                }
                Decision::Failed(Shortfall::Unavailable)
            }
            Verdict::Failed(why) => Decision::Failed(why),
        }
    }

    /// Decides a round that a quorum has granted. With fencing, the round succeeds only once a quorum has also stored
    /// the same fencing token, which may take a second round trip.
    fn agree_on_token(
        &mut self,
        voters: NodeSet,
        deadline: Instant,
        parts: &mut Parts,
        now: Instant,
    ) -> Decision {
        let Some(fence) = &mut self.fence else {
            return self.accept_proposal(deadline, parts.quorum, now);
        };
        let silent = parts.quorum.all().minus(self.tally.answered());
        let awaited = silent.or(self.tally.granted().minus(voters));
        loop {
            match fence.decide(voters, awaited) {
                Agreement::Token(token) => return Decision::Granted { deadline, token },
                Agreement::Raise { to, past, nodes } => {
                    parts.outbox.count(Meter::SecondTrip);
                    let id = parts.outbox.new_id(LockId::of(self.id));
                    self.raises.push(id);
                    let raise = Op::Raise {
                        key: Arc::clone(&self.spec.key),
                        owner: self.owner,
                        to,
                        past,
                    };
                    parts.outbox.send_all(nodes, id, &raise);
                }
                Agreement::Open if now < self.tally.expires() => return Decision::Pending,
                Agreement::Open | Agreement::Impossible => {
                    return Decision::Failed(Shortfall::Unavailable);
                }
            }
        }
    }

    /// Decides a granted round that needs no new fencing token, because fencing is off or a lease is attached. An
    /// unverified token from a ticket must first pass its check against the registers.
    fn accept_proposal(&mut self, deadline: Instant, quorum: Quorum, now: Instant) -> Decision {
        let (fault, why) = match self
            .ticket
            .as_ref()
            .map_or(Some(true), |it| it.verdict(quorum))
        {
            Some(true) => {
                let token = self.proposal;
                return Decision::Granted { deadline, token };
            }
            None if now < self.expires() => return Decision::Pending,
            None => {
                let detail = "no answer about the ticket's fencing token";
                (
                    Fault::new(FaultKind::Timeout, detail),
                    Shortfall::Unavailable,
                )
            }
            Some(false) => {
                let detail = "the ticket's fencing token was never granted";
                (Fault::new(FaultKind::Register, detail), Shortfall::Rejected)
            }
        };
        for node in self.tally.granted().iter() {
            self.reported[node] = Some(Vote::Failed(fault.clone()));
        }
        Decision::Failed(why)
    }

    /// Tries to resolve a split vote. One contender keeps its grants and repeats its request to the nodes that refused
    /// it, while the other contenders roll back. Returns whether this round has repeated any request.
    fn retry_split(&mut self, parts: &mut Parts, now: Instant) -> bool {
        let granted = self.tally.granted();
        if self.attaches || !self.contest.persists(granted, self.retries, self.is_try) {
            return false;
        }
        let mut asked = false;
        for node in self.tally.refused().iter() {
            if self.request_again(node, parts, now) {
                self.tally.ask_again(node);
                self.reported[node] = None;
                asked = true;
            }
        }
        self.retries += u32::from(asked);
        asked
    }

    /// Explains a failed round, node by node.
    pub(crate) fn refusal(&self, why: Shortfall, parts: &mut Parts, now: Instant) -> Refusal {
        let voters = parts.nodes.voters_since(self.started(), now);
        let raising = self.fence.as_ref().map_or(NodeSet::EMPTY, Fence::raising);
        let timeout = |what: &str| Vote::Failed(Fault::new(FaultKind::Timeout, what));
        let queued = match (self.queued_on.is_empty(), self.must_watch) {
            (true, _) => Queued::No,
            (false, false) => Queued::Behind(self.ahead),
            (false, true) => Queued::Watching,
        };
        // A node that is still answering this client's earlier requests is not to blame for a timeout.
        let halfway = now.before(now.since(self.started()) / 2);
        let is_overloaded = parts.scheduler.overload(self.started(), 0).is_some();
        let is_busy = |node| is_overloaded && parts.nodes.has_served_since(node, halfway);
        let vote = |node: usize| match &self.reported[node] {
            Some(Vote::Granted) if !voters.contains(node) => {
                Vote::Failed(parts.nodes.no_vote_reason(node, now))
            }
            Some(Vote::Granted) if raising.contains(node) => {
                timeout("no answer to the raise of its fencing register")
            }
            Some(vote) => vote.clone(),
            None if self.tally.retrying().contains(node) => Vote::Held { left: None },
            None if now >= self.expires() && !is_busy(node) => {
                let limit = self.spec.terms.timing.node_timeout().as_millis();
                timeout(&format!("no answer within {limit} ms"))
            }
            None => Vote::NotWaitedFor,
        };
        let mut refusal = Refusal::new(why, &parts.nodes, now, vote);
        refusal.queued = queued;
        // A connection can time out a little before the round does.
        let limit = self.spec.terms.timing.node_timeout();
        if why != Shortfall::Contended && now.since(self.started()) > limit / 2 {
            refusal.timeout = limit;
        }
        refusal.contest = (why == Shortfall::Contended).then(|| self.contest());
        refusal
    }

    /// Whether this round's grant can go to `waiter`, which must want the same ticket, sharing mode and terms. The
    /// check is needed because the caller that started the round may have left.
    pub(crate) fn suits(&self, waiter: &Waiter) -> bool {
        let ticket = waiter.kind.adopts().map(|secret| secret.owner);
        ticket == self.attaches.then_some(self.owner)
            && waiter.spec.shared == self.spec.shared
            && waiter.spec.terms == self.spec.terms
    }

    /// The round's duration as a sample of the round-trip time, or `None` if the round repeated requests after a split
    /// vote. The sample is capped at the node timeout, because any longer time was a pause of this process and not
    /// network latency.
    pub(crate) fn rtt_sample(&self, now: Instant) -> Option<Duration> {
        let elapsed = now.since(self.started());
        (self.retries == 0).then(|| elapsed.min(self.spec.terms.timing.node_timeout()))
    }

    /// Classifies a contended round: either another client has a quorum, or the vote is split.
    fn contest(&self) -> Contested {
        let granted = self.tally.granted();
        match self.contest.standing(granted) {
            // A round that overlaps a handover can see the last holder, the reservation and the next holder on
            // different nodes. That is not a split vote which a client further back in the queue has to resolve.
            Contested::Split { .. }
                if granted.is_empty() && !self.queued_on.is_empty() && !self.must_watch =>
            {
                Contested::Held {
                    free: self.contest.earliest_expiry(),
                }
            }
            standing => standing,
        }
    }

    pub(crate) fn place(&self) -> Option<Place> {
        self.place
    }

    /// The nodes that have refused the round and kept the client in their queue.
    pub(crate) fn queued_on(&self) -> NodeSet {
        self.queued_on
    }

    /// The id by which notifications refer to this round's keys.
    pub(crate) fn contender_id(&self) -> ContenderId {
        contender_id(self.owner, &self.spec)
    }

    pub(crate) fn id(&self) -> RequestId {
        self.id
    }

    pub(crate) fn is_raise(&self, id: RequestId) -> bool {
        self.raises.contains(&id)
    }

    pub(crate) fn owner(&self) -> OwnerToken {
        self.owner
    }

    pub(crate) fn spec(&self) -> &Spec {
        &self.spec
    }

    pub(crate) fn attaches(&self) -> bool {
        self.attaches
    }

    pub(crate) fn tally(&self) -> &Round {
        &self.tally
    }

    pub(crate) fn started(&self) -> Instant {
        self.tally.started()
    }

    pub(crate) fn expires(&self) -> Instant {
        self.tally.expires()
    }
}

/// The id under which other clients see a round. All readers of a lock share one id.
fn contender_id(owner: OwnerToken, spec: &Spec) -> ContenderId {
    match spec.shared {
        true => Owner::Readers.contender(),
        false => owner.head(),
    }
}
