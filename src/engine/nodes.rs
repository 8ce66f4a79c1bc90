//! What is known of the nodes: whether they answer, whose vote counts, how their clocks stand.

use std::sync::Arc;
use std::time::Duration;

use super::acquire::Refusal;
use super::meters::Meter;
use super::record::LockId;
use super::{Engine, EngineConfig, Notice};
use crate::clock::Instant;
use crate::error::{NodeVote, Vote as SeenVote};
use crate::proto::{
    AdminReply, Event, Fault, FaultKind, NodeIdentity, NodeState, NodeStatus, Op, Reply,
};
use crate::quorum::{NewSet, NodeSet, Pace, Quorum, Reading, Roster, Shortfall, Standing};

/// Whether it is worth asking the nodes for a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outlook {
    /// A quorum may answer; or it is certain that it never will, which a round tells best.
    Open,
    /// Connections are being made: a quorum may be there soon.
    Soon,
    /// Too many nodes are away.
    Closed,
}

/// What it is worth asking the nodes for.
#[derive(Clone, Copy, Debug)]
pub(super) struct Able {
    /// Their votes may suffice for a lock.
    pub(super) grant: bool,
    /// For an extension it is enough that they answer: a key that was ours all the time counts on a
    /// node without a vote, too (P7).
    pub(super) extend: bool,
}

/// Whether a node answers.
#[derive(Clone, Debug)]
enum Contact {
    /// The connection is being made, for the first time or after one that ended like this.
    Connecting(Option<Fault>),
    Ready,
    /// It has not answered for longer than the node timeout.
    Silent,
    Down(Fault),
}

struct Node {
    contact: Contact,
    since: Instant,
    /// When its last connection was ready.
    met: Option<Instant>,
    /// What it answers to every request, if that is an error, and since when.
    trouble: Option<(Fault, Instant)>,
    /// When an outage was last worth a warning, and whether the present one was.
    warned: Option<Instant>,
    told: bool,
    /// Where it stood when that was last counted.
    counted_as: &'static str,
}

impl Node {
    /// Whether it refuses what takes memory, as far as is known: an extension takes none.
    fn is_full(&self, now: Instant) -> bool {
        let full = |why: &Fault| why.kind() == FaultKind::OutOfMemory;
        let trouble = self.trouble.as_ref();
        trouble.is_some_and(|(why, since)| full(why) && now.since(*since) < 5 * REMIND)
    }

    /// Whoever has served us before may do so again: after a failover, or with the next password.
    fn refuses_for_good(&self, fault: &Fault) -> bool {
        let passes = matches!(fault.kind(), FaultKind::Auth | FaultKind::ReadOnly);
        fault.is_permanent() && !(passes && self.met.is_some())
    }
}

pub(super) struct Nodes {
    names: Arc<[Arc<str>]>,
    quorum: Quorum,
    node_timeout: Duration,
    restart_delay: Duration,
    nodes: Vec<Node>,
    pub(super) roster: Roster,
    /// The nodes that had a vote when open rounds were last looked at for it.
    judged: NodeSet,
    pub(super) pace: Pace,
    /// When the first connections were begun, until all nodes were met; and by when they must be.
    begun: Option<Instant>,
    met_by: Option<Instant>,
}

/// A node that was back for less than this has not been away for a second time.
const BRIEF: Duration = Duration::from_secs(2);

/// How often a node that comes and goes is worth a warning.
const REMIND: Duration = Duration::from_secs(60);

/// Whether it says that the node would grant a lock.
fn grants(answer: &Result<AdminReply, Fault>) -> bool {
    matches!(answer, Ok(AdminReply::Server(server)) if server.grants())
}

