//! A client in the nodes' queue, when messages and replies arrive at awkward moments (P32, P33).

use super::*;
use crate::proto::Owner;

mod places;

/// The replies of a node that queues the client behind `owner`, whose key expires after `left`.
pub(super) fn behind(owner: Owner, left: Duration) -> impl Fn(usize, &Op) -> Reply {
    let (contender, left) = (Some(owner), Some(left));
    move |node, op| match op {
        _ if rank(op).is_some() => Reply::Queued {
            contender,
            left,
            watch: false,
            ahead: 0,
        },
        Op::Grant { .. } => Reply::Held { contender, left },
        _ => took(node, op),
    }
}

pub(super) fn held(node: usize, op: &Op) -> Reply {
    behind(Owner::Holder(9), ms(60_000))(node, op)
}

pub(super) fn reserved(node: usize, op: &Op) -> Reply {
    behind(Owner::Reservation, ms(100))(node, op)
}

pub(super) fn free(node: usize, op: &Op) -> Reply {
    match op {
        Op::Queue {
            op: QueueOp::Grant { proposal, .. },
            ..
        } => Reply::Granted { stored: *proposal },
        _ => took(node, op),
    }
}

/// The lock is free, but the client ahead has stopped, so only a round that bypasses the queue gets it.
pub(super) fn behind_a_stopped_client(node: usize, op: &Op) -> Reply {
    match op {
        Op::Grant { yields: false, .. } => took(node, op),
        _ => reserved(node, op),
    }
}

/// The client's rank, if `op` asks for the lock through the queue.
fn rank(op: &Op) -> Option<u64> {
    match op {
        Op::Queue {
            op: QueueOp::Grant { place, .. },
            ..
        } => Some(place.rank),
        _ => None,
    }
}

pub(super) fn first_rank(requests: &[(usize, Request)]) -> Option<u64> {
    requests.iter().find_map(|(_, request)| rank(&request.op))
}

/// The nodes whose queue the client leaves.
pub(super) fn left_queues(requests: &[(usize, Request)]) -> Vec<usize> {
    let leaves = |op: &Op| {
        matches!(
            op,
            Op::Queue {
                op: QueueOp::Leave { client: Some(_) },
                ..
            }
        )
    };
    requests
        .iter()
        .filter(|(_, request)| leaves(&request.op))
        .map(|(node, _)| *node)
        .collect()
}

pub(super) fn with_queue() -> Scene {
    Scene::connected_with(|config| config.queue_prefix = Some(Arc::default()))
}

/// A client whose only caller has waited for 100 ms, and is first in the queue.
pub(super) fn queued(wait: Wait) -> (Scene, WaiterId, Outcome) {
    let mut scene = with_queue();
    let (caller, outcome) = scene.acquire_on(terms(), wait);
    assert!(first_rank(&scene.run(ms(100), held)).is_some());
    (scene, caller, outcome)
}

/// Announces the client's turn on all nodes, while `listeners` clients wait outside the queue. Returns its reaction.
pub(super) fn announce_turn(scene: &mut Scene, listeners: u32) -> Vec<(usize, Request)> {
    for node in 0..3 {
        let (key, message) = (b"{job}".to_vec(), QueueMessage::Turn { listeners });
        scene.event(node, Event::Queue { key, message });
    }
    scene.requests()
}

pub(super) fn cancel(scene: &mut Scene, caller: WaiterId) {
    scene.handle.send(Command::Cancel(caller));
    scene.step();
    scene.serve(held);
}

#[test]
fn turn_without_a_caller_is_passed_on() {
    let (mut scene, caller, _outcome) = queued(Wait::Forever);
    cancel(&mut scene, caller);
    assert_eq!(left_queues(&announce_turn(&mut scene, 0)), [0, 1, 2]);
}

#[test]
fn closing_client_leaves_the_queue() {
    let (mut scene, _, _outcome) = queued(Wait::Forever);
    scene.handle.send(Command::Close(oneshot::channel().0));
    scene.step();
    assert_eq!(left_queues(&scene.requests()), [0, 1, 2]);
}

/// Otherwise that node would later reserve the lock for a client that no longer waits.
#[test]
fn winner_leaves_the_queue_of_a_slow_node() {
    let (mut scene, _, mut outcome) = queued(Wait::Forever);
    let round = announce_turn(&mut scene, 0);
    scene.answer(&round[..2], free);
    let _won = outcome.try_recv().unwrap().unwrap();
    scene.answer(&round[2..], held);
    assert_eq!(left_queues(&scene.requests()), [2]);
}

/// The nodes announced the second turn before they saw the round, so their refusals are the later news.
#[test]
fn turn_that_a_refusal_supersedes_starts_no_round() {
    let (mut scene, _, _outcome) = queued(Wait::Forever);
    let round = announce_turn(&mut scene, 0);
    announce_turn(&mut scene, 0);
    scene.answer(&round, held);
    assert_eq!(first_rank(&scene.run(ms(500), held)), None);
}

#[test]
fn turn_leaves_time_to_clients_outside_the_queue() {
    let (mut scene, _, mut outcome) = queued(Wait::Forever);
    assert_eq!(kinds(&announce_turn(&mut scene, 1)), "");
    scene.run(ms(100), free);
    assert!(outcome.try_recv().unwrap().is_ok());
}

