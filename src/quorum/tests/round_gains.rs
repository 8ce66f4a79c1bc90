//! An exhaustive search over a pause of the client's machine before or during a round on three nodes (P5).
//!
//! The pause outlasts the TTL, and shows as a gain of all clocks. The library's `Round` makes the decisions. Requests
//! and replies keep their order on each connection. The search checks two properties:
//!
//! - Once the client has read the gain on any node, no round succeeds without a quorum of live keys.
//! - The readings of one pause start at most one round again that has no grant yet.

use std::collections::VecDeque;

use super::search::{World, search};
use super::{at, ms};
use crate::clock::Instant;
use crate::quorum::{Ballot, Drift, NodeSet, Quorum, Round, Timing, Verdict};

const NODES: usize = 3;

/// Which gains a round counts before its first grant: the library's rule, and plausible variants that are wrong.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Rule {
    Right,
    None,
    All,
    AskedSinceItBegan,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    /// The client asks for all clocks, along with a request for any lock.
    AskTime,
    Begin,
    Pause,
    Serve(usize),
    Hear(usize),
}

/// A request or its reply. A round is known by its start.
#[derive(Clone, Copy, Hash)]
enum Message {
    Time { asked: Instant },
    Grant { round: Instant },
}

#[derive(Clone, Default, Hash)]
struct Node {
    requests: VecDeque<Message>,
    /// Readings without a gain are left out.
    replies: VecDeque<Message>,
    /// The round whose key is live.
    key: Option<Instant>,
}

#[derive(Clone, Default, Hash)]
struct State {
    now: Instant,
    nodes: [Node; NODES],
    round: Option<Round>,
    last_gain: Option<Instant>,
    has_asked: bool,
    has_paused: bool,
    has_restarted: bool,
    is_granted: bool,
}

impl State {
    fn send(&mut self, message: Message) {
        for node in &mut self.nodes {
            node.requests.push_back(message);
        }
        self.now = self.now.after(ms(1));
    }

    fn begin(&mut self, rule: Rule) {
        let drift = Drift::new(0.0, ms(0)).unwrap();
        let timing = Timing::new(ms(1_000), drift, ms(100), ms(0)).unwrap();
        let ignored_before = match rule {
            Rule::Right => self.last_gain.unwrap_or_default(),
            Rule::None => Instant::FAR,
            Rule::All => at(0),
            Rule::AskedSinceItBegan => self.now,
        };
        let round = Round::begin(self.now, Quorum::of(NODES), timing);
        self.round = Some(round.after_gain_at(ignored_before));
        self.send(Message::Grant { round: self.now });
    }

    fn on_gain(&mut self, asked: Instant, rule: Rule) -> Result<(), String> {
        self.last_gain = Some(self.now);
        let Some(round) = &mut self.round else {
            return Ok(());
        };
        round.on_gain(ms(2_000), asked);
        if round.is_stale(self.now) {
            if self.has_restarted && round.granted().is_empty() {
                return Err("a needless restart".into());
            }
            self.has_restarted = true;
            self.begin(rule);
        }
        Ok(())
    }

    fn on_grant(&mut self, node: usize, started: Instant) -> Result<(), String> {
        let (round, quorum) = (self.round.as_mut().unwrap(), Quorum::of(NODES));
        if round.started() == started {
            round.vote(node, Ballot::Granted);
        }
        self.is_granted = matches!(
            round.verdict(self.now, quorum.all()),
            Verdict::Granted { .. }
        );
        let live: NodeSet = (0..NODES)
            .filter(|&node| self.nodes[node].key == Some(started))
            .collect();
        if self.is_granted && self.last_gain.is_some() && !quorum.reached_by(live) {
            return Err("a lease on expired keys".into());
        }
        Ok(())
    }
}

impl World for State {
    type Scenario = Rule;
    type Step = Step;

    fn first(_: &Rule) -> Self {
        State::default()
    }

    fn steps(&self, _: &Rule) -> Vec<Step> {
        let mut steps = Vec::new();
        if self.is_granted {
            return steps;
        }
        steps.extend((!self.has_asked).then_some(Step::AskTime));
        steps.extend((!self.has_paused).then_some(Step::Pause));
        steps.extend(self.round.is_none().then_some(Step::Begin));
        for (index, node) in self.nodes.iter().enumerate() {
            steps.extend(node.requests.front().map(|_| Step::Serve(index)));
            steps.extend(node.replies.front().map(|_| Step::Hear(index)));
        }
        steps
    }

    fn after(&self, step: Step, &rule: &Rule) -> Result<Self, String> {
        let mut next = self.clone();
        match step {
            Step::AskTime => {
                next.has_asked = true;
                next.send(Message::Time { asked: self.now });
            }
            Step::Begin => next.begin(rule),
            Step::Pause => {
                next.has_paused = true;
                next.nodes.iter_mut().for_each(|node| node.key = None);
            }
            Step::Serve(node) => {
                let node = &mut next.nodes[node];
                let message = node.requests.pop_front().unwrap();
                match message {
                    Message::Grant { round } => node.key = Some(round),
                    Message::Time { .. } if self.has_paused => {}
                    Message::Time { .. } => return Ok(next),
                }
                node.replies.push_back(message);
            }
            Step::Hear(node) => match next.nodes[node].replies.pop_front().unwrap() {
                Message::Time { asked } => next.on_gain(asked, rule)?,
                Message::Grant { round } => next.on_grant(node, round)?,
            },
        }
        Ok(next)
    }
}

#[test]
fn round_that_has_read_a_pause_has_live_keys() {
    let found = search::<State>(&Rule::Right, 1_000_000);
    assert!(found.complete, "{found}");
}

#[test]
fn each_simpler_rule_is_refuted() {
    for (rule, expected) in [
        (Rule::None, "expired"),
        (Rule::AskedSinceItBegan, "expired"),
        (Rule::All, "needless"),
    ] {
        let found = search::<State>(&rule, 1_000_000).to_string();
        assert!(found.contains(expected), "{rule:?}: {found}");
    }
}
