//! The connection to one witness (a sentinel or cluster member), which all nodes that list the witness share (P28).
//!
//! It only collects answers, and each node decides which primary to trust. Like a node's connection it does no I/O, and
//! gets its candidates from a [`Dialler`]. Their handshake is the first round of questions.
//!
//! | the connection | a candidate starts | it is adopted |
//! |---|---|---|
//! | is missing or silent | as soon as the budget allows | always |
//! | gives useless answers | as [`Redial`] says | unless it names fewer primaries |
//! | gives useful answers | after [`REFRESH`], if the client is in use | the same |

use core::net::SocketAddr;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use self::own_address::{OwnAddress, Verification};
use self::redial::Redial;
use super::budget::Budget;
use super::dialler::{self, Dialler, Purpose};
use super::witnesses::REFRESH;
use super::{Activity, Connection, RedisSockets, STABLE_AFTER, SocketId};
use crate::clock::Instant;
use crate::proto::{Credentials, DialStep, Fault, FaultKind, HostPort, WitnessReply};
use crate::store::redis::{Answer, Answers, Keyspace, WitnessChannel};

mod own_address;
mod redial;
#[cfg(test)]
mod tests;

/// The interval at which a witness is queried. An idle client keeps querying, and so follows a failover at once.
const ASK_EVERY: Duration = Duration::from_millis(500);

/// The shortest pause between two rounds, which applies when a node has lost its connection.
const MIN_PAUSE: Duration = Duration::from_millis(50);

/// The timeout for a round, and for connecting. It is generous because a late reply is harmless: an answer is trusted
/// for a fixed time from when the question was sent.
const TIMEOUT: Duration = Duration::from_secs(2);

/// An attempt is reported just before the node's own is overdue, so that the node's error can name the step that is
/// stuck.
const REPORT_AFTER: Duration = Duration::from_millis(1900);

type Candidate = dialler::Candidate<WitnessChannel>;

pub(crate) struct WitnessConnection {
    /// The position of the witness in the URL's list of addresses.
    index: usize,
    address: HostPort,
    keyspaces: Arc<[Keyspace]>,
    nodes: Vec<Node>,
    dialler: Dialler<WitnessChannel>,
    /// The candidate that was adopted. It stays open while it is silent, because the server may only be slow.
    current: Option<Candidate>,
    /// The latest answers, or why no connection answers. `None` at first.
    latest: Option<Result<Answers, Fault>>,
    /// Whether [`Redial`] has yet to see the latest answers.
    is_unjudged: bool,
    /// When the next round is due, and the earliest time for it.
    ask_at: Instant,
    pause_until: Instant,
    /// When the latest attempt that has ended began.
    dialled: Instant,
    refresh_at: Instant,
    redial: Redial,
    own: Option<OwnAddress>,
    verification: Option<Verification>,
    activity: Activity,
    /// When the client last used one of the nodes.
    used_at: Instant,
}

/// A witness's view of one node.
#[derive(Clone, Default)]
struct Node {
    undelivered: Option<WitnessReply>,
    named: Option<HostPort>,
    /// Whether the node was connected to that server when it got the reply.
    is_useful: bool,
    /// Whether the node lacks a primary, and the client a quorum.
    is_needed: bool,
}

impl WitnessConnection {
    /// Starts the first attempt at once. There is a keyspace for each node, and at least one.
    pub(crate) fn new(
        index: usize,
        address: HostPort,
        keyspaces: Arc<[Keyspace]>,
        seed: u64,
        now: Instant,
    ) -> Self {
        let mut witness = WitnessConnection {
            index,
            address,
            nodes: vec![Node::default(); keyspaces.len()],
            keyspaces,
            dialler: Dialler::new(TIMEOUT / 2, seed),
            current: None,
            latest: None,
            is_unjudged: false,
            ask_at: now.after(REPORT_AFTER),
            pause_until: now,
            dialled: now,
            refresh_at: now,
            redial: Redial::default(),
            own: None,
            verification: None,
            activity: Activity::Idle,
            used_at: now,
        };
        // A wrong password is refused by every witness, so the first pause after it is longer than a node's.
        witness.dialler.budget = Budget::new(TIMEOUT, TIMEOUT, seed);
        witness.dial(now);
        witness
    }

