//! An exhaustive search over the wait of a new majority (P27), and the cases that it leaves out.
//!
//! A lease is granted, and its holder falls silent. A majority of the nodes loses its data at once, which is the hardest
//! case, because the lease then outlasts the loss the longest. A second client meets the nodes in any order and at any
//! time, or finds the other nodes down or silent. It decides with the library's own [`Roster`].

use super::{DELAY, at, counted, reading};
use crate::quorum::roster::*;
use crate::quorum::search::{self, Found, search};

/// The TTL of both clients in seconds. It lies between the founding window and `restart_delay`.
const LEASE: u64 = 30;
const HOUR: u64 = 3600;

/// The library's rule, and plausible variants that are wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rule {
    Right,
    WholeDelay,
    FoundingWindowOnly,
    UptimeDespiteFlush,
    SilenceIsDown,
}

struct Scenario {
    rule: Rule,
    quorum: Quorum,
}

#[derive(Clone, Copy, Debug, Hash)]
enum Loss {
    Restart,
    Flush,
}

#[derive(Clone, Hash)]
struct World {
    now: u64,
    client: Roster,
    /// How the first nodes have lost their data.
    losses: Vec<Loss>,
    /// The nodes whose present data the client has read.
    met: NodeSet,
    /// The nodes that refused the client's last attempt to connect.
    refusing: NodeSet,
    has_seen_old_data: bool,
    /// The latest time at which a node can have lost the lease, as far as the client can tell.
    lost_by: u64,
    /// The times at which the client wrote markers.
    marked_at: Vec<u64>,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Lose(Loss),
    Meet(usize),
    Refuse(usize),
    Silence(usize),
    Tick,
}

fn client(nodes: usize, lease: u64) -> Roster {
    Roster::new(Quorum::of(nodes), RestartGuard::Auto, DELAY)
        .with_usual_lease(Duration::from_secs(lease))
}

fn empty(node: usize, uptime: Option<u64>) -> NodeIdentity {
    NodeIdentity {
        lossless_uptime: uptime.map(Duration::from_secs),
        ..reading(&node.to_string(), 0)
    }
}

impl World {
    fn meet(&mut self, node: usize, rule: Rule) {
        let identity = match self.losses.get(node) {
            Some(Loss::Restart) => empty(node, Some(self.now)),
            Some(Loss::Flush) => {
                self.lost_by = self.now;
                empty(node, (rule == Rule::UptimeDespiteFlush).then_some(HOUR))
            }
            None => {
                self.has_seen_old_data = true;
                reading(&node.to_string(), HOUR)
            }
        };
        if identity.data_age.is_zero() {
            self.marked_at.push(self.now);
        }
        self.met.insert(node);
        self.client.read(node, identity, at(self.now));
    }

    fn check(&mut self, quorum: Quorum) -> Result<(), &'static str> {
        let emptied: NodeSet = (0..self.losses.len()).collect();
        let grants = quorum.reached_by(self.client.counted(at(self.now)).and(emptied));
        let looks_new = !self.has_seen_old_data
            && self.met.or(self.refusing) == quorum.all()
            && self.marked_at.first() == self.marked_at.last();
        if grants && self.now < LEASE {
            Err("two holders")
        } else if grants && !looks_new {
            Err("a longer lease is at risk outside the exception")
        } else if !grants && looks_new && self.now >= self.lost_by + LEASE {
            Err("needless wait")
        } else if self.client.take_record().is_some() {
            Err("a record shuts out the late nodes")
        } else {
            Ok(())
        }
    }
}

impl search::World for World {
    type Scenario = Scenario;
    type Step = Step;

    fn first(scenario: &Scenario) -> Self {
        let lease = match scenario.rule {
            Rule::WholeDelay => DELAY.as_secs(),
            Rule::FoundingWindowOnly => 0,
            _ => LEASE,
        };
        World {
            now: 0,
            client: client(scenario.quorum.nodes(), lease),
            losses: Vec::new(),
            met: NodeSet::EMPTY,
            refusing: NodeSet::EMPTY,
            has_seen_old_data: false,
            lost_by: 0,
            marked_at: Vec::new(),
        }
    }

