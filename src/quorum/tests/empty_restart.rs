//! An exhaustive search over the seconds after nodes have lost all their data under a holder (P7, P10, P27).
//!
//! The holder identifies each node again and restores its key there. A rival connects, and takes and releases the lock
//! in one step, so that it leaves no key. The steps of both interleave in every way, and time may pass between any two.
//! Both clients decide with the library's own [`Roster`], and the holder with its [`Presence`].

use std::time::Duration;

use super::search::{self, Found, search};
use super::{at, ms};
use crate::clock::Instant;
use crate::quorum::eligibility::Reason;
use crate::quorum::{NodeIdentity, NodeSet, Presence, Quorum, RestartGuard, Roster};

const TICK: Duration = ms(500);
const DELAY: Duration = ms(3_000);
/// The ticks that a lease lasts, if [`DELAY`] covers it.
const LEASE: u8 = 4;
const LONG_LEASE: u8 = 8;
/// The age of the nodes' data before the loss.
const AGE: Duration = ms(600_000);

/// The library's rules, and plausible variants that are wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rule {
    Right,
    /// A node votes at once, even for a client that has seen it lose its data.
    NoGuard,
    /// A client uses servers that look new at once.
    NoSettling,
    /// A restored key always counts.
    RestoreUnchecked,
    /// Whether a node may have voted is decided when the holder identifies it, instead of at the restore.
    JudgedAtHandshake,
    /// Every key that was restored after a loss of data counts as exposed.
    AlwaysExposed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rival {
    None,
    /// It has seen the nodes' earlier data.
    Running,
    New,
}

#[derive(Clone, Copy, Debug)]
struct Scenario {
    rule: Rule,
    nodes: usize,
    /// How many nodes lose their data, at tick 0.
    losses: usize,
    is_flush: bool,
    rival: Rival,
    lease: u8,
    /// The last tick at which the holder restores its key.
    returns_by: u8,
    /// Whether the rival must not get the lock. Otherwise it may, but the holder must learn of that.
    is_exclusive: bool,
}

#[derive(Clone, Copy, Default, Hash)]
struct Server {
    has_lost_data: bool,
    /// When the new marker was written, and whether its writer had seen the old one.
    marker: Option<(u8, bool)>,
    has_key: bool,
}

#[derive(Clone, Hash)]
struct World {
    now: u8,
    servers: Vec<Server>,
    holder: Roster,
    presence: Presence,
    identified: NodeSet,
    /// The nodes that may have voted by the time at which the holder identified them.
    suspects: NodeSet,
    renewed: NodeSet,
    rival: Roster,
    met: NodeSet,
    has_overlapped: bool,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Identify(usize),
    Restore(usize),
    Meet(usize),
    ComeAndGo,
    Tick,
}

fn instant(tick: u8) -> Instant {
    at(0).after(AGE + TICK * u32::from(tick))
}

fn old_reading(node: usize, now: u8) -> NodeIdentity {
    let age = AGE + TICK * u32::from(now);
    NodeIdentity {
        run_id: Some(format!("{node}").into()),
        data_age: age,
        founded: age,
        marker: format!("{node}").into(),
        ..NodeIdentity::default()
    }
}

impl World {
    /// Identifies `node`, and writes its marker if it has none.
    fn reading(&mut self, node: usize, knows_node: bool, scenario: &Scenario) -> NodeIdentity {
        let (server, now) = (&mut self.servers[node], self.now);
        if !server.has_lost_data {
            return old_reading(node, now);
        }
        let (written, admits_loss) = *server.marker.get_or_insert((now, knows_node));
        let age = TICK * u32::from(now - written);
        let run = if scenario.is_flush { "" } else { " again" };
        NodeIdentity {
            run_id: Some(format!("{node}{run}").into()),
            since: AGE + TICK * u32::from(written),
            data_age: age,
            founded: age + ms(admits_loss.into()),
            lossless_uptime: (!scenario.is_flush).then(|| TICK * u32::from(now)),
            marker: format!("{node} anew").into(),
            reason: if admits_loss {
                Reason::LostData
            } else {
                Reason::NoData
            },
            ..NodeIdentity::default()
        }
    }