    /// The sockets that should be open, each with the address to dial.
    pub(crate) fn sockets(&self) -> impl Iterator<Item = (SocketId, &HostPort)> {
        let listed = self.current.iter().chain(&self.dialler.candidates);
        let other = self
            .verification
            .iter()
            .map(|other| (other.socket, &other.address));
        listed
            .map(|candidate| (candidate.socket, &self.address))
            .chain(other)
    }

    /// The time within which an attempt should succeed.
    pub(crate) fn connect_timeout(&self) -> Duration {
        self.dialler.timeout
    }

    /// Passes a new reply to the node at `position` among the keyspaces.
    pub(crate) fn deliver(&mut self, position: usize, connection: &mut Connection, now: Instant) {
        let node = &mut self.nodes[position];
        if let Some(reply) = node.undelivered.take() {
            node.named = reply.primary.as_ref().ok().cloned();
            connection.on_witness_reply(reply, now);
            connection.on_witness_dialled(self.index, self.dialled, now);
            node.is_useful =
                node.named.is_some() && node.named.as_ref() == connection.connected_primary();
        }
    }

    /// Whether [`WitnessConnection::deliver`] has work.
    pub(crate) fn has_replies(&self) -> bool {
        self.nodes.iter().any(|node| node.undelivered.is_some())
    }

    /// Learns from one of the nodes what the client is doing. Traffic counts as use, so that a client that only
    /// inspects locks follows a moved address too.
    pub(crate) fn observe(&mut self, position: usize, connection: &Connection) {
        self.nodes[position].is_needed =
            connection.lacks_primary() && connection.dialler.budget.is_needed;
        self.activity = connection.activity;
        if let Some(witnesses) = &connection.witnesses {
            self.used_at = self.used_at.max(witnesses.used_at).max(connection.heard());
        }
    }

    /// Skips the usual pause before the next round, because a failover may have happened.
    pub(crate) fn ask_now(&mut self) {
        if self.current.is_some() {
            self.ask_at = self.pause_until;
        }
    }

    /// When [`WitnessConnection::handle_timeout`] must be called at the latest.
    pub(crate) fn next_timeout(&self) -> Instant {
        let candidates = self
            .dialler
            .candidates
            .iter()
            .map(|candidate| candidate.due);
        let verification = self.verification.as_ref().map(|other| other.due);
        candidates
            .chain(verification)
            .chain(self.dial_due())
            .fold(self.round_due(), Instant::min)
    }

    /// Starts the rounds and attempts that are due. Call this after the sockets have been read, and the replies
    /// delivered.
    pub(crate) fn handle_timeout(&mut self, now: Instant) {
        while let Some(candidate) = self.dialler.take_due(now) {
            let why = self
                .dialler
                .timed_out(&candidate, now.since(candidate.started));
            self.on_candidate_failed(&candidate, why, now);
        }
        if self
            .verification
            .as_ref()
            .is_some_and(|other| other.due <= now)
        {
            self.end_verification(now);
        }
        if self.round_due() <= now {
            self.next_round(now);
        }
        self.dialler.budget.is_needed =
            self.answers().is_none() && self.nodes.iter().any(|node| node.is_needed);
        if self.wants_redial(now) || self.dial_due().is_some_and(|due| due <= now) {
            self.dial(now);
        }
    }

    /// The latest answers, unless the connection is missing or silent.
    fn answers(&self) -> Option<&Answers> {
        self.latest.as_ref()?.as_ref().ok()
    }

    /// When the round in flight is overdue, or else the next one starts.
    fn round_due(&self) -> Instant {
        match self
            .current
            .as_ref()
            .and_then(|current| current.channel.asked())
        {
            Some(asked) if self.answers().is_some() => asked.after(TIMEOUT),
            _ => self.ask_at.max(self.pause_until),
        }
    }

