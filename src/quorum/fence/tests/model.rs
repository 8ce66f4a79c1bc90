//! An exhaustive search over the tokens (P9): whatever clocks and messages do, two holders never have
//! the same one, and the later one has the larger.
//!
//! What decides is [`Fence`] as it is. The search is whole although it looks at one node:
//!
//! 1. A node knows nothing of the others, so an order of all commands is one order for each node, and
//!    any of them go together. Two quorums share a node: if no node lets B have a token that is not
//!    above that of A, who had the key there before, nothing does.
//! 2. Which tokens a client may come to is what `Fence` makes of all answers that nodes can give it, in
//!    each order ([`tokens`]). What a node can have told it for them is searched here, breadth first.
//! 3. All that other clients and other names can do to a node is: its register rises, a free key is
//!    taken, a key vanishes. Each may happen at any moment, as often as it likes.
//!
//! The two holders on a node may both be exclusive, or one may be shared. The later one's whole block lies
//! above the other's, so it has the larger token either way. Shared holders do not exclude each other, and have
//! no order.
//!
//! A counterexample is a real one: in those two nodes have answered each client, of which one is shared.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use crate::quorum::fence::*;
use crate::quorum::search::{self, Found, full, search};

/// The rules, and plausible variants that are wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rule {
    Right,
    /// SET, ZADD.
    NoLook,
    /// SET, GET, ZADD.
    LookBeforeRegister,
    /// ZADD, SET, GET.
    RegisterFirst,
    /// A register that was equal took the proposal.
    MayStayEqual,
    /// A raise does not look at the key.
    RaiseUnchecked,
    /// A raise counts for what was asked, although the node said more.
    RaiseUnheard,
    /// Any node that set the key counts, although its register was higher.
    CountAll,
    /// Proposals are no multiples of a block.
    Overlapping,
    /// A node that lost its data votes at once.
    NoGuard,
    /// The holder's key comes back after a loss, the register does not.
    BareKey,
    /// The register comes back to the number in use, and not to the end of the block.
    InsideBlock,
    /// A second copy of a client's SET may be carried out at any time.
    SetTwice,
    /// Right, and holders join sets: each may come to a larger token (P16).
    Joins,
    /// They do not raise the register to it.
    JoinsUnraised,
    /// They raise it without checking the key's owner.
    JoinsUnchecked,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Command {
    Set,
    Zadd,
    Get,
}

impl Rule {
    fn pipeline(self) -> &'static [Command] {
        use Command::{Get, Set, Zadd};
        match self {
            Rule::NoLook => &[Set, Zadd],
            Rule::LookBeforeRegister => &[Set, Get, Zadd],
            Rule::RegisterFirst => &[Zadd, Set, Get],
            _ => &[Set, Zadd, Get],
        }
    }

    fn joins(self) -> bool {
        matches!(
            self,
            Rule::Joins | Rule::JoinsUnraised | Rule::JoinsUnchecked
        )
    }

    /// What numbers are multiples of.
    fn unit(self) -> u64 {
        match self {
            Rule::Overlapping => BLOCK / 2,
            _ => BLOCK,
        }
    }

    /// What the client makes of a key that is set: did the register take the proposal?
    fn stored(self, took: bool, proposal: u64) -> Option<u64> {
        (took || self == Rule::CountAll).then_some(proposal)
    }
}

/// What a client knows of a node, and the tokens that it may have by that.
type Tokens = BTreeMap<(u64, u64), BTreeSet<u64>>;

struct Scenario {
    rule: Rule,
    proposals: [u64; 2],
    tokens: [Tokens; 2],
    /// The largest number.
    top: u64,
    /// How often a client may ask each node once more.
    trips: u8,
    /// The first client's token, where nodes may lose their data while it holds the lock.
    held: Option<u64>,
}

/// One node, and what it has told two clients.
#[derive(Clone, Hash)]
struct Node {
    register: u64,
    key: Owner,
    /// Which of the two had the key last.
    later: usize,
    lost: bool,
    /// Has lost its data, and the holder has not been there since.
    young: bool,
    clients: [Client; 2],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Owner {
    Nobody,
    Client(usize),
    Stranger,
}

#[derive(Clone, Hash)]
struct Client {
    /// How many commands of its pipeline are done.
    done: usize,
    set: bool,
    took: bool,
    own: bool,
    trips: u8,
    /// What it learned counts for nothing: the node had no vote.
    void: bool,
    fence: Fence,
    /// The token of the set that it has joined.
    joined: Option<u64>,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Join(usize, u64),
    Rise(u64),
    Vanish,
    Stranger,
    Do(usize, Command),
    Script(usize, u64),
    Raise(usize, u64),
    Lose,
    Restore,
    SetAgain(usize),
}

impl search::World for Node {
    type Scenario = Scenario;
    type Step = Step;