    fn steps(&self, scenario: &Scenario) -> Vec<Step> {
        let quorum = scenario.quorum;
        if self.losses.len() < quorum.needed() {
            let mut steps = vec![Step::Lose(Loss::Restart), Step::Lose(Loss::Flush)];
            // The nodes are alike, so it is enough that the client may have known the first one.
            steps.extend(self.losses.is_empty().then_some(Step::Meet(0)));
            return steps;
        }
        let unmet = quorum.all().minus(self.met);
        let mut steps: Vec<_> = unmet.iter().map(Step::Meet).collect();
        for node in quorum.needed()..quorum.nodes() {
            steps.extend([Step::Refuse(node), Step::Silence(node)]);
        }
        steps.extend((self.now < LEASE).then_some(Step::Tick));
        steps
    }

    fn after(&self, step: Step, scenario: &Scenario) -> Result<Self, String> {
        let (mut world, now) = (self.clone(), at(self.now));
        match step {
            Step::Lose(loss) => {
                let node = self.losses.len();
                world.losses.push(loss);
                world.met.remove(node);
                world.client.suspend(node, now);
            }
            Step::Meet(node) => world.meet(node, scenario.rule),
            Step::Refuse(node) => {
                world.refusing.insert(node);
                world.client.set_down(node, true, now);
            }
            Step::Silence(node) => {
                world.refusing.remove(node);
                let is_down = scenario.rule == Rule::SilenceIsDown;
                world.client.set_down(node, is_down, now);
            }
            // One tick is longer than the founding window.
            Step::Tick => world.now += LEASE / 2,
        }
        world.check(scenario.quorum)?;
        Ok(world)
    }
}

fn run(rule: Rule, nodes: usize) -> Found<Step> {
    let quorum = Quorum::of(nodes);
    search::<World>(&Scenario { rule, quorum }, 1_000_000)
}

#[support::tier(standard, "checks a model")]
#[test]
fn new_majority_votes_when_the_usual_lease_has_ended() {
    for nodes in [3, 5] {
        let found = run(Rule::Right, nodes);
        assert!(found.complete && found.fault.is_none(), "{nodes}: {found}");
    }
}

#[support::tier(standard, "checks a model")]
#[test]
fn model_refutes_other_waits_of_a_new_majority() {
    for (rule, what) in [
        (Rule::WholeDelay, "needless wait"),
        (Rule::FoundingWindowOnly, "two holders"),
        (Rule::UptimeDespiteFlush, "two holders"),
        (Rule::SilenceIsDown, "outside the exception"),
    ] {
        let found = run(rule, 3);
        let fault = found.fault.as_ref();
        assert!(
            fault.is_some_and(|fault| fault.0.contains(what)),
            "{rule:?}: {found}"
        );
    }
}

/// The first `up` nodes are empty and have run for an hour. The others are down.
fn first_of(up: usize, nodes: usize) -> Roster {
    let mut roster = client(nodes, LEASE);
    for node in 0..up {
        roster.read(node, empty(node, Some(HOUR)), at(1));
    }
    // The engine dates this by the start of its turn, and a reading by its arrival.
    (up..nodes).for_each(|node| roster.set_down(node, true, at(0)));
    roster
}

#[test]
fn new_minority_has_no_votes() {
    assert_eq!(counted(&mut first_of(3, 5), at(0)), [0, 1, 2]);
    assert!(first_of(2, 5).counted(at(1)).is_empty());
}

#[test]
fn late_node_neither_joins_nor_ends_a_new_majority() {
    let mut roster = first_of(4, 7);
    roster.read(4, empty(4, Some(HOUR)), at(20));
    assert_eq!(counted(&mut roster, at(20)), [0, 1, 2, 3]);
}

#[test]
fn flush_ends_a_new_majority() {
    let mut roster = first_of(3, 5);
    roster.suspend(0, at(2));
    assert!(roster.counted(at(60)).is_empty());
}

#[test]
fn node_that_is_identified_again_is_not_down() {
    let mut roster = first_of(4, 7);
    let inspected = NodeIdentity {
        is_provisional: true,
        ..empty(4, None)
    };
    roster.read(4, inspected, at(2));
    roster.forget_provisional(4, at(2));
    assert!(roster.counted(at(2)).is_empty());
}
