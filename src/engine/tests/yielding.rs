//! How long a client leaves a free lock to the clients that wait outside the nodes' queue (P12).

use super::queue::{announce_turn, free, held, with_queue};
use super::*;

/// The replies of a node that grants the lock, and has other subscribers.
fn crowded(node: usize, op: &Op) -> Reply {
    match free(node, op) {
        Reply::Released { deleted, .. } => Reply::Released {
            deleted,
            listeners: 2,
        },
        reply => reply,
    }
}

/// Advances the clock until a round is ready to be sent. Returns how long that took, to the millisecond.
fn await_round(scene: &mut Scene) -> Duration {
    let start = scene.now();
    while !scene.engine.begin(scene.now()) {
        assert!(scene.now().since(start) < ms(100), "no round");
        scene.after(ms(1));
    }
    scene.now().since(start)
}

/// Grants the caller's round, and releases the lock so much later that the next caller may leave another gap.
fn hold_and_release(scene: &mut Scene, mut outcome: Outcome) {
    await_round(scene);
    scene.serve(crowded);
    let won = outcome.try_recv().unwrap().unwrap();
    scene.after(ms(220));
    drop(won);
    scene.run(ms(0), crowded);
}

/// Takes the lock once more. Returns how long the caller yielded.
fn next_gap(scene: &mut Scene) -> Duration {
    let outcome = scene.acquire(Wait::Forever);
    let gap = await_round(scene);
    hold_and_release(scene, outcome);
    gap
}

/// Lets the gaps grow to the node timeout, and then lets another client have the lock while a caller waits.
fn assert_gap_is_reset(mut scene: Scene, rival_holds: impl FnOnce(&mut Scene)) {
    let gaps = [(); 10].map(|()| next_gap(&mut scene));
    assert_eq!(gaps[9], ms(50), "{gaps:?}");
    let outcome = scene.acquire(Wait::Forever);
    rival_holds(&mut scene);
    hold_and_release(&mut scene, outcome);
    assert_eq!(next_gap(&mut scene), ms(1));
}

#[test]
fn gap_is_reset_by_a_refusal() {
    assert_gap_is_reset(Scene::new(), |scene| {
        await_round(scene);
        let round = scene.requests();
        scene.answer(&round, held);
    });
}

#[test]
fn gap_is_reset_by_a_wait_in_the_queue() {
    assert_gap_is_reset(with_queue(), |scene| {
        scene.run(ms(100), held);
        assert_eq!(kinds(&announce_turn(scene, 1)), "");
    });
}

/// The rival is done before the gap ends, so no round is refused.
#[test]
fn gap_is_reset_by_a_notification() {
    let mut scene = Scene::new();
    let outcome = scene.acquire(Wait::Forever);
    scene.wait_for_the_holder();
    scene.notify(&[0, 1], Notification::Released);
    hold_and_release(&mut scene, outcome);
    assert_gap_is_reset(scene, |scene| {
        let (contender, left) = (9, ms(700));
        scene.notify(&[0, 1], Notification::Taken { contender, left });
        scene.notify(&[0, 1], Notification::Released);
    });
}

/// The rivals need a round trip to ask, which a client that was never refused knows only from its grants.
#[test]
fn distant_client_yields_for_a_round_trip() {
    let mut scene = Scene::new();
    for _ in 0..16 {
        let mut outcome = scene.acquire(Wait::Forever);
        scene.after(ms(40));
        scene.serve(took);
        drop(outcome.try_recv().unwrap().unwrap());
        scene.run(ms(0), took);
    }
    scene.crowd();
    let gap = next_gap(&mut scene);
    assert!((ms(25)..=ms(40)).contains(&gap), "{gap:?}");
}

/// The client does not yield while a caller is past its deadline, but that caller has been answered.
#[test]
fn client_yields_again_after_a_timeout() {
    let mut scene = Scene::new();
    scene.crowd();
    let mut outcome = scene.acquire(Wait::For(ms(5)));
    await_round(&mut scene);
    let round = scene.requests();
    scene.after(ms(5));
    scene.answer(&round, held);
    assert!(outcome.try_recv().unwrap().is_err());
    scene.requests();
    let _outcome = scene.acquire(Wait::Forever);
    assert!(await_round(&mut scene) > ms(0));
}