    fn first(scenario: &Scenario) -> Self {
        let client = |proposal| Client {
            done: 0,
            set: false,
            took: false,
            own: false,
            trips: 0,
            void: false,
            fence: Fence::new(Quorum::of(1), proposal, u64::MAX),
            joined: None,
        };
        Node {
            register: 0,
            key: Owner::Nobody,
            later: 0,
            lost: false,
            young: false,
            clients: scenario.proposals.map(client),
        }
    }

    fn steps(&self, scenario: &Scenario) -> Vec<Step> {
        let (rule, pipeline) = (scenario.rule, scenario.rule.pipeline());
        let free = self.key == Owner::Nobody;
        let mut steps: Vec<Step> = scenario.above(self.register).map(Step::Rise).collect();
        steps.push(if free { Step::Stranger } else { Step::Vanish });
        for (c, client) in self.clients.iter().enumerate() {
            if let Some(&command) = pipeline.get(client.done) {
                steps.push(Step::Do(c, command));
            }
            let refused = client.done == pipeline.len() && !client.set;
            let again = refused && client.trips < scenario.trips;
            if free && (client.done == 0 || again) {
                let least = self.register.max(scenario.proposals[c].saturating_sub(1));
                steps.extend(scenario.above(least).map(|to| Step::Script(c, to)));
            }
            let ours = self.key == Owner::Client(c) || rule == Rule::RaiseUnchecked;
            if client.set && client.done == pipeline.len() && client.trips < scenario.trips && ours
            {
                steps.extend(scenario.above(0).map(|to| Step::Raise(c, to)));
            }
            let ours = self.key == Owner::Client(c) || rule == Rule::JoinsUnchecked;
            if rule.joins() && client.joined.is_none() && ours {
                let own = self.tokens(c, scenario).first().copied();
                steps.extend(own.into_iter().flat_map(|own| {
                    let larger = scenario.above(own);
                    larger.map(|to| Step::Join(c, to))
                }));
            }
            if rule == Rule::SetTwice && free && client.done > 0 {
                steps.push(Step::SetAgain(c));
            }
        }
        if scenario.held.is_some() && self.clients[0].done == pipeline.len() {
            steps.extend((!self.lost).then_some(Step::Lose));
            steps.extend(free.then_some(Step::Restore));
        }
        steps
    }

    fn after(&self, step: Step, scenario: &Scenario) -> Result<Self, String> {
        let mut node = self.clone();
        match step {
            Step::Rise(to) => node.register = to,
            Step::Vanish => node.key = Owner::Nobody,
            Step::Stranger => node.key = Owner::Stranger,
            Step::Do(c, command) => node.carry_out(c, command, scenario),
            Step::Script(c, to) => {
                node.take(c);
                node.register = to;
                let (pipeline, void) = (scenario.rule.pipeline().len(), node.is_void(scenario));
                let client = &mut node.clients[c];
                client.trips += u8::from(client.done > 0);
                (client.done, client.set, client.void) = (pipeline, true, void);
                client.fence.granted(0, Some(to));
            }
            Step::Raise(c, to) => {
                // A register that we know nothing of must go past what it had.
                let past = node.clients[c].fence.too_low.contains(0);
                let stored = match node.register >= to {
                    true if past => node.register + BLOCK,
                    true => node.register,
                    false => to,
                };
                node.register = stored;
                let heard = match scenario.rule {
                    Rule::RaiseUnheard => to,
                    _ => stored,
                };
                node.clients[c].trips += 1;
                node.clients[c].fence.raised(0, Some(heard));
            }
            Step::Lose => {
                (node.register, node.key) = (0, Owner::Nobody);
                (node.lost, node.young) = (true, true);
            }
            Step::Restore => {
                let token = scenario.held.unwrap_or(0);
                let back = match scenario.rule {
                    Rule::BareKey => 0,
                    Rule::InsideBlock => token - 1,
                    _ => token,
                };
                node.register = node.register.max(back);
                (node.key, node.young) = (Owner::Client(0), false);
                // It has its token: what it hears from now on is of no use to it.
                node.clients[0].trips = scenario.trips;
            }
            Step::SetAgain(c) => node.key = Owner::Client(c),
            Step::Join(c, to) => {
                if scenario.rule != Rule::JoinsUnraised {
                    node.register = node.register.max(to);
                }
                node.clients[c].joined = Some(to);
            }
        }
        node.check(scenario)?;
        Ok(node)
    }
}

impl Scenario {
    /// The numbers that a register may rise to.
    fn above(&self, number: u64) -> impl Iterator<Item = u64> + use<> {
        let unit = self.rule.unit();
        (number / unit + 1..=self.top).map(move |count| count * unit)
    }
}

impl Node {
    fn take(&mut self, c: usize) -> bool {
        let free = self.key == Owner::Nobody;
        if free {
            (self.key, self.later) = (Owner::Client(c), c);
        }
        free
    }