impl Nodes {
    pub(super) fn new(rules: &EngineConfig, quorum: Quorum, now: Instant) -> Self {
        let node = |_| Node {
            contact: Contact::Connecting(None),
            since: now,
            met: None,
            trouble: None,
            warned: None,
            told: false,
            counted_as: "",
        };
        Nodes {
            names: Arc::clone(&rules.names),
            quorum,
            node_timeout: rules.node_timeout,
            restart_delay: rules.restart_delay,
            nodes: (0..quorum.nodes()).map(node).collect(),
            roster: Roster::new(quorum, rules.guard, rules.restart_delay),
            judged: NodeSet::EMPTY,
            pace: Pace::new(quorum, rules.drift, rules.node_timeout, rules.restart_delay),
            begun: Some(now),
            met_by: None,
        }
    }

    fn select(&self, rule: impl Fn(&Node) -> bool) -> NodeSet {
        let nodes = self.nodes.iter().enumerate();
        let fits = nodes.filter(|(_, node)| rule(node));
        fits.map(|(index, _)| index).collect()
    }

    /// The nodes that have a vote.
    pub(super) fn counted(&mut self, now: Instant) -> NodeSet {
        self.roster.counted(now)
    }

    /// Those of them whose answers to a round that began at `asked` count.
    pub(super) fn counted_for(&mut self, asked: Instant, now: Instant) -> NodeSet {
        self.roster.counted_for(asked, now)
    }

    /// The nodes that have a connection, be they silent or not.
    pub(super) fn reachable(&self) -> NodeSet {
        self.select(|node| matches!(node.contact, Contact::Ready | Contact::Silent))
    }

    pub(super) fn outlook(&mut self, now: Instant) -> Outlook {
        let ready = self.select(|node| matches!(node.contact, Contact::Ready));
        if self.quorum.reached_by(ready.and(self.counted(now))) {
            return match self.all_met(now) {
                true => Outlook::Open,
                false => Outlook::Soon,
            };
        }
        if self.is_hopeless() {
            return Outlook::Open;
        }
        let soon = self.select(|node| matches!(node.contact, Contact::Connecting(_)));
        let standing = |node| self.roster.standing(node, now);
        // One that was never met may have a vote, and may show that all the others have one.
        let unread = soon.iter().any(|node| standing(node) == Standing::Unread);
        let counted = ready
            .or(soon)
            .iter()
            .filter(|&node| standing(node) == Standing::Counts);
        let enough = counted.count() >= self.quorum.needed();
        let reachable = self.quorum.reached_by(ready.or(soon));
        match reachable && (unread || (enough && !soon.is_empty())) {
            true => Outlook::Soon,
            false => Outlook::Closed,
        }
    }

    /// Whether the nodes had their time to connect for the first time: as long again as a quorum of them
    /// took. Else the first locks would stand on a bare quorum.
    fn all_met(&mut self, now: Instant) -> bool {
        let Some(begun) = self.begun else {
            return true;
        };
        let until = *self.met_by.get_or_insert(now.after(now.since(begun)));
        let first = |node: &Node| matches!(node.contact, Contact::Connecting(None));
        if now >= until || self.select(first).is_empty() {
            (self.begun, self.met_by) = (None, None);
        }
        self.begun.is_none()
    }

    pub(super) fn able(&mut self, now: Instant) -> Able {
        Able {
            grant: self.outlook(now) == Outlook::Open,
            extend: self.quorum_answers(),
        }
    }

    fn quorum_answers(&self) -> bool {
        let ready = self.select(|node| matches!(node.contact, Contact::Ready));
        self.quorum.reached_by(ready)
    }

    pub(super) fn is_closed(&mut self, now: Instant) -> bool {
        self.outlook(now) == Outlook::Closed
    }

    /// Whether so many nodes refuse to serve us at all that waiting is of no use.
    fn is_hopeless(&self) -> bool {
        let refuses = |node: &Node| matches!(&node.contact, Contact::Down(fault) if node.refuses_for_good(fault));
        self.select(refuses).len() > self.quorum.spare()
    }

    /// Whether it is of no use to wait until the node does what it has refused like this.
    pub(super) fn refuses_for_good(&self, node: usize, fault: &Fault) -> bool {
        self.nodes[node].refuses_for_good(fault)
    }

