//! When slow nodes hold rounds back, and when errors blame their latency (P41).

use super::*;
use crate::error::Vote;
use crate::proto::Cause;
use crate::quorum::NodeSet;

/// How many of two rounds start in one turn, if the nodes that are `behind` have full windows.
fn rounds_started(behind: &[usize], healthy: &[usize]) -> usize {
    let mut scene = Scene::new();
    let lags = (0..3).map(|node| behind.contains(&node).then_some(ms(40)));
    let healthy: NodeSet = healthy.iter().copied().collect();
    let slow = SlowNodes::divide(lags, healthy, Quorum::of(3));
    let admission = slow.admission(|node| behind.contains(&node));
    scene.engine.set_slow_nodes(slow.all(), admission);
    let _callers =
        ["a", "b"].map(|name| scene.enter_for(name, false, terms(), Wait::Forever, None));
    scene.step();
    scene.requests().len() / 3
}

#[test]
fn rounds_wait_only_for_a_full_node_that_the_quorum_needs() {
    assert_eq!(rounds_started(&[0], &[0, 1, 2]), 2);
    assert_eq!(rounds_started(&[0], &[0, 1]), 0);
}

/// Only a round shows that a failing node has recovered.
#[test]
fn full_node_delays_no_round_without_a_healthy_quorum() {
    assert_eq!(rounds_started(&[0], &[0]), 2);
}

/// The advice for a long route is a longer timeout, which does not help with a node that is down.
#[test]
fn timeout_of_a_dead_node_is_not_blamed_on_its_old_latency() {
    let mut scene = Scene::new();
    let blames_latency = |scene: &Scene| {
        let mut fault = Fault::from(FaultKind::Timeout);
        let nodes = &scene.engine.common.nodes;
        nodes.explain_timeout(0, &mut fault, ms(50));
        matches!(fault.known_cause(), Some(Cause::Latency(_)))
    };
    scene.event(0, Event::BatchTook(ms(40)));
    assert!(blames_latency(&scene));
    scene.event(0, Event::Down(FaultKind::Timeout.into()));
    assert!(!blames_latency(&scene));
}

#[test]
fn distant_node_is_called_overloaded_only_if_it_slows_down() {
    let mut scene = Scene::new();
    for (latency, is_named) in [(30, false), (50, true), (30, false), (5, false), (30, true)] {
        scene.event(0, Event::BatchTook(ms(latency)));
        let mut votes = vec![Vote::NotWaitedFor; 3];
        scene.engine.common.nodes.name_slow_nodes(&mut votes);
        assert_eq!(votes[0] != Vote::NotWaitedFor, is_named, "{latency} ms");
    }
}