/// The nodes refuse without queueing the client, as they do if it lacks the permissions for the queue.
#[test]
fn client_that_is_denied_the_queue_waits_for_the_release() {
    let mut scene = with_queue();
    let mut outcome = scene.acquire(Wait::Forever);
    scene.run(ms(100), |node, op| match held(node, op) {
        Reply::Queued {
            contender, left, ..
        } => Reply::Held { contender, left },
        reply => reply,
    });
    for node in 0..3 {
        let (key, notification) = (Arc::from(&b"{job}"[..]), Notification::Released);
        scene.event(node, Event::Notification { key, notification });
    }
    scene.run(ms(100), took);
    assert!(outcome.try_recv().unwrap().is_ok());
}

/// A client that cannot complete its rounds must not block the head of the queue.
#[test]
fn failed_turn_sends_the_client_to_the_back() {
    let (mut scene, _, _outcome) = queued(Wait::Forever);
    let round = announce_turn(&mut scene, 0);
    scene.answer(&round, lost);
    let next = scene.run(ms(100), held);
    assert!(first_rank(&next).unwrap() > first_rank(&round).unwrap());
}

#[test]
fn try_after_a_wait_bypasses_the_queue() {
    let (mut scene, caller, _outcome) = queued(Wait::Forever);
    cancel(&mut scene, caller);
    let mut outcome = scene.acquire(Wait::For(ms(0)));
    assert_eq!(first_rank(&scene.serve(behind_a_stopped_client)), None);
    assert!(outcome.try_recv().unwrap().is_ok());
}

/// A round through the queue runs a script, which costs the nodes more than a plain grant.
#[test]
fn client_stops_queueing_when_contention_ends() {
    let (mut scene, _, mut outcome) = queued(Wait::Forever);
    let round = announce_turn(&mut scene, 0);
    scene.answer(&round, free);
    for uses_queue in [true, false] {
        drop(outcome.try_recv().unwrap().unwrap());
        scene.step();
        scene.serve(free);
        outcome = scene.acquire(Wait::Forever);
        assert_eq!(first_rank(&scene.serve(free)).is_some(), uses_queue);
    }
}

/// A queued client whose round is in flight 10 ms before the end of its wait.
pub(super) fn near_the_deadline() -> (Scene, Outcome, Vec<(usize, Request)>) {
    let (mut scene, _, outcome) = queued(Wait::For(ms(1500)));
    scene.after(ms(1390));
    let round = announce_turn(&mut scene, 0);
    (scene, outcome, round)
}

#[test]
fn wait_that_ends_during_anothers_turn_gets_the_free_lock() {
    let (mut scene, mut outcome, round) = near_the_deadline();
    scene.answer(&round, reserved);
    scene.serve(reserved);
    scene.after(ms(10));
    scene.serve(behind_a_stopped_client);
    assert!(outcome.try_recv().unwrap().is_ok());
}

#[test]
fn wait_that_ends_during_a_queued_round_gets_the_free_lock() {
    let (mut scene, mut outcome, round) = near_the_deadline();
    scene.after(ms(10));
    scene.answer(&round, reserved);
    scene.serve(behind_a_stopped_client);
    assert!(outcome.try_recv().unwrap().is_ok());
}

/// The nodes reserve the lock for this client while its last try bypasses the queue.
#[test]
fn last_try_returns_for_its_own_turn() {
    let (mut scene, mut outcome, round) = near_the_deadline();
    scene.after(ms(10));
    scene.answer(&round, reserved);
    let last_try = announce_turn(&mut scene, 0);
    scene.answer(&last_try, reserved);
    scene.serve(|node, op| match op {
        Op::Grant { .. } => reserved(node, op),
        _ => free(node, op),
    });
    assert!(outcome.try_recv().unwrap().is_ok());
}

/// The turn asks for a round, which the missing quorum refuses at once. That must not repeat until the stack overflows.
#[test]
fn attempts_end_if_a_turn_meets_an_outage() {
    let (mut scene, patient, _outcome) = queued(Wait::Forever);
    let mut limited = terms();
    limited.retry.attempts = std::num::NonZeroU32::new(4);
    let (_, mut outcome) = scene.acquire_on(limited, Wait::Forever);
    for node in 1..3 {
        scene.event(node, Event::Down(FaultKind::ConnectionRefused.into()));
    }
    let (key, message) = (b"{job}".to_vec(), QueueMessage::Turn { listeners: 0 });
    scene.event(0, Event::Queue { key, message });
    cancel(&mut scene, patient);
    for _ in 0..3 {
        assert!(outcome.try_recv().is_err());
        scene.after(ms(20));
    }
    assert!(matches!(
        outcome.try_recv(),
        Ok(Err(AcquireError::Unavailable(_)))
    ));
}

/// The waiting state of the previous caller is about to expire, and the round makes the nodes queue the client again.
#[test]
fn round_through_the_queue_keeps_the_waiting_state() {
    let (mut scene, caller, _outcome) = queued(Wait::Forever);
    cancel(&mut scene, caller);
    scene.after(ms(240));
    scene.serve(held);
    let (caller, _outcome) = scene.acquire_on(terms(), Wait::Forever);
    let round = scene.requests();
    assert!(first_rank(&round).is_some());
    scene.after(ms(20));
    scene.answer(&round, held);
    assert_eq!(first_rank(&scene.requests()), None);
    scene.handle.send(Command::Cancel(caller));
    scene.step();
    assert_eq!(left_queues(&scene.run(ms(300), held)), [0, 1, 2]);
}