    /// Asks the witness, or tells the nodes why that is impossible. Each reply makes a node check that its primary is
    /// still confirmed, so a fault is repeated.
    fn next_round(&mut self, now: Instant) {
        self.ask_at = now.after(ASK_EVERY);
        match (&mut self.current, self.dialler.candidates.first()) {
            (Some(current), _) if current.channel.asked().is_none() => current.channel.ask(now),
            (Some(_), _) => {
                let detail = format!("no answer for {} ms", TIMEOUT.as_millis());
                self.fail(Fault::new(FaultKind::Timeout, detail), now);
            }
            (None, Some(oldest)) if now.since(oldest.started) >= REPORT_AFTER => {
                self.fail(self.dialler.timed_out(oldest, REPORT_AFTER), now);
            }
            (None, _) => self.publish(now),
        }
    }

    fn fail(&mut self, why: Fault, now: Instant) {
        (self.latest, self.is_unjudged) = (Some(Err(why)), false);
        self.publish(now);
    }

    fn on_answers(&mut self, answers: Answers, now: Instant) {
        (self.latest, self.is_unjudged) = (Some(Ok(answers)), true);
        self.find_own_address(now);
        self.publish(now);
    }

    /// Prepares a reply for each node. One that names the witness itself waits until its address is known.
    fn publish(&mut self, now: Instant) {
        self.pause_until = now.after(MIN_PAUSE);
        let own = self.own.as_ref().and_then(|own| own.found.as_ref());
        for (position, node) in self.nodes.iter_mut().enumerate() {
            let (asked, answer) = match &self.latest {
                Some(Ok(answers)) => (answers.asked, answers.by_node[position].clone()),
                Some(Err(why)) => (now, Answer::Unknown(why.clone())),
                None => return,
            };
            let (primary, report) = match (answer, own) {
                (Answer::Server(primary, report), _) => (Ok(primary), report),
                (Answer::Itself, Some(own)) => (Ok(own.clone()), None),
                (Answer::Itself, None) => continue,
                (Answer::Unknown(why), _) => (Err(why), None),
            };
            node.undelivered = Some(WitnessReply {
                witness: self.index,
                asked,
                primary,
                report,
            });
        }
    }
}

/// When to start a candidate, and whether to adopt it.
impl WitnessConnection {
    fn next_attempt(&self, wanted: Instant) -> Instant {
        self.dialler
            .budget
            .next_attempt(wanted, self.activity == Activity::Holding)
    }

    fn dial_due(&self) -> Option<Instant> {
        if self.answers().is_none() {
            return Some(self.next_attempt(self.dialled));
        }
        let is_in_use = self.activity != Activity::Idle || self.used_at >= self.refresh_at;
        is_in_use.then(|| self.next_attempt(self.refresh_at))
    }

    fn wants_redial(&mut self, now: Instant) -> bool {
        if !mem::take(&mut self.is_unjudged)
            || self.verification.is_some()
            || self.next_attempt(now) > now
        {
            return false;
        }
        let named: Vec<_> = self.nodes.iter().map(|node| node.named.clone()).collect();
        let useful = self.nodes.iter().filter(|node| node.is_useful).count();
        let (is_holding, draw) = (
            self.activity == Activity::Holding,
            self.dialler.budget.draw(),
        );
        self.redial.is_due(&named, useful, is_holding, draw, now)
    }

    fn dial(&mut self, now: Instant) {
        self.refresh_at = now.after(REFRESH.mul_f64(1.0 + self.dialler.budget.draw() / 2.0));
        let channel = WitnessChannel::new(&self.address, &self.keyspaces);
        self.dialler.start(Purpose::Connect, channel, now);
    }