    fn may_have_voted(&self, node: usize) -> bool {
        self.holder.may_have_voted(node, instant(self.now)) == Some(true)
    }

    fn restore(&mut self, node: usize, scenario: &Scenario) -> Result<(), String> {
        let quorum = Quorum::of(scenario.nodes);
        let is_exposed = match scenario.rule {
            Rule::RestoreUnchecked => false,
            Rule::JudgedAtHandshake => self.suspects.contains(node),
            Rule::AlwaysExposed => true,
            _ => self.may_have_voted(node),
        };
        if !std::mem::replace(&mut self.servers[node].has_key, true) && is_exposed {
            self.presence.expose(node);
        }
        self.holder.heard(node, instant(self.now));
        self.renewed.insert(node);
        self.presence.on_renewals(self.renewed, quorum);
        self.presence.found(node);
        let is_told = self.presence.admits_rival(quorum);
        if is_told && scenario.is_exclusive {
            return Err("a needless loss".into());
        }
        if self.renewed == quorum.all() && self.has_overlapped && !is_told {
            return Err("the holder is not told".into());
        }
        Ok(())
    }

    fn can_rival_lock(&self, scenario: &Scenario) -> bool {
        let now = instant(self.now);
        let counted = self.rival.clone().counted(now).and(self.met);
        let free = counted.iter().filter(|&node| !self.servers[node].has_key);
        let has_settled = now >= self.rival.settles_at()
            || matches!(scenario.rule, Rule::NoSettling | Rule::NoGuard);
        has_settled && Quorum::of(scenario.nodes).reached_by(free.collect())
    }
}

impl search::World for World {
    type Scenario = Scenario;
    type Step = Step;

    fn first(scenario: &Scenario) -> Self {
        let quorum = Quorum::of(scenario.nodes);
        let client = |guard, is_running| {
            let mut roster = Roster::new(quorum, guard, DELAY);
            for node in quorum.all().iter().filter(|_| is_running) {
                roster.read(node, old_reading(node, 0), instant(0).before(ms(1)));
            }
            roster
        };
        let server = |node| Server {
            has_lost_data: node < scenario.losses,
            marker: None,
            has_key: node >= scenario.losses,
        };
        let guard = match scenario.rule {
            Rule::NoGuard => RestartGuard::Off,
            _ => RestartGuard::Auto,
        };
        let deadline = instant(scenario.lease);
        World {
            now: 0,
            servers: (0..scenario.nodes).map(server).collect(),
            holder: client(guard, true),
            presence: Presence::granted(quorum, quorum.all(), quorum.all(), deadline),
            identified: NodeSet::EMPTY,
            suspects: NodeSet::EMPTY,
            renewed: NodeSet::EMPTY,
            rival: client(guard, scenario.rival == Rival::Running),
            met: NodeSet::EMPTY,
            has_overlapped: false,
        }
    }

    fn steps(&self, scenario: &Scenario) -> Vec<Step> {
        let all = Quorum::of(scenario.nodes).all();
        if self.renewed == all {
            return Vec::new();
        }
        // The nodes are alike, so it is enough that the holder takes them in order. The rival takes them in any order.
        let next = |done: NodeSet| all.minus(done).iter().next();
        let restore = next(self.renewed).filter(|&node| self.identified.contains(node));
        let mut steps = Vec::from_iter(next(self.identified).map(Step::Identify));
        steps.extend(restore.map(Step::Restore));
        if scenario.rival != Rival::None && !self.has_overlapped {
            steps.extend(all.minus(self.met).iter().map(Step::Meet));
            steps.extend(self.can_rival_lock(scenario).then_some(Step::ComeAndGo));
        }
        steps.extend((self.now < scenario.returns_by).then_some(Step::Tick));
        steps
    }

