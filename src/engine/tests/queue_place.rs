//! What refusals, grants and lost connections do to a client's place in the nodes' queue (P32, P33).

use std::assert_matches;

use super::queue::{
    announce_turn, behind_a_stopped_client, cancel, first_rank, free, held, left_queues,
    near_the_deadline, queued, reserved, with_queue,
};
use super::*;

/// Changes the replies of `node` to say that the client must subscribe to the lock.
fn watching(node: fn(usize, &Op) -> Reply) -> impl Fn(usize, &Op) -> Reply {
    move |index, op| {
        let mut reply = node(index, op);
        if let Reply::Queued { watch, .. } = &mut reply {
            *watch = true;
        }
        reply
    }
}

/// The nodes are connected again, but have not confirmed the subscription to the client's own channel.
#[test]
fn queued_client_polls_if_no_quorum_can_announce_its_turn() {
    for (lost, polls) in [(1, false), (2, true)] {
        let (mut scene, _, _outcome) = queued(Wait::Forever);
        for node in 0..lost {
            scene.event(node, Event::Disconnected(refused()));
            scene.event(node, Event::Ready(identity(node).into()));
        }
        assert!(first_rank(&scene.run(ms(2000), held)).is_some());
        assert_eq!(first_rank(&scene.run(ms(500), held)).is_some(), polls);
    }
}

/// The node that granted the lock has taken the client out of its queue, and a plain rollback would pass the turn on.
#[test]
fn outvoted_client_regains_its_place_before_the_rollback() {
    let (mut scene, _, _outcome) = queued(Wait::Forever);
    let round = announce_turn(&mut scene, 0);
    scene.answer(&round[..1], free);
    scene.answer(&round[1..], held);
    assert_matches!(
        &scene.requests()[0],
        (0, Request { op: Op::Queue { op: QueueOp::Requeue { place, .. }, .. }, .. })
            if Some(place.rank) == first_rank(&round)
    );
}

/// The waiting state has expired, and only a single try uses the lock.
#[test]
fn late_turn_is_passed_on_during_a_try() {
    let (mut scene, caller, _outcome) = queued(Wait::Forever);
    cancel(&mut scene, caller);
    scene.run(ms(300), held);
    let _try = scene.acquire(Wait::For(ms(0)));
    assert_eq!(left_queues(&announce_turn(&mut scene, 0)), [0, 1, 2]);
}

/// The nodes count a subscriber as a client outside the queue, and reserve no turns while there is one.
#[test]
fn winner_from_the_queue_unsubscribes_at_once() {
    let mut scene = with_queue();
    let mut outcome = scene.acquire(Wait::Forever);
    scene.run(ms(100), watching(held));
    scene.notify(&[0, 1], Notification::Released);
    let requests = kinds(&scene.serve(free));
    assert!(outcome.try_recv().unwrap().is_ok());
    assert!(requests.contains("UUU"), "{requests}");
}

#[test]
fn subscribed_wait_that_ends_during_anothers_turn_gets_the_free_lock() {
    let (mut scene, mut outcome, round) = near_the_deadline();
    scene.answer(&round, watching(reserved));
    scene.serve(watching(reserved));
    scene.after(ms(10));
    scene.serve(behind_a_stopped_client);
    assert!(outcome.try_recv().unwrap().is_ok());
}

/// The caller has inherited a place in the queue, and its second attempt finds the lock reserved.
#[test]
fn attempts_do_not_run_out_behind_a_stopped_client() {
    let (mut scene, patient, _outcome) = queued(Wait::Forever);
    let (_, mut outcome) = scene.acquire_on(with_attempts(3), Wait::Forever);
    cancel(&mut scene, patient);
    for _ in 0..2 {
        scene.after(ms(20));
        scene.serve(behind_a_stopped_client);
    }
    assert!(outcome.try_recv().unwrap().is_ok());
}

/// A last try finds a holder where the round before it found none. The nodes would take the older news to mean that the
/// clients ahead have stopped, and pass them over.
#[test]
fn next_caller_does_not_report_a_held_lock_as_free() {
    let (mut scene, mut outcome, round) = near_the_deadline();
    let _next = scene.acquire(Wait::Forever);
    scene.after(ms(10));
    scene.answer(&round, reserved);
    let requests = scene.serve(held);
    assert!(outcome.try_recv().unwrap().is_err());
    let place = requests.iter().find_map(|(_, request)| match request.op {
        Op::Queue {
            op: QueueOp::Grant { place, .. },
            ..
        } => Some(place),
        _ => None,
    });
    assert!(!place.unwrap().saw_no_holder);
}
