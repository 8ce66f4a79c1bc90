//! Replies that arrive after their extension was decided (P7).

use std::assert_matches;

use super::*;

/// Lets all nodes fall silent during the first extension, and returns its requests.
fn stall_an_extension(scene: &mut Scene) -> Vec<(usize, Request)> {
    scene.after(ms(300));
    let extension = scene.requests();
    assert_eq!(kinds(&extension), "EEE");
    scene.after(ms(50));
    (0..3).for_each(|node| scene.event(node, Event::Silent));
    extension
}

#[test]
fn late_replies_count_after_the_extension_was_repeated() {
    let mut scene = Scene::new();
    let won = scene.held();
    let first = stall_an_extension(&mut scene);
    scene.after(ms(150));
    assert_eq!(kinds(&scene.requests()), "EEE");
    scene.answer(&first[..2], took);
    assert_eq!(won.claim.hold.remaining(), ms(799));
}

/// Node 2 answers last, when the other nodes' late replies have completed the extension, or a newer one has succeeded.
#[test]
fn key_that_a_late_reply_misses_is_restored_by_the_next_extension() {
    for is_superseded in [false, true] {
        let mut scene = Scene::new();
        let won = scene.held();
        let first = stall_an_extension(&mut scene);
        scene.answer(&first[..1], took);
        scene.answer(&first[1..2], if is_superseded { lost } else { took });
        (0..2).for_each(|node| scene.event(node, Event::Responsive));
        for _ in 0..2 {
            scene.after(ms(300));
            let mut newer = scene.requests();
            newer.retain(|(node, _)| *node < 2);
            assert_eq!(kinds(&newer), "EE");
            scene.answer(&newer, took);
        }
        scene.answer(&first[2..], |_, _| Reply::Absent);
        scene.event(2, Event::Responsive);
        let _extended = scene.extend(&won, None);
        let next = scene.requests();
        assert_matches!(next[0].1.op, Op::Extend { restore: false, .. });
        assert_matches!(next[2].1.op, Op::Extend { restore: true, .. });
    }
}

/// The late replies move the deadline, but the emptied node still lacks the key.
#[test]
fn late_replies_do_not_cancel_a_queued_repair() {
    let mut scene = Scene::new();
    let _won = scene.held();
    let first = stall_an_extension(&mut scene);
    scene.answer(&first[2..], lost);
    scene.event(2, Event::Responsive);
    scene.event(2, Event::Wiped);
    scene.answer(&first[..2], took);
    assert_eq!(kinds(&scene.requests()), "");
    scene.event(0, Event::Responsive);
    let repair = scene.requests();
    assert_eq!(kinds(&repair), "EE");
    assert_matches!(repair[1].1.op, Op::Extend { restore: true, .. });
}

/// Two nodes restart without the key, and their restart delay is over before they restore it. Another client may have
/// held the lock in between, unless the key turns out to be there.
#[test]
fn late_replies_do_not_extend_a_lease_that_a_rival_may_have_held() {
    for (reply, left) in [(Reply::Restored, ms(599)), (Reply::Renewed, ms(899))] {
        let mut scene = Scene::connected_with(|config| {
            (config.guard, config.restart_delay) = (RestartGuard::Auto, ms(60));
        });
        let won = scene.held();
        scene.clock.set(scene.now().after(ms(300)));
        for node in 0..2 {
            let restarted = NodeIdentity {
                run_id: Some(format!("restarted {node}").into()),
                since: ms(1_000_000),
                ..NodeIdentity::default()
            };
            let now = scene.now();
            let ready = Event::Ready(restarted.into());
            scene.engine.event(node, ready, now);
        }
        scene.step();
        let repair = scene.requests();
        assert_eq!(kinds(&repair), "EEE");
        (0..3).for_each(|node| scene.event(node, Event::Silent));
        scene.after(ms(100));
        scene.answer(&repair[..2], |_, _| reply.clone());
        assert_eq!(won.claim.hold.remaining(), left, "{reply:?}");
    }
}

/// A client may hold many leases for a long time. The last reply either decides the extension or follows the decision.
#[test]
fn answered_extension_is_freed() {
    for second in [took, lost] {
        let mut scene = Scene::new();
        let won = scene.held();
        scene.run(ms(300), |node, op| match node {
            1 => second(node, op),
            _ => took(node, op),
        });
        assert_eq!(won.claim.hold.remaining(), ms(999));
        let lease = scene.engine.table.lease_mut(won.claim.id.lock()).unwrap();
        assert_eq!(lease.retained_extensions(), 0);
    }
}
