//! One connection to a witness, as bytes: the login, and rounds of questions about the primaries of some nodes (P28).

use core::net::SocketAddr;
use std::mem;
use std::sync::Arc;

use redis::Value;

use super::witness::{self, SlotOwner};
use super::{Keyspace, Replies};
use crate::clock::Instant;
use crate::proto::topology::SentinelReport;
use crate::proto::{Credentials, Fault, FaultKind, HostPort, Locator};

/// The size limit of a reply. The largest is the slot map of a fragmented cluster.
const MAX_REPLY: usize = 16 << 20;

/// Which server a witness takes for the primary of one node.
#[derive(Clone, PartialEq)]
pub(crate) enum Answer {
    Server(HostPort, Option<SentinelReport>),
    /// The cluster member that was asked, which [`WitnessChannel::member`] describes.
    Itself,
    Unknown(Fault),
}

/// The result of one round.
pub(crate) struct Answers {
    /// A clock reading from before the questions were sent.
    pub(crate) asked: Instant,
    pub(crate) by_node: Vec<Answer>,
}

impl Answers {
    /// For how many nodes the witness has named a primary.
    pub(crate) fn named(&self) -> usize {
        let is_named = |answer: &&Answer| !matches!(answer, Answer::Unknown(_));
        self.by_node.iter().filter(is_named).count()
    }
}

/// What the commands in flight ask for.
enum Query {
    Login,
    Primaries,
    /// The slot map, and the primaries again, after these answers.
    OwnEntry(Vec<Answer>),
}

pub(crate) struct WitnessChannel {
    host: Arc<str>,
    keyspaces: Arc<[Keyspace]>,
    /// The IP address and port that were reached, if they are known.
    pub(crate) peer: Option<SocketAddr>,
    /// A cluster member's entry in its own slot map. It is read when the member first names itself.
    pub(crate) member: Option<SlotOwner>,
    /// Whether this sentinel has refused `SENTINEL MASTER`. If so, the command is not sent again, because each refusal
    /// adds an entry to the sentinel's ACL log.
    refuses_reports: bool,
    in_flight: Option<(Query, Instant)>,
    /// How many replies are missing, and those that have arrived.
    missing: usize,
    replies: Vec<Value>,
    pub(crate) input: Replies,
    pub(crate) output: Vec<u8>,
}

impl WitnessChannel {
    pub(crate) fn new(address: &HostPort, keyspaces: &Arc<[Keyspace]>) -> Self {
        WitnessChannel {
            host: Arc::clone(&address.host),
            keyspaces: Arc::clone(keyspaces),
            peer: None,
            member: None,
            refuses_reports: false,
            in_flight: None,
            missing: 0,
            replies: Vec::new(),
            input: Replies::default(),
            output: Vec::new(),
        }
    }

    /// Starts the handshake, which ends with the first round.
    pub(crate) fn begin(&mut self, credentials: &Credentials, now: Instant) {
        let Some(auth) = witness::auth(credentials) else {
            return self.ask(now);
        };
        self.write(&auth);
        self.in_flight = Some((Query::Login, now));
    }

    /// When the unanswered commands were sent, if there are any.
    pub(crate) fn asked(&self) -> Option<Instant> {
        self.in_flight.as_ref().map(|(_, asked)| *asked)
    }

    /// Starts a round. The previous one must have ended.
    pub(crate) fn ask(&mut self, now: Instant) {
        for keyspace in Arc::clone(&self.keyspaces).iter() {
            if let Some(Locator::Service(service)) = keyspace.locator() {
                self.write(&witness::ask_sentinel(service));
                if !self.refuses_reports {
                    self.write(&witness::ask_report(service));
                }
            } else {
                self.write(&witness::ask_member(keyspace));
            }
        }
        self.in_flight = Some((Query::Primaries, now));
    }

    fn write(&mut self, command: &[u8]) {
        self.output.extend(command);
        self.missing += 1;
    }

    /// Processes `count` bytes that were read into the input. Returns the answers if they complete a round.
    ///
    /// # Errors
    /// The connection should be replaced: it is broken, or its next login may fare better.
    pub(crate) fn received(
        &mut self,
        count: usize,
        now: Instant,
    ) -> Result<Option<Answers>, Fault> {
        self.input.received(count);
        while let Some(reply) = self.input.next(MAX_REPLY)? {
            witness::check_admitted(&reply)?;
            let unasked = || Fault::new(FaultKind::Protocol, "a reply without a request");
            self.missing = self.missing.checked_sub(1).ok_or_else(unasked)?;
            self.replies.push(reply);
        }
        let Some((query, asked)) = self.in_flight.take_if(|_| self.missing == 0) else {
            return Ok(None);
        };
        let replies = mem::take(&mut self.replies);
        let by_node = match query {
            Query::Login => {
                witness::read_auth(&replies[0])?;
                self.ask(now);
                return Ok(None);
            }
            Query::Primaries => self.read_answers(&replies),
            Query::OwnEntry(before) => self.read_own_entry(&before, &replies[0], &replies[1..]),
        };
        for (answer, keyspace) in by_node.iter().zip(self.keyspaces.iter()) {
            if let Answer::Unknown(why) = answer
                && why.is_permanent()
            {
                return Err(witness::with_member_permissions(why.clone(), keyspace));
            }
        }
        if self.member.is_none() && by_node.contains(&Answer::Itself) {
            self.write(&witness::ask_slots());
            self.ask(now);
            self.in_flight = Some((Query::OwnEntry(by_node), now));
            return Ok(None);
        }
        Ok(Some(Answers { asked, by_node }))
    }

    fn read_answers(&mut self, replies: &[Value]) -> Vec<Answer> {
        // The nodes of a witness are all of one kind, so each has the same number of replies.
        let by_node = replies.chunks(replies.len() / self.keyspaces.len());
        let read = |(keyspace, replies): (&Keyspace, &[Value])| {
            let named = match keyspace.locator() {
                Some(Locator::Service(service)) => {
                    witness::read_sentinel(&replies[0], service).map(Some)
                }
                _ => witness::read_member(&replies[0], &self.host),
            };
            let report = replies.get(1);
            self.refuses_reports |= report.is_some_and(witness::is_forbidden);
            match named {
                Ok(Some(primary)) => {
                    let report = report.and_then(|reply| witness::read_report(reply, &primary));
                    Answer::Server(primary, report)
                }
                Ok(None) => Answer::Itself,
                Err(why) => Answer::Unknown(why),
            }
        };
        self.keyspaces.iter().zip(by_node).map(read).collect()
    }

    /// A member that owns a slot replies without an address, so its address is taken from the slot `map`. The map's
    /// entry describes this member only if the member owned the slot both before and after the map was read.
    fn read_own_entry(&mut self, before: &[Answer], map: &Value, replies: &[Value]) -> Vec<Answer> {
        let mut after = self.read_answers(replies);
        let is_kept =
            |node: &usize| before[*node] == Answer::Itself && after[*node] == Answer::Itself;
        let kept = (0..after.len()).find(is_kept);
        let entry = match kept.and_then(|node| self.keyspaces[node].locator()) {
            Some(Locator::Slot(slot)) => witness::read_slots(map, *slot, &self.host),
            _ => Err(Fault::new(FaultKind::NotServing, "its slots are changing")),
        };
        match entry {
            Ok(entry) => self.member = Some(entry),
            Err(why) => {
                for answer in after.iter_mut().filter(|answer| **answer == Answer::Itself) {
                    *answer = Answer::Unknown(why.clone());
                }
            }
        }
        after
    }
}