    fn after(&self, step: Step, scenario: &Scenario) -> Result<Self, String> {
        let (mut world, now) = (self.clone(), instant(self.now));
        match step {
            Step::Identify(node) => {
                let reading = world.reading(node, true, scenario);
                if world.holder.read(node, reading, now) {
                    world.presence.on_data_loss(node);
                }
                world.identified.insert(node);
                if scenario.rule == Rule::JudgedAtHandshake && world.may_have_voted(node) {
                    world.suspects.insert(node);
                }
            }
            Step::Restore(node) => world.restore(node, scenario)?,
            Step::Meet(node) => {
                let reading = world.reading(node, scenario.rival == Rival::Running, scenario);
                world.rival.read(node, reading, now);
                world.met.insert(node);
            }
            Step::ComeAndGo if scenario.is_exclusive => return Err("two holders".into()),
            Step::ComeAndGo => world.has_overlapped = true,
            Step::Tick => world.now += 1,
        }
        Ok(world)
    }
}

/// All nodes restart empty, and the holder returns at any time within its lease.
fn restart(nodes: usize, rival: Rival) -> Scenario {
    Scenario {
        rule: Rule::Right,
        nodes,
        losses: nodes,
        is_flush: false,
        rival,
        lease: LEASE,
        returns_by: LEASE - 1,
        is_exclusive: true,
    }
}

fn run(scenario: Scenario, rule: Rule) -> Found<Step> {
    search::<World>(&Scenario { rule, ..scenario }, 2_000_000)
}

/// Asserts that the library's rules hold in `scenario`, and that each wrong rule has its fault.
#[track_caller]
fn check(scenario: Scenario, wrong: &[(Rule, &str)]) {
    let found = run(scenario, Rule::Right);
    assert!(found.complete, "{scenario:?}: {found}");
    for &(rule, fault) in wrong {
        let found = run(scenario, rule);
        let is_found = found.fault.as_ref().is_some_and(|(what, _)| what == fault);
        assert!(is_found, "{rule:?} in {scenario:?}: {found}");
    }
}

#[support::tier(standard, "checks a model")]
#[test]
fn running_rival_waits_for_the_holder() {
    for (nodes, is_flush) in [(1, false), (1, true), (3, false), (3, true)] {
        let scenario = Scenario {
            is_flush,
            ..restart(nodes, Rival::Running)
        };
        check(scenario, &[(Rule::NoGuard, "two holders")]);
    }
}

#[support::tier(standard, "checks a model")]
#[test]
fn new_rival_waits_for_a_prompt_holder() {
    for nodes in [1, 3] {
        let scenario = Scenario {
            returns_by: 1,
            ..restart(nodes, Rival::New)
        };
        check(scenario, &[(Rule::NoSettling, "two holders")]);
    }
}

#[support::tier(standard, "checks a model")]
#[test]
fn late_holder_is_told_of_a_new_rival() {
    let unchecked = (Rule::RestoreUnchecked, "the holder is not told");
    let too_early = (Rule::JudgedAtHandshake, "the holder is not told");
    for nodes in [1, 3] {
        let restart = Scenario {
            is_exclusive: false,
            ..restart(nodes, Rival::New)
        };
        check(restart, &[unchecked, too_early]);
        let flush = Scenario {
            is_flush: true,
            ..restart
        };
        check(flush, &[unchecked]);
    }
}

#[support::tier(standard, "checks a model")]
#[test]
fn holder_of_a_long_lease_is_told_of_any_rival() {
    for rival in [Rival::Running, Rival::New] {
        let scenario = Scenario {
            lease: LONG_LEASE,
            returns_by: LONG_LEASE - 1,
            is_exclusive: false,
            ..restart(1, rival)
        };
        check(
            scenario,
            &[(Rule::RestoreUnchecked, "the holder is not told")],
        );
    }
}

#[support::tier(standard, "checks a model")]
#[test]
fn late_holder_without_a_rival_keeps_its_lock() {
    for (nodes, is_flush) in [(1, false), (1, true), (3, false), (3, true)] {
        let scenario = Scenario {
            is_flush,
            ..restart(nodes, Rival::None)
        };
        check(scenario, &[(Rule::AlwaysExposed, "a needless loss")]);
    }
}

/// A new client writes the marker of the one emptied node, but the other nodes show that the set is not new.
#[support::tier(standard, "checks a model")]
#[test]
fn loss_on_a_minority_costs_no_lock() {
    let scenario = Scenario {
        losses: 1,
        is_flush: true,
        ..restart(3, Rival::New)
    };
    check(scenario, &[]);
}
