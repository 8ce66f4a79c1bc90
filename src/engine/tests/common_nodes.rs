//! Rounds on nodes that another client's list has too (P42).

use super::*;
use crate::quorum::OtherLists;

/// Node 2 is another client's only node. It grants the lock, and then leaves the raise of its register unanswered.
#[test]
fn silent_common_node_delays_the_grant_but_does_not_fail_it() {
    let mut scene = Scene::new();
    let lists = OtherLists::default().with(NodeSet::from_iter([2]), 1);
    scene.engine.common.nodes.set_other_lists(lists.unwrap());
    let mut outcome = scene.acquire(Wait::For(ms(0)));
    let round = scene.requests();
    scene.answer(&round[2..], |_, _| Reply::Granted { stored: None });
    scene.answer(&round[..2], took);
    assert_eq!(kinds(&scene.requests()), "R");
    scene.after(ms(49));
    assert!(outcome.try_recv().is_err());
    scene.after(ms(1));
    assert!(outcome.try_recv().unwrap().is_ok());
}
