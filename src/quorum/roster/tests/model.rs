//! An exhaustive search over the first seconds of a new set (P27).
//!
//! A first client connects to the nodes in any order and takes the lock on any quorum. Some nodes then lose their data,
//! and a second client connects to any of the nodes. No time passes, which is the hardest case, because the age of a
//! node's data then does not reveal a restart. Both clients decide with the library's own [`Roster`].

use crate::quorum::roster::*;
use crate::quorum::search::{self, Found, search};

/// The library's rule, and plausible variants that are wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rule {
    Right,
    /// Every client decides for itself whether the set is new.
    NoRecord,
    /// A founding record accepts its node whatever data the node has now, instead of listing specific markers.
    RecordWithoutMarkers,
    /// A client applies a node's founding record only to that node, and ignores its entries for the other nodes.
    OwnRecordOnly,
}

struct Scenario {
    rule: Rule,
    nodes: usize,
    /// How many nodes may lose the lock.
    losses: usize,
    /// Whether the founding record reaches only the nodes that grant the lock, as when the other connections break.
    sparse: bool,
}

#[derive(Clone, Default, Hash)]
struct Server {
    /// How often it has restarted.
    run: u8,
    /// Whether the server restarted from a snapshot that contains the founding record but not the lock.
    restored: bool,
    founders: Vec<Arc<str>>,
    locked: bool,
}

#[derive(Clone, Hash)]
struct World {
    servers: Vec<Server>,
    /// The roster of the first client until it has taken the lock, and from then on the roster of the second client.
    client: Roster,
    /// The nodes that the first client had accepted when it took the lock.
    founders: Option<NodeSet>,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Meet(usize),
    /// The first client is granted the lock by the nodes in this bit mask.
    Lock(u8),
    RestartEmpty(usize),
    RestartFromSnapshot(usize),
}

const NOW: Instant = Instant::from_nanos(0);

fn new_client(scenario: &Scenario) -> Roster {
    let delay = Duration::from_secs(62);
    Roster::new(Quorum::of(scenario.nodes), RestartGuard::Auto, delay)
}

fn nodes_of(bits: u8) -> NodeSet {
    (0..8).filter(|node| bits >> node & 1 == 1).collect()
}

impl World {
    fn reading(&self, node: usize, scenario: &Scenario) -> NodeIdentity {
        let server = &self.servers[node];
        let marker: Arc<str> = format!("{node}.{}", server.run).into();
        let mut founders = server.founders.clone();
        match scenario.rule {
            Rule::Right => {}
            Rule::NoRecord => founders.clear(),
            Rule::RecordWithoutMarkers if founders.is_empty() => {}
            Rule::RecordWithoutMarkers => founders.push(Arc::clone(&marker)),
            Rule::OwnRecordOnly => founders.retain(|founder| *founder == marker),
        }
        NodeIdentity {
            run_id: Some(Arc::clone(&marker)),
            since: Duration::ZERO,
            data_age: Duration::ZERO,
            founded: Duration::from_millis(server.restored.into()),
            marker,
            founders,
            ..NodeIdentity::default()
        }
    }

    fn lock(&mut self, granted: NodeSet, scenario: &Scenario) {
        let record = self.client.take_record().expect("a new set is recorded");
        let reached = match scenario.sparse {
            true => granted,
            false => record.nodes,
        };
        for node in reached.iter() {
            self.servers[node].founders = record.markers.to_vec();
        }
        (granted.iter()).for_each(|node| self.servers[node].locked = true);
        self.founders = Some(self.client.counted(NOW));
        self.client = new_client(scenario);
    }

    fn check(&mut self, scenario: &Scenario) -> Result<(), String> {
        let Some(founders) = self.founders else {
            return Ok(());
        };
        let counted = self.client.counted(NOW);
        let free = counted.iter().filter(|&node| !self.servers[node].locked);
        if Quorum::of(scenario.nodes).reached_by(free.collect()) {
            return Err("two holders".into());
        }
        let met = self.client.select(|_| true);
        let intact = |node: &usize| self.servers[*node].run == 0;
        let intact: NodeSet = founders.and(met).iter().filter(intact).collect();
        match intact.minus(counted).iter().next() {
            Some(node) if !scenario.sparse => Err(format!("founder {node} has no vote")),
            _ => Ok(()),
        }
    }
}

