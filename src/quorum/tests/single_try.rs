//! Simultaneous single tries for a free lock have exactly one winner, in every order of messages (P34).
//!
//! [`Round`] and [`Contest`] decide, as they do in the engine. No node fails and no time passes, but some may lack a vote.

use std::time::Duration;

use super::search::{self, Found, full, search};
use crate::clock::Instant;
use crate::quorum::contest::MAX_RETRIES;
use crate::quorum::{Ballot, Contest, Drift, Move, Quorum, Round, Timing, Verdict};

const NOW: Instant = Instant::from_nanos(0);

struct Scenario {
    clients: u8,
    nodes: usize,
    /// How many of the nodes have a vote.
    voters: usize,
    /// Whether a try keeps retrying while it outranks all its rivals (P34). Otherwise only the contender with the most
    /// nodes retries, as for callers that wait.
    by_rank: bool,
}

/// The message in flight between a client and a node.
#[derive(Clone, Copy, Hash, PartialEq)]
enum Exchange {
    Idle,
    Request,
    Granted,
    Refused(u8),
    /// A rollback. With `behind_request`, the node has yet to execute the request that the rollback undoes.
    Rollback {
        behind_request: bool,
    },
}

#[derive(Clone, Hash)]
#[expect(
    clippy::large_enum_variant,
    reason = "a model has two or three of these"
)]
enum Try {
    Open { round: Round, contest: Contest },
    Won,
    Lost,
}

#[derive(Clone, Hash)]
struct World {
    /// The client whose key each node has. A client's number is its rank.
    keys: Vec<Option<u8>>,
    tries: Vec<Try>,
    links: Vec<Vec<Exchange>>,
}

/// The next message between a client and a node arrives.
#[derive(Clone, Copy, Debug)]
struct Step {
    client: u8,
    node: usize,
}

impl World {
    fn on_reply(&mut self, Step { client, node }: Step, holder: Option<u8>, scenario: &Scenario) {
        let (state, links) = (
            &mut self.tries[usize::from(client)],
            &mut self.links[usize::from(client)],
        );
        let Try::Open { round, contest } = state else {
            return;
        };
        round.vote(node, holder.map_or(Ballot::Granted, |_| Ballot::Refused));
        if let Some(holder) = holder {
            contest.refused(node, holder.into(), None);
        }
        match round.verdict(NOW, (0..scenario.voters).collect()) {
            Verdict::Open => {}
            Verdict::Granted { .. } => *state = Try::Won,
            Verdict::Failed(_) if matches!(contest.next_move(round, NOW), Move::Wait(_)) => {}
            Verdict::Failed(_) if contest.next_move(round, NOW) == Move::Ask => {
                // Cap the count at `MAX_RETRIES` to keep the number of states finite.
                contest.retries = MAX_RETRIES.min(contest.retries + 1);
                for node in round.refused().iter() {
                    round.ask_again(node);
                    links[node] = Exchange::Request;
                }
            }
            Verdict::Failed(_) => {
                for node in round.rollback_nodes().iter() {
                    let behind_request = links[node] == Exchange::Request;
                    links[node] = Exchange::Rollback { behind_request };
                }
                *state = Try::Lost;
            }
        }
    }
}

impl search::World for World {
    type Scenario = Scenario;
    type Step = Step;

    fn first(scenario: &Scenario) -> Self {
        let (quorum, second) = (Quorum::of(scenario.nodes), Duration::from_secs(1));
        let drift = Drift::new(0.0, Duration::ZERO).unwrap();
        let timing = Timing::new(10 * second, drift, second, Duration::ZERO).unwrap();
        let mut round = Round::begin(NOW, quorum, timing);
        quorum.all().iter().for_each(|node| round.sent(node));
        let open = |client: u8| {
            let mut contest = Contest::new(quorum, client.into(), scenario.by_rank);
            // One retry of the contender with the most nodes is enough, since further retries add no behaviour.
            contest.retries = MAX_RETRIES - 1;
            Try::Open {
                round: round.clone(),
                contest,
            }
        };
        World {
            keys: vec![None; scenario.nodes],
            tries: (0..scenario.clients).map(open).collect(),
            links: vec![vec![Exchange::Request; scenario.nodes]; scenario.clients.into()],
        }
    }

    fn steps(&self, scenario: &Scenario) -> Vec<Step> {
        let of = |client| (0..scenario.nodes).map(move |node| Step { client, node });
        let is_busy = |it: &Step| self.links[usize::from(it.client)][it.node] != Exchange::Idle;
        // Once a try has won, it keeps its keys, so the tries can no longer all fail.
        match self.tries.iter().any(|it| matches!(it, Try::Won)) {
            true => Vec::new(),
            false => (0..scenario.clients).flat_map(of).filter(is_busy).collect(),
        }
    }

    fn after(&self, step: Step, scenario: &Scenario) -> Result<Self, String> {
        let mut world = self.clone();
        let key = &mut world.keys[step.node];
        let link = &mut world.links[usize::from(step.client)][step.node];
        match std::mem::replace(link, Exchange::Idle) {
            Exchange::Idle => unreachable!("no step is offered for an idle link"),
            Exchange::Request => {
                *link = key.map_or(Exchange::Granted, Exchange::Refused);
                key.get_or_insert(step.client);
            }
            Exchange::Rollback {
                behind_request: true,
            } => {
                key.get_or_insert(step.client);
                *link = Exchange::Rollback {
                    behind_request: false,
                };
            }
            Exchange::Rollback { .. } => *key = key.filter(|&owner| owner != step.client),
            Exchange::Granted => world.on_reply(step, None, scenario),
            Exchange::Refused(holder) => world.on_reply(step, Some(holder), scenario),
        }
        match world.tries.iter().all(|it| matches!(it, Try::Lost)) {
            true => Err("every try has failed".into()),
            false => Ok(world),
        }
    }
}

fn explore(clients: u8, nodes: usize, voters: usize, by_rank: bool) -> Found<Step> {
    let scenario = Scenario {
        clients,
        nodes,
        voters,
        by_rank,
    };
    search::<World>(&scenario, 30_000_000)
}

#[test]
fn simultaneous_tries_never_all_fail() {
    let sizes: &[_] = match full() {
        true => &[(2, 2), (2, 4), (3, 2), (3, 3)],
        false => &[(2, 2), (2, 4), (3, 2)],
    };
    for &(clients, nodes) in sizes {
        let found = explore(clients, nodes, nodes, true);
        println!("{clients} clients, {nodes} nodes: {} worlds", found.states);
        assert!(found.fault.is_none(), "{:?}", found.fault);
        assert!(found.complete);
    }
}

#[test]
fn without_a_tie_break_simultaneous_tries_can_all_fail() {
    assert!(explore(2, 2, 2, false).fault.is_some());
}

#[test]
fn tries_have_a_winner_beside_a_node_without_a_vote() {
    for (clients, nodes) in [(2, 3), (2, 4), (3, 3)]
        .into_iter()
        .take(if full() { 3 } else { 2 })
    {
        let found = explore(clients, nodes, nodes - 1, true);
        assert!(found.fault.is_none(), "{:?}", found.fault);
        assert!(found.complete);
    }
}
