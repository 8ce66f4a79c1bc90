//! Leases whose keys are restored on servers that other clients may have counted already (P7).

use std::cell::RefCell;

use super::*;

/// Replaces `nodes` by servers whose data looks old enough to vote, and lets the holder restore its key there.
fn replace(scene: &mut Scene, nodes: &[usize]) {
    for &node in nodes {
        let replacement = NodeIdentity {
            run_id: Some(format!("replacement {node}").into()),
            ..identity(node)
        };
        scene.event(node, Event::Ready(replacement.into()));
    }
    let empty = RefCell::new(nodes.to_vec());
    scene.run(ms(600), |node, op| match op {
        Op::Extend { restore: false, .. } if empty.borrow().contains(&node) => Reply::Absent,
        Op::Extend { .. } if empty.borrow().contains(&node) => {
            empty.borrow_mut().retain(|&other| other != node);
            Reply::Restored
        }
        other => took(node, other),
    });
}

/// Between two replacements a quorum has renewed the key, so no rival can have had both servers' votes.
#[test]
fn lease_survives_a_quorum_of_replacements_only_in_turn() {
    let (in_turn, at_once): (&[&[usize]], &[&[usize]]) = (&[&[0], &[1]], &[&[0, 1]]);
    for (steps, is_lost) in [(in_turn, false), (at_once, true)] {
        let mut scene = Scene::connected_with(|config| config.guard = RestartGuard::Auto);
        let won = scene.held();
        for nodes in steps {
            replace(&mut scene, nodes);
        }
        assert_eq!(won.claim.hold.loss().is_some(), is_lost, "{steps:?}");
    }
}