impl search::World for World {
    type Scenario = Scenario;
    type Step = Step;

    fn first(scenario: &Scenario) -> Self {
        World {
            servers: vec![Server::default(); scenario.nodes],
            client: new_client(scenario),
            founders: None,
        }
    }

    fn steps(&self, scenario: &Scenario) -> Vec<Step> {
        let (quorum, met) = (Quorum::of(scenario.nodes), self.client.select(|_| true));
        let mut steps: Vec<_> = quorum.all().minus(met).iter().map(Step::Meet).collect();
        if self.founders.is_none() {
            // Nodes are identical at first, so it is enough that the first client meets them in order.
            steps.truncate(1);
            let counted = self.client.counted;
            let grants = |bits: &u8| {
                nodes_of(*bits).len() == quorum.needed()
                    && nodes_of(*bits).minus(counted).is_empty()
            };
            steps.extend((0..1 << scenario.nodes).filter(grants).map(Step::Lock));
            return steps;
        }
        // Nodes restart only before the second client connects. The model of the whole protocol covers restarts that a
        // client observes.
        let lost = self.servers.iter().filter(|server| server.run > 0).count();
        if lost < scenario.losses && met.is_empty() {
            for node in (0..scenario.nodes).filter(|&node| self.servers[node].run == 0) {
                steps.extend([Step::RestartEmpty(node), Step::RestartFromSnapshot(node)]);
            }
        }
        steps
    }

    fn after(&self, step: Step, scenario: &Scenario) -> Result<Self, String> {
        let mut world = self.clone();
        match step {
            Step::Meet(node) => {
                world.client.read(node, self.reading(node, scenario), NOW);
            }
            Step::Lock(bits) => world.lock(nodes_of(bits), scenario),
            Step::RestartEmpty(node) => {
                world.servers[node] = Server {
                    run: 1,
                    ..Server::default()
                };
            }
            Step::RestartFromSnapshot(node) => {
                let server = &mut world.servers[node];
                (server.run, server.restored, server.locked) = (1, true, false);
            }
        }
        world.check(scenario)?;
        Ok(world)
    }
}

fn run(rule: Rule, nodes: usize, losses: usize, sparse: bool) -> Found<Step> {
    let scenario = Scenario {
        rule,
        nodes,
        losses,
        sparse,
    };
    search::<World>(&scenario, 1_000_000)
}

#[track_caller]
fn assert_fault(found: &Found<Step>, what: &str) {
    let fault = found.fault.as_ref();
    assert!(fault.is_some_and(|it| it.0.contains(what)), "{found}");
}

#[support::tier(standard, "checks a model")]
#[test]
fn later_client_gives_votes_to_original_nodes_but_not_to_wiped_ones() {
    for (nodes, losses, sparse) in [(3, 2, false), (3, 1, true), (5, 2, false), (5, 1, true)] {
        let found = run(Rule::Right, nodes, losses, sparse);
        assert!(found.complete && found.fault.is_none(), "{nodes}: {found}");
    }
}

#[support::tier(standard, "checks a model")]
#[test]
fn not_recording_the_initial_nodes_delays_votes_or_allows_two_holders() {
    assert_fault(&run(Rule::NoRecord, 5, 0, false), "has no vote");
    assert_fault(&run(Rule::NoRecord, 3, 1, true), "two holders");
}

#[support::tier(standard, "checks a model")]
#[test]
fn recording_initial_nodes_without_restart_markers_allows_two_holders() {
    assert_fault(&run(Rule::RecordWithoutMarkers, 3, 1, false), "two holders");
}

#[support::tier(standard, "checks a model")]
#[test]
fn ignoring_other_nodes_lists_of_initial_members_allows_two_holders() {
    assert_fault(&run(Rule::OwnRecordOnly, 3, 1, false), "two holders");
}