    /// Why a node is not asked, if it is not.
    pub(super) fn refusal(&self, node: usize, now: Instant) -> Option<Fault> {
        if let Standing::Twin { .. } = self.roster.standing(node, now) {
            return Some(self.without_vote(node, now));
        }
        match &self.nodes[node].contact {
            Contact::Ready => None,
            Contact::Silent => Some(self.silent(node, now)),
            Contact::Down(fault) | Contact::Connecting(Some(fault)) => Some(fault.clone()),
            Contact::Connecting(None) => Some(Fault::new(FaultKind::Timeout, "no connection yet")),
        }
    }

    /// How many nodes have a vote, and grant what they are asked for.
    pub(super) fn sound(&mut self, now: Instant) -> usize {
        let votes = self.counted(now).minus(self.refusing(now));
        let sound = |&node: &usize| self.nodes[node].trouble.is_none();
        votes.iter().filter(sound).count()
    }

    /// The nodes that are not asked.
    pub(super) fn refusing(&self, now: Instant) -> NodeSet {
        let refuses = |node: &usize| self.refusal(*node, now).is_some();
        self.quorum.all().iter().filter(refuses).collect()
    }

    fn silent(&self, node: usize, now: Instant) -> Fault {
        let silence = self.node_timeout + now.since(self.nodes[node].since);
        let detail = format!("no answer for {} ms", silence.as_millis());
        Fault::new(FaultKind::Timeout, detail)
    }

    /// Why the grant of a node does not count (P10, P11).
    pub(super) fn without_vote(&self, node: usize, now: Instant) -> Fault {
        match self.roster.standing(node, now) {
            Standing::Twin { of } => {
                let detail = format!("the same server as {}", self.names[of]);
                Fault::new(FaultKind::Duplicate, detail)
            }
            Standing::Young { until } => {
                let left = until.since(now);
                let detail = match self.new_set(node, now) {
                    Some(why) => format!("{why}; has a vote in {left:.1?}"),
                    None => format!("restarted or lost its data; has a vote again in {left:.1?}"),
                };
                Fault::new(FaultKind::Restarting, detail)
            }
            _ => Fault::new(FaultKind::Restarting, "had no vote when it was asked"),
        }
    }

    /// Why a node waits for its vote, if the reason is that its set is new (P27).
    fn new_set(&self, node: usize, now: Instant) -> Option<Arc<str>> {
        let nodes = self.quorum.nodes();
        let why = match self.roster.new_set(node, now)? {
            NewSet::Strict => "the set looks new, and restart_guard is \"strict\"".to_owned(),
            NewSet::Unconfirmed { answered, needed } => format!(
                "the set looks new, and {needed} of its {nodes} nodes must answer once to confirm \
                 that, {answered} did"
            ),
        };
        Some(why.into())
    }

    /// Each node's part, for an error.
    pub(super) fn votes(&self, part: impl Fn(usize) -> SeenVote) -> Box<[SeenVote]> {
        (0..self.names.len()).map(part).collect()
    }

    /// The same with the nodes' names, as a caller gets it.
    pub(super) fn named(&self, votes: Box<[SeenVote]>) -> Vec<NodeVote> {
        let votes = self.names.iter().cloned().zip(votes);
        votes.map(|(node, vote)| NodeVote { node, vote }).collect()
    }

    /// Why no lock is to be had now, without asking anybody.
    pub(super) fn shortfall(&mut self, now: Instant) -> Refusal {
        let counted = self.counted(now);
        let votes = self.votes(|node| match self.refusal(node, now) {
            Some(fault) => SeenVote::Failed(fault),
            None if !counted.contains(node) => SeenVote::Failed(self.without_vote(node, now)),
            None => SeenVote::NotWaitedFor,
        });
        match self.is_hopeless() {
            true => Refusal::new(Shortfall::Rejected, votes, now),
            false => Refusal::new(Shortfall::Unavailable, votes, now),
        }
    }

