//! A lease that waits for room at one node while the others stall (P41).

use super::slow_nodes::held_without_the_last;
use super::*;

/// Advances the clock until the next extension, and returns its requests.
fn next_extension(scene: &mut Scene) -> Vec<(usize, Request)> {
    let mut steps = (0..100).map(|_| {
        scene.after(ms(10));
        scene.requests()
    });
    steps.find(|it| !it.is_empty()).expect("an extension")
}

/// The second extension takes the first one's place at the slow node, which will therefore never answer the first.
#[test]
fn extension_that_a_stall_replaces_is_forgotten() {
    let mut scene = Scene::new();
    let won = held_without_the_last(&mut scene);
    let mut requests = next_extension(&mut scene);
    (0..2).for_each(|node| scene.event(node, Event::Silent));
    requests.extend(next_extension(&mut scene));
    assert_eq!(kinds(&requests), "EEEE");
    scene.answer(&requests, took);
    assert_eq!(won.claim.hold.remaining(), ms(999));
    let lease = scene.engine.table.lease_mut(won.claim.id.lock()).unwrap();
    assert_eq!(lease.retained_extensions(), 1);
}
