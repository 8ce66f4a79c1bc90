//! An exhaustive search that checks fencing tokens (P9). For any behaviour of clocks and messages, two holders never
//! have the same token, and the later holder has the larger token.
//!
//! The library's own [`Fence`] makes the decisions. Searching a single node is enough, for three reasons:
//!
//! 1. Nodes do not communicate, so any combination of their command orders is possible. Two quorums share a node. So it
//!    is enough to show that on one node a later owner B never gets a token at or below that of an earlier owner A.
//! 2. [`tokens`] computes the tokens that a client can reach, by feeding `Fence` all replies of the nodes in every
//!    order. The breadth-first search then covers the replies that one node can give to two clients.
//! 3. Other clients and other locks affect a node in only three ways: its register rises, a free key is taken, or a key
//!    vanishes. The model allows each of them at any moment, any number of times.
//!
//! The two holders on a node may both be exclusive, or one may be shared. The search checks that the later holder's
//! whole block of tokens lies above the earlier holder's block, which covers both cases. Two shared holders need no
//! check, because they do not exclude each other and have no order.
//!
//! Every counterexample can happen in practice: each client has replies from two nodes, and the two clients have one of
//! those nodes in common.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use crate::quorum::fence::*;
use crate::quorum::search::{self, Found, full, search};

/// The rules, and plausible variants that are wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rule {
    Right,
    /// The pipeline is `SET`, `ZADD`, with no `GET` to check the owner.
    NoLook,
    /// The pipeline is `SET`, `GET`, `ZADD`, so the owner is checked too early.
    LookBeforeRegister,
    /// The pipeline is `ZADD`, `SET`, `GET`, so the register is written before the key.
    RegisterFirst,
    /// A register that already equals the proposal counts as having accepted it.
    MayStayEqual,
    /// A raise does not check the key's owner.
    RaiseUnchecked,
    /// The client records the value that it requested in a raise, although the node reported a higher one.
    RaiseUnheard,
    /// Every node that set the key counts as having stored the proposal, even if its register was already higher.
    CountAll,
    /// Proposals need not be multiples of a block.
    Overlapping,
    /// A node that lost its data votes at once.
    NoGuard,
    /// After a loss of data, the holder restores its key but not the register.
    BareKey,
    /// The register is restored to the token in use, and not to the end of its block.
    InsideBlock,
    /// A duplicate of a client's `SET` may be executed at any later time.
    SetTwice,
    /// The correct rule, with holders that join a lock set and so adopt the set's larger token (P16).
    Joins,
    /// Like `Joins`, but the register is not raised to the adopted token.
    JoinsUnraised,
    /// Like `Joins`, but the register is raised without checking the key's owner.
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

    /// All proposals and register values are multiples of this.
    fn unit(self) -> u64 {
        match self {
            Rule::Overlapping => BLOCK / 2,
            _ => BLOCK,
        }
    }

    /// The value that the client believes the register to store, after a pipeline that has set the key.
    fn stored(self, took: bool, proposal: u64) -> Option<u64> {
        (took || self == Rule::CountAll).then_some(proposal)
    }
}

/// Maps a client's knowledge of one register, `(below, stored)`, to the tokens that the client can have with it.
type Tokens = BTreeMap<(u64, u64), BTreeSet<u64>>;

struct Scenario {
    rule: Rule,
    proposals: [u64; 2],
    tokens: [Tokens; 2],
    /// The largest register value, in multiples of [`Rule::unit`].
    top: u64,
    /// How many further requests a client may send to each node.
    trips: u8,
    /// The first client's token, in scenarios in which nodes may lose their data while that client holds the lock.
    held: Option<u64>,
}

/// One node, and the replies that it has given to two clients.
#[derive(Clone, Hash)]
struct Node {
    register: u64,
    key: Owner,
    /// The index of the client that owned the key most recently.
    later: usize,
    lost: bool,
    /// The node has lost its data, and the holder has not restored its key yet.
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
    /// How many commands of the client's pipeline have been executed.
    done: usize,
    set: bool,
    took: bool,
    own: bool,
    trips: u8,
    /// The node had no vote when it set the key, so its replies do not count.
    void: bool,
    fence: Fence,
    /// The token that the client adopted when it joined a lock set.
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
                // A register whose value the client does not know must rise above its current value.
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
                // The holder already has its token, so it sends no further raises.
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

    /// Executes one command of a client's pipeline. After the last one, the client evaluates the replies.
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
            // A key that was set, but gone by the time of the `GET`, counts as a refusal.
            client.set = ours;
            if ours {
                client.fence.granted(0, rule.stored(client.took, proposal));
            }
            (client.took, client.own) = (false, false);
        }
    }

    /// The tokens that client `c` can have, given the replies of this node.
    fn tokens<'a>(&self, c: usize, scenario: &'a Scenario) -> &'a BTreeSet<u64> {
        static NONE: BTreeSet<u64> = BTreeSet::new();
        let client = &self.clients[c];
        let known = client.fence.known[0].filter(|_| !client.void);
        let known = known.map(|known| (known.below, known.stored));
        let tokens = known.and_then(|known| scenario.tokens[c].get(&known));
        tokens.unwrap_or(&NONE)
    }

    /// Checks that every possible token of the earlier owner is below every possible token of the later owner.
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
                // With a repeated `SET`, each client owns the key before the other, so only equal tokens are wrong.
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

/// The state of one client while it collects the replies of three nodes.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Play {
    fence: Fence,
    heard: NodeSet,
    granted: NodeSet,
    /// For each node, the raise in flight and the number of raises sent.
    raises: [(Option<(u64, bool)>, u8); 3],
}

/// Computes the tokens that `Fence` can reach for a proposal, over all replies of the first `hears` of three nodes in
/// every order. They are keyed by the client's knowledge of a node in the deciding quorum.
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
    /// Decides the token or sends raises, as the engine does once a quorum has granted.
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

/// Searches every pair of proposals up to `top`. With `loses`, nodes may lose their data, and the search also covers
/// every token that the first client can hold.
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

#[support::tier(standard, "checks a model")]
#[test]
fn tokens_grow_from_holder_to_holder() {
    sound(Rule::Right, if full() { 7 } else { 4 }, 1, false);
    if full() {
        sound(Rule::Right, 5, 2, false);
    }
}

#[support::tier(standard, "checks a model")]
#[test]
fn fencing_tokens_increase_although_nodes_lose_their_counters() {
    let (top, trips) = if full() { (5, 1) } else { (3, 0) };
    sound(Rule::Right, top, trips, true);
}

/// The holder of a lock set uses the largest token of its locks for all of them (P16). Tokens must still grow from
/// holder to holder on each lock.
#[support::tier(standard, "checks a model")]
#[test]
fn fencing_tokens_increase_when_a_multi_lock_shares_its_largest_token() {
    sound(Rule::Joins, if full() { 5 } else { 4 }, 0, false);
}

#[support::tier(standard, "checks a model")]
#[test]
fn model_checker_refutes_each_weakened_fencing_token_rule() {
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

#[support::tier(standard, "checks a model")]
#[test]
fn model_checker_refutes_each_weakened_rule_for_lost_fencing_counters() {
    for rule in [Rule::NoGuard, Rule::BareKey, Rule::InsideBlock] {
        broken(rule, 0, true);
    }
}