    fn on_candidate_answered(&mut self, candidate: Candidate, new: Answers, now: Instant) {
        let is_prompt = self.dialler.on_success(&candidate, now);
        if self.answers().is_some() {
            self.dialler.budget.reset();
        } else if is_prompt {
            self.dialler.budget.on_prompt_answer();
        }
        self.dialled = self.dialled.max(candidate.started);
        if self.answers().is_some_and(|old| old.named() > new.named()) {
            return self.publish(now);
        }
        self.dialler.candidates.clear();
        self.current = Some(candidate);
        if self.answers().is_some_and(|old| old.asked > new.asked) {
            // These answers would expire before those that the nodes have.
            self.next_round(now);
        } else {
            self.ask_at = new.asked.after(ASK_EVERY);
            self.on_answers(new, now);
        }
    }

    /// The connection stays in use, because a server may refuse only new ones.
    fn on_candidate_failed(&mut self, candidate: &Candidate, why: Fault, now: Instant) {
        self.dialler.on_failure(candidate, &why, now);
        self.dialled = self.dialled.max(candidate.started);
        if self.current.is_none() {
            self.fail(why, now);
        } else {
            self.publish(now);
        }
    }

    /// A socket has ended, or could not be opened.
    pub(crate) fn disconnected(&mut self, socket: SocketId, why: Fault, now: Instant) {
        if let Some(lost) = self.current.take_if(|current| current.socket == socket) {
            if now.since(lost.started) < STABLE_AFTER {
                self.dialler.budget.on_failure(&why, true, now);
            } else {
                self.dialler.budget.reset();
            }
            self.fail(why, now);
        } else if let Some(candidate) = self.dialler.take(socket) {
            self.on_candidate_failed(&candidate, why, now);
        } else if self.is_verification(socket) {
            self.end_verification(now);
        }
    }

    /// Whether the socket leads to another address than the URL's.
    pub(crate) fn is_verification(&self, socket: SocketId) -> bool {
        self.verification
            .as_ref()
            .is_some_and(|other| other.socket == socket)
    }

    fn channel(&mut self, socket: SocketId) -> Option<&mut WitnessChannel> {
        match (&mut self.current, &mut self.verification) {
            (Some(current), _) if current.socket == socket => Some(&mut current.channel),
            (_, Some(other)) if other.socket == socket => Some(&mut other.channel),
            _ => Some(&mut self.dialler.get(socket)?.channel),
        }
    }
}

impl RedisSockets for WitnessConnection {
    fn on_step(&mut self, socket: SocketId, step: DialStep, now: Instant) {
        self.dialler.on_step(socket, step, now);
    }

    fn on_peer(&mut self, socket: SocketId, peer: Option<SocketAddr>) {
        if let Some(channel) = self.channel(socket) {
            channel.peer = peer;
        }
    }

    fn connected(&mut self, socket: SocketId, credentials: Credentials, now: Instant) {
        self.dialler.on_redis_open(socket, now);
        if let Some(channel) = self.channel(socket) {
            channel.begin(&credentials, now);
        }
    }

    fn room(&mut self, socket: SocketId) -> &mut [u8] {
        self.channel(socket)
            .map_or(&mut [], |channel| channel.input.room())
    }

    fn received(&mut self, socket: SocketId, count: usize, now: Instant) {
        match self
            .channel(socket)
            .map_or(Ok(None), |channel| channel.received(count, now))
        {
            Ok(None) => {}
            Ok(Some(_)) if self.is_verification(socket) => self.end_verification(now),
            Ok(Some(answers)) => match self.dialler.take(socket) {
                Some(candidate) => self.on_candidate_answered(candidate, answers, now),
                None => {
                    self.ask_at = self.ask_at.min(answers.asked.after(ASK_EVERY));
                    self.on_answers(answers, now);
                }
            },
            Err(why) => self.disconnected(socket, why, now),
        }
    }

    fn outgoing(&mut self, socket: SocketId) -> &[u8] {
        self.channel(socket).map_or(&[], |channel| &channel.output)
    }

    fn sent(&mut self, socket: SocketId, count: usize) {
        if let Some(channel) = self.channel(socket) {
            channel.output.drain(..count);
        }
    }
}
