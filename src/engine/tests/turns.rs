//! When a client respects the turns of others, and how it uses its own (P32).

use super::queue::{
    announce_turn, first_rank, free, held, near_the_deadline, queued, reserved, with_queue,
};
use super::*;
use crate::proto::queue::TURN;

/// Whether a new caller's first round, which has no place in the queue, leaves the lock to the queued clients.
fn yields(scene: &mut Scene, wait: Wait) -> bool {
    let _outcome = scene.acquire(wait);
    match scene.requests()[0].1.op {
        Op::Grant { yields, .. } => yields,
        ref other => panic!("{other:?}"),
    }
}

#[test]
fn only_a_caller_with_time_to_queue_yields_to_the_queue() {
    assert!(yields(&mut with_queue(), Wait::Forever));
    assert!(!yields(&mut with_queue(), Wait::For(ms(500))));
}

/// The client stops using the queue after a grant without a wait, but other clients may have entered it since.
#[test]
fn former_waiter_does_not_overtake_the_queue() {
    let (mut scene, _, mut outcome) = queued(Wait::Forever);
    let round = announce_turn(&mut scene, 0);
    scene.answer(&round, free);
    drop(outcome.try_recv().unwrap().unwrap());
    scene.run(ms(0), free);
    let mut outcome = scene.acquire(Wait::Forever);
    scene.serve(free);
    drop(outcome.try_recv().unwrap().unwrap());
    scene.run(ms(0), free);
    assert!(yields(&mut scene, Wait::Forever));
}

/// No node has announced this client's turn, so the reservation is another's, and a further round would only be late.
#[test]
fn overdue_caller_without_a_turn_gives_up_after_bypassing_the_queue() {
    let (mut scene, mut outcome, round) = near_the_deadline();
    scene.after(ms(10));
    scene.answer(&round, reserved);
    let mut bypass = scene.requests();
    bypass.retain(|(_, request)| matches!(request.op, Op::Grant { yields: false, .. }));
    assert_eq!(bypass.len(), 3);
    scene.answer(&bypass, reserved);
    assert!(outcome.try_recv().unwrap().is_err());
}

/// The client waits a few round trips for the other nodes to announce the turn, but the reservation does not last so long.
#[test]
fn distant_client_takes_one_nodes_turn_before_it_expires() {
    const ROUND_TRIP: Duration = ms(40);
    let mut scene = with_queue();
    for _ in 0..16 {
        let mut outcome = scene.acquire(Wait::Forever);
        scene.after(ROUND_TRIP);
        scene.serve(took);
        drop(outcome.try_recv().unwrap().unwrap());
        scene.run(ms(0), took);
    }
    let _outcome = scene.acquire(Wait::Forever);
    for _ in 0..4 {
        scene.after(ROUND_TRIP);
        scene.serve(held);
    }
    let (key, message) = (b"{job}".to_vec(), QueueMessage::Turn { listeners: 0 });
    scene.event(0, Event::Queue { key, message });
    assert_eq!(first_rank(&scene.requests()), None);
    scene.after(TURN - ROUND_TRIP);
    assert!(first_rank(&scene.requests()).is_some());
}