    /// A node has answered a request. An error that concerns one key alone says nothing of the node.
    /// Whether it stands elsewhere now.
    pub(super) fn answered(&mut self, node: usize, reply: &Reply, now: Instant) -> bool {
        let node = &mut self.nodes[node];
        let before = node.trouble.is_some();
        match reply {
            Reply::Failed(fault) => {
                let own = !fault.is_silence()
                    && !matches!(
                        fault.kind(),
                        FaultKind::NotALock | FaultKind::Register | FaultKind::Overloaded
                    );
                if own {
                    let since = node.trouble.take().map_or(now, |(_, since)| since);
                    node.trouble = Some((fault.clone(), since));
                }
            }
            Reply::Admin(answer) if grants(answer) => {
                // That is more than was tried.
                let more = [FaultKind::WrongSlot, FaultKind::ServerError];
                node.trouble.take_if(|(why, _)| !more.contains(&why.kind()));
            }
            // These pass where a grant does not; what was not sent was not answered.
            Reply::Renewed | Reply::Absent if node.is_full(now) => {}
            Reply::Released { .. } | Reply::Raised(_) | Reply::Admin(_) => {}
            Reply::NotSent(_) | Reply::Done => {}
            _ => node.trouble = None,
        }
        before != node.trouble.is_some()
    }

    /// Whether another set of nodes has a vote than when this was last asked.
    pub(super) fn votes_changed(&mut self, now: Instant) -> bool {
        if self.met_by.is_some_and(|until| until <= now) {
            (self.begun, self.met_by) = (None, None);
        }
        let counted = self.roster.counted(now);
        std::mem::replace(&mut self.judged, counted) != counted
    }

    pub(super) fn next_change(&self) -> Option<Instant> {
        let met_by = self.met_by.unwrap_or(Instant::FAR);
        let next = self.roster.next_change().min(self.pace.due()).min(met_by);
        (next < Instant::FAR).then_some(next)
    }

    /// What is known of the nodes, for people to look at.
    pub(super) fn statuses(&self, now: Instant) -> Vec<NodeStatus> {
        let status = |(index, name): (usize, &Arc<str>)| {
            let (state, since) = self.state(index, now);
            NodeStatus {
                name: Arc::clone(name),
                new_set: match state {
                    NodeState::Restarting { .. } => self.new_set(index, now),
                    _ => None,
                },
                state,
                since: now.since(since),
            }
        };
        self.names.iter().enumerate().map(status).collect()
    }

    fn state(&self, index: usize, now: Instant) -> (NodeState, Instant) {
        let node = &self.nodes[index];
        // What passes by itself is no exclusion.
        let out = |why: &Fault| match why.is_permanent() {
            true => NodeState::Excluded { why: why.clone() },
            false => NodeState::Down { why: why.clone() },
        };
        match &node.contact {
            Contact::Connecting(why) => {
                let why = why.clone();
                return (NodeState::Connecting { why }, node.since);
            }
            Contact::Silent => {
                let why = self.silent(index, now);
                return (NodeState::Suspect { why }, node.since);
            }
            Contact::Down(why) => return (out(why), node.since),
            Contact::Ready => {}
        }
        if let Some((why, since)) = &node.trouble {
            return (out(why), *since);
        }
        match self.roster.standing(index, now) {
            Standing::Counts => {
                let counts_from = self.roster.counts_from(index).filter(|from| *from <= now);
                (
                    NodeState::Ready,
                    node.since.max(counts_from.unwrap_or(node.since)),
                )
            }
            Standing::Young { until } => {
                let left = until.since(now);
                let since = until.before(self.restart_delay);
                (NodeState::Restarting { left }, since)
            }
            Standing::Twin { .. } => {
                let why = self.without_vote(index, now);
                (NodeState::Excluded { why }, node.since)
            }
            Standing::Unread => (NodeState::Connecting { why: None }, node.since),
        }
    }
}

