//! A model of renewals that race with the release of the same ticket (P40).
//!
//! Each call comes from its own process, so the nodes execute the requests in any order, and a request to a node that is
//! down stays pending. A reply is counted when it is sent: a delay would only postpone the caller's next requests, which
//! may be delayed anyway.

use super::search::{World, search};
use crate::quorum::{NodeSet, Quorum};

#[derive(Clone, Copy)]
struct Scenario {
    quorum: Quorum,
    renewals: usize,
    /// Whether a renewal that a quorum has confirmed sets the key where it was missing. The client does not.
    restores: bool,
    /// Whether the holder's own requests are still on their way to the nodes beyond its bare majority.
    has_late_keys: bool,
    /// The lease must stay ended once this many nodes have executed the release.
    released_on: usize,
}

#[derive(Clone, Hash)]
struct Race {
    keys: NodeSet,
    late_keys: NodeSet,
    released: NodeSet,
    renewals: Vec<Renewal>,
}

#[derive(Clone, Hash)]
struct Renewal {
    pending: NodeSet,
    renewed: NodeSet,
    missing: NodeSet,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Release(usize),
    LateKey(usize),
    Renew { by: usize, node: usize },
    Restore { by: usize, node: usize },
}

impl World for Race {
    type Scenario = Scenario;
    type Step = Step;

    fn first(scenario: &Scenario) -> Self {
        let (all, none) = (scenario.quorum.all(), NodeSet::EMPTY);
        let keys = if scenario.has_late_keys {
            NodeSet::first(scenario.quorum.needed())
        } else {
            all
        };
        let renewal = Renewal {
            pending: all,
            renewed: none,
            missing: none,
        };
        Race {
            keys,
            late_keys: all.minus(keys),
            released: none,
            renewals: vec![renewal; scenario.renewals],
        }
    }

    fn steps(&self, scenario: &Scenario) -> Vec<Step> {
        let unreleased = scenario.quorum.all().minus(self.released);
        let mut steps: Vec<_> = unreleased.iter().map(Step::Release).collect();
        steps.extend(self.late_keys.iter().map(Step::LateKey));
        for (by, renewal) in self.renewals.iter().enumerate() {
            steps.extend(renewal.pending.iter().map(|node| Step::Renew { by, node }));
            if scenario.restores && scenario.quorum.reached_by(renewal.renewed) {
                steps.extend(
                    renewal
                        .missing
                        .iter()
                        .map(|node| Step::Restore { by, node }),
                );
            }
        }
        steps
    }

    fn after(&self, step: Step, scenario: &Scenario) -> Result<Self, String> {
        let mut next = self.clone();
        match step {
            Step::Release(node) => {
                next.released.insert(node);
                next.keys.remove(node);
            }
            Step::LateKey(node) => {
                next.late_keys.remove(node);
                next.keys.insert(node);
            }
            Step::Renew { by, node } => {
                let renewal = &mut next.renewals[by];
                renewal.pending.remove(node);
                if self.keys.contains(node) {
                    renewal.renewed.insert(node);
                } else {
                    renewal.missing.insert(node);
                }
            }
            Step::Restore { by, node } => {
                next.renewals[by].missing.remove(node);
                next.keys.insert(node);
            }
        }
        if next.released.len() >= scenario.released_on && scenario.quorum.reached_by(next.keys) {
            return Err("a released lease is on a quorum".into());
        }
        Ok(next)
    }
}

fn scenario(nodes: usize, renewals: usize) -> Scenario {
    let quorum = Quorum::of(nodes);
    Scenario {
        quorum,
        renewals,
        restores: false,
        has_late_keys: false,
        released_on: quorum.needed(),
    }
}

fn revives(scenario: Scenario) -> bool {
    let found = search::<Race>(&scenario, usize::MAX);
    println!("{found}");
    found.fault.is_some()
}

#[test]
fn released_lease_stays_ended() {
    for (nodes, renewals) in [(3, 3), (4, 2), (5, 1)] {
        assert!(!revives(scenario(nodes, renewals)));
    }
}

/// The restored key and that of a node which has missed the release are a quorum.
#[test]
fn restoring_renewal_revives_a_lease() {
    assert!(revives(Scenario {
        restores: true,
        ..scenario(3, 1)
    }));
}

/// Each renewal restores only a minority, but the second counts the first one's key. No node needs to be down.
#[test]
fn restored_minorities_add_up() {
    let with = |renewals| Scenario {
        restores: true,
        released_on: 3,
        ..scenario(3, renewals)
    };
    assert!(!revives(with(1)));
    assert!(revives(with(2)));
}

/// This is why `detach` waits for its keys. Those that it gives up on are no lease once the release has reached all nodes.
#[test]
fn late_keys_need_a_release_on_all_nodes() {
    let with = |released_on| Scenario {
        has_late_keys: true,
        released_on,
        ..scenario(3, 2)
    };
    assert!(revives(with(2)));
    assert!(!revives(with(3)));
}