    fn is_void(&self, scenario: &Scenario) -> bool {
        self.young && scenario.rule != Rule::NoGuard
    }

    /// One of the plain commands, and behind the last one what the client makes of them.
    fn carry_out(&mut self, c: usize, command: Command, scenario: &Scenario) {
        let (rule, proposal) = (scenario.rule, scenario.proposals[c]);
        let (own, void) = (self.key == Owner::Client(c), self.is_void(scenario));
        let equal = proposal == self.register && rule == Rule::MayStayEqual;
        let took = proposal > self.register || equal;
        let set = command == Command::Set && self.take(c);
        let client = &mut self.clients[c];
        client.done += 1;
        match command {
            Command::Set => (client.set, client.void) = (set, void),
            Command::Zadd => {
                client.took = took;
                self.register = self.register.max(proposal);
            }
            Command::Get => client.own = own,
        }
        if client.done == rule.pipeline().len() {
            let ours = client.set && (client.own || rule == Rule::NoLook);
            // Set, and lost on the way: as if refused.
            client.set = ours;
            if ours {
                client.fence.granted(0, rule.stored(client.took, proposal));
            }
            (client.took, client.own) = (false, false);
        }
    }

    /// What the client's token may be, by what this node has told it.
    fn tokens<'a>(&self, c: usize, scenario: &'a Scenario) -> &'a BTreeSet<u64> {
        static NONE: BTreeSet<u64> = BTreeSet::new();
        let client = &self.clients[c];
        let known = client.fence.known[0].filter(|_| !client.void);
        let known = known.map(|known| (known.below, known.stored));
        let tokens = known.and_then(|known| scenario.tokens[c].get(&known));
        tokens.unwrap_or(&NONE)
    }

    /// Each token that the one may have is below each that the later one may have.
    fn check(&self, scenario: &Scenario) -> Result<(), String> {
        let (before, later) = (1 - self.later, self.later);
        let held = |c: usize, token: u64| c != 0 || scenario.held.is_none_or(|held| held == token);
        let tokens = |c: usize| {
            let own = self.tokens(c, scenario).iter().copied();
            own.chain(self.clients[c].joined)
                .filter(move |&it| held(c, it))
        };
        for one in tokens(before) {
            for other in tokens(later) {
                // With a second SET each has the key before the other: then only equal ones are wrong.
                let wrong = match scenario.rule {
                    Rule::SetTwice => one == other,
                    _ => one + BLOCK > other,
                };
                if wrong {
                    return Err(format!("token {other} after {one}"));
                }
            }
        }
        Ok(())
    }
}

/// A client while it hears of its nodes.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Play {
    fence: Fence,
    heard: NodeSet,
    granted: NodeSet,
    /// The raises that are under way, and how many there were.
    raises: [(Option<(u64, bool)>, u8); 3],
}

/// The tokens that `Fence` may come to for a proposal, whatever `hears` of three nodes answer, and in
/// whichever order; by what it then knows of a node that counts.
fn tokens(rule: Rule, proposal: u64, top: u64, trips: u8, hears: usize) -> Tokens {
    let unit = rule.unit();
    let numbers = |least: u64| {
        (1..=top)
            .map(move |count| count * unit)
            .filter(move |&it| it >= least)
    };
    let first = Play {
        fence: Fence::new(Quorum::of(3), proposal, u64::MAX),
        heard: NodeSet::EMPTY,
        granted: NodeSet::EMPTY,
        raises: [(None, 0); 3],
    };
    let mut tokens = Tokens::new();
    let mut seen = HashSet::from([first.clone()]);
    let mut open = vec![first];
    while let Some(play) = open.pop() {
        let mut visit = |mut next: Play| {
            if let Some(token) = next.decide(trips) {
                for node in next.fence.storing(next.fence.granting(), token).iter() {
                    let known = next.fence.known[node].expect("a node that counts");
                    let known = (known.below, known.stored);
                    tokens.entry(known).or_default().insert(token);
                }
            } else if seen.insert(next.clone()) {
                open.push(next);
            }
        };
        for node in 0..hears {
            if !play.heard.contains(node) {
                let low = [rule.stored(false, proposal)];
                for stored in numbers(proposal).map(Some).chain(low) {
                    let mut next = play.clone();
                    next.heard.insert(node);
                    next.granted.insert(node);
                    next.fence.granted(node, stored);
                    visit(next);
                }
            }
            if let Some((to, past)) = play.raises[node].0 {
                let unknown = play.fence.too_low.contains(node);
                assert_eq!(
                    past, unknown,
                    "a register of which nothing is known must go past it"
                );
                for number in numbers(to).map(Some).chain([None]) {
                    let mut next = play.clone();
                    next.raises[node].0 = None;
                    if number.is_none() {
                        next.granted.remove(node);
                    }
                    let heard = number.map(|number| {
                        if rule == Rule::RaiseUnheard {
                            to
                        } else {
                            number
                        }
                    });
                    next.fence.raised(node, heard);
                    visit(next);
                }
            }
        }
    }
    tokens
}