impl Engine {
    /// A node's connection, or its data, is not what it was.
    pub(super) fn node_changed(&mut self, index: usize, event: Event, now: Instant) {
        let (before, answered) = (self.nodes.outlook(now), self.nodes.quorum_answers());
        let node = &mut self.nodes.nodes[index];
        let contact = match event {
            Event::Ready(identity) => {
                self.meet(index, identity, now);
                Contact::Ready
            }
            Event::Wiped => {
                self.nodes.roster.suspend(index, now.max(self.clock.now()));
                self.forget_keys(index);
                return self.notice(Notice::NodeLostData { node: index });
            }
            Event::Silent => {
                self.do_not_wait_for(index, now);
                Contact::Silent
            }
            Event::Responsive => Contact::Ready,
            Event::Disconnected(why) => {
                self.deafen(index);
                Contact::Connecting(Some(why))
            }
            Event::Down(why) => {
                let news = !matches!(node.contact, Contact::Down(_));
                let began = if news { now } else { node.since };
                // It may come and go. If it stays away, that is told all the same, at a later try.
                let brief = node.met.is_some_and(|met| began.since(met) < BRIEF)
                    && node.warned.is_some_and(|it| now.since(it) < REMIND);
                if !node.told && !brief {
                    (node.warned, node.told) = (Some(now), true);
                    let why = why.clone();
                    self.notice(Notice::NodeDown { node: index, why });
                }
                if news {
                    self.deafen(index);
                    self.give_up_answers(index);
                }
                Contact::Down(why)
            }
            _ => return,
        };
        let node = &mut self.nodes.nodes[index];
        let same = std::mem::discriminant(&node.contact) == std::mem::discriminant(&contact);
        if !same {
            node.since = now;
        }
        node.contact = contact;
        self.count_states(now);
        if answered && !self.nodes.quorum_answers() {
            self.fail_queued_extensions();
        }
        if before != Outlook::Closed && self.nodes.is_closed(now) {
            // Callers who do not wait for a quorum to come back hear so now.
            let asking: Vec<_> = self.admission.asking().collect();
            for lock in asking {
                self.fail_impatient(lock, now);
                self.settle(lock);
            }
        }
    }

    /// Writes the founding record of a new set (P27). It goes ahead of the first grant on each connection, so
    /// every node that holds a key of this client also has the record.
    pub(super) fn record_founders(&mut self) {
        let Some(record) = self.nodes.roster.take_record() else {
            return;
        };
        let op = Op::RecordFounders {
            markers: record.markers,
            complete: record.complete,
            // By then every founder has its vote because of its age.
            ttl_millis: self.nodes.restart_delay.as_millis() as u64,
        };
        let id = self.new_id(LockId::NONE);
        for node in record.nodes.iter() {
            self.request(node, id, op.clone());
        }
    }

    /// Counts where each node stands, if that has changed.
    pub(super) fn count_states(&mut self, now: Instant) {
        // A vote may have begun after the turn did.
        let now = now.max(self.clock.now());
        for node in self.quorum.all().iter() {
            let state = self.nodes.state(node, now).0.word();
            if std::mem::replace(&mut self.nodes.nodes[node].counted_as, state) != state {
                self.meters.count(Meter::NodeState { node, state });
            }
        }
    }

    /// A connection is ready: whose vote counts may have changed.
    fn meet(&mut self, index: usize, identity: NodeIdentity, now: Instant) {
        if identity.run_id.is_none() && self.nodes.roster.standing(index, now) == Standing::Unread {
            self.notice(Notice::NoInfo { node: index });
        }
        let reading = Reading {
            run_id: identity.run_id,
            since: identity.since,
            data_age: identity.data_age,
            founded: identity.founded,
            marker: identity.marker,
            founders: identity.founders,
        };
        // As old as it said it was when that came, perhaps long after the turn had begun.
        if (self.nodes.roster).read(index, reading, now.max(self.clock.now())) {
            self.forget_keys(index);
            self.proposals.forget(index);
        }
        let node = &mut self.nodes.nodes[index];
        node.met = Some(now);
        node.trouble = None;
        if std::mem::take(&mut node.told) {
            self.notice(Notice::NodeBack { node: index });
        }
        for other in self.quorum.all().iter() {
            if let Standing::Twin { of } = self.nodes.roster.standing(other, now)
                && (other == index || of == index)
            {
                self.notice(Notice::SameServer {
                    node: other,
                    other: of,
                });
            }
        }
        self.judge_all(now);
    }
}
