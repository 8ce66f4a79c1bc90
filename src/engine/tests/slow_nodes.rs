//! A lease whose requests wait for room at a node that is far behind (P41).

use std::assert_matches;

use super::*;

/// Node 2 is too far behind to be asked, and the other nodes accept every request.
pub(super) fn skips_the_last(node: usize, op: &Op) -> Reply {
    match node {
        2 => Reply::NotSent(Fault::skipped()),
        _ => took(node, op),
    }
}

/// Acquires the lock with a round that skips node 2.
pub(super) fn held_without_the_last(scene: &mut Scene) -> Acquired {
    let mut outcome = scene.acquire(Wait::Forever);
    let mut round = scene.requests();
    // A connection refuses a request before any server can answer.
    round.reverse();
    scene.answer(&round, skips_the_last);
    *outcome.try_recv().unwrap().unwrap()
}

/// Gives the lease its turn at node 2, and returns the request that has waited for it.
fn take_turn(scene: &mut Scene) -> Vec<(usize, Request)> {
    let now = scene.now();
    assert!(scene.engine.send_skipped(2, now));
    let requests = scene.requests();
    assert_matches!(requests[..], [(2, _)]);
    requests
}

#[test]
fn slow_node_gets_the_latest_extension_and_completes_its_quorum() {
    let mut scene = Scene::new();
    let won = held_without_the_last(&mut scene);
    let mut extended = scene.extend(&won, Some(timing(9000)));
    scene.serve(|node, op| match node {
        0 => took(node, op),
        _ => lost(node, op),
    });
    let turn = take_turn(&mut scene);
    assert_eq!(ttls(&turn), [9000]);
    scene.answer(&turn, |_, _| Reply::Restored);
    assert_matches!(extended.try_recv(), Ok(Ok(())));
}

/// The node may have carried out the request before its connection ended.
#[test]
fn release_reaches_a_disconnected_node_only_after_its_turn() {
    for (is_extended, has_turn) in [(false, false), (false, true), (true, false), (true, true)] {
        let mut scene = Scene::new();
        let won = held_without_the_last(&mut scene);
        if is_extended {
            assert_eq!(kinds(&scene.run(ms(300), took)), "EE");
        }
        if has_turn {
            let turn = take_turn(&mut scene);
            scene.answer(&turn, lost);
        }
        scene.event(2, Event::Disconnected(refused()));
        drop(won);
        scene.step();
        let expected = if has_turn { "LLL" } else { "LL" };
        assert_eq!(kinds(&scene.requests()), expected, "{is_extended}");
    }
}

/// Node 2 has answered all that it was asked, so one missing key cannot be a part of a deletion on a quorum.
#[test]
fn evicted_key_is_restored_after_a_slow_node_has_caught_up() {
    let mut scene = Scene::new();
    let won = held_without_the_last(&mut scene);
    let turn = take_turn(&mut scene);
    scene.answer(&turn, |_, _| Reply::Restored);
    scene.event(2, Event::Disconnected(refused()));
    scene.run(ms(1200), |node, op| match (node, op) {
        (0, Op::Extend { restore: true, .. }) => Reply::Restored,
        (0, Op::Extend { .. }) => Reply::Absent,
        _ => took(node, op),
    });
    assert_eq!(won.claim.hold.loss(), None);
}

/// A lease that was counted twice would keep room in the node's window after it has ended.
#[test]
fn lease_that_is_skipped_twice_waits_once() {
    let mut scene = Scene::new();
    let mut outcome = scene.acquire(Wait::Forever);
    let round = scene.requests();
    scene.answer(&round[..2], took);
    let won = outcome.try_recv().unwrap().unwrap();
    scene.run(ms(300), skips_the_last);
    scene.answer(&round[2..], skips_the_last);
    assert_eq!(scene.engine.skipped_leases(2), 1);
    drop(won);
    scene.step();
    assert!(!scene.engine.has_skipped_leases());
}

/// An extension waits only for the slow node when the quorum is lost. A newer one takes its place there, so no reply
/// will ever decide the first, which must not hold up all later extensions.
#[test]
fn lease_outlives_an_extension_that_loses_its_turn() {
    let mut scene = Scene::new();
    let won = scene.held();
    scene.event(1, Event::Down(refused()));
    scene.run(ms(300), skips_the_last);
    scene.event(0, Event::Silent);
    let mut newer = Vec::new();
    while newer.is_empty() {
        assert_eq!(won.claim.hold.loss(), None);
        scene.after(ms(1));
        newer = scene.requests();
    }
    assert_eq!(kinds(&newer), "E");
    scene.event(0, Event::Responsive);
    newer.extend(take_turn(&mut scene));
    scene.answer(&newer, took);
    assert_eq!(won.claim.hold.remaining(), ms(999));
    scene.run(ms(2000), took);
    assert_eq!(won.claim.hold.loss(), None);
}

/// The slow node never gives the lease a turn. If the other nodes stall, their late replies complete each extension.
#[test]
fn skipped_extensions_do_not_pile_up() {
    for stalls in [false, true] {
        let mut scene = Scene::new();
        let won = held_without_the_last(&mut scene);
        for _ in 0..20 {
            scene.after(ms(300));
            let extension = scene.requests();
            assert_eq!(kinds(&extension), "EE");
            if stalls {
                (0..2).for_each(|node| scene.event(node, Event::Silent));
            }
            scene.answer(&extension, took);
            (0..2).for_each(|node| scene.event(node, Event::Responsive));
        }
        let lease = scene.engine.table.lease_mut(won.claim.id.lock()).unwrap();
        assert_eq!(lease.retained_extensions(), 1, "{stalls}");
    }
}