impl Play {
    /// As the engine does once a quorum has granted.
    fn decide(&mut self, trips: u8) -> Option<u64> {
        let all = Quorum::of(3).all();
        while Quorum::of(3).reached_by(self.granted) {
            match self.fence.decide(all, all.minus(self.heard)) {
                Agreement::Token(token) => return Some(token),
                Agreement::Raise { to, past, nodes } => {
                    for node in nodes.iter() {
                        let (raise, count) = &mut self.raises[node];
                        if *count < trips {
                            (*raise, *count) = (Some((to, past)), *count + 1);
                        }
                    }
                }
                Agreement::Open | Agreement::Impossible => break,
            }
        }
        None
    }
}

/// All proposals up to `top`, and where `loses` all tokens that the first client may hold.
fn run(rule: Rule, top: u64, trips: u8, loses: bool) -> Result<usize, Found<Step>> {
    let hears = if rule == Rule::Right { 3 } else { 2 };
    let numbers = || (1..=top).map(|count| count * rule.unit());
    let tokens: Vec<Tokens> = numbers()
        .map(|proposal| tokens(rule, proposal, top, trips, hears))
        .collect();
    let mut states = 0;
    for (a, b) in numbers().flat_map(|a| numbers().map(move |b| (a, b))) {
        let held: Vec<Option<u64>> = match loses {
            true => numbers().map(Some).collect(),
            false => vec![None],
        };
        for held in held {
            let of = |proposal: u64| tokens[(proposal / rule.unit()) as usize - 1].clone();
            let scenario = Scenario {
                rule,
                proposals: [a, b],
                tokens: [of(a), of(b)],
                top,
                trips,
                held,
            };
            let found = search::<Node>(&scenario, usize::MAX);
            states += found.states;
            if found.fault.is_some() {
                return Err(found);
            }
        }
    }
    Ok(states)
}

fn sound(rule: Rule, top: u64, trips: u8, loses: bool) {
    let begin = std::time::Instant::now();
    match run(rule, top, trips, loses) {
        Ok(states) => println!("all {states} states in {:.1?}", begin.elapsed()),
        Err(found) => panic!("{found}"),
    }
}

fn broken(rule: Rule, trips: u8, loses: bool) {
    match run(rule, 4, trips, loses) {
        Ok(states) => panic!("{rule:?}: nothing wrong in {states} states"),
        Err(found) => println!("{rule:?}: {found}"),
    }
}

#[test]
fn tokens_grow_from_holder_to_holder() {
    sound(Rule::Right, if full() { 7 } else { 4 }, 1, false);
    if full() {
        sound(Rule::Right, 5, 2, false);
    }
}

#[test]
fn tokens_grow_although_nodes_lose_their_registers() {
    let (top, trips) = if full() { (5, 1) } else { (3, 0) };
    sound(Rule::Right, top, trips, true);
}

/// A holder of several locks shows the largest of their tokens for all of them (P16).
#[test]
fn tokens_grow_although_holders_take_over_larger_ones() {
    sound(Rule::Joins, if full() { 5 } else { 4 }, 0, false);
}

#[test]
fn every_short_cut_has_its_counterexample() {
    for rule in [
        Rule::NoLook,
        Rule::LookBeforeRegister,
        Rule::RegisterFirst,
        Rule::MayStayEqual,
        Rule::CountAll,
        Rule::Overlapping,
    ] {
        broken(rule, 0, false);
    }
    broken(Rule::RaiseUnchecked, 1, false);
    broken(Rule::RaiseUnheard, 1, false);
    broken(Rule::SetTwice, 1, false);
    broken(Rule::JoinsUnraised, 0, false);
    broken(Rule::JoinsUnchecked, 0, false);
}

#[test]
fn a_loss_without_its_rules_has_its_counterexample() {
    for rule in [Rule::NoGuard, Rule::BareKey, Rule::InsideBlock] {
        broken(rule, 0, true);
    }
}
