//! When a client enters, leaves and wakes the nodes' queue after a round or an extension.

use super::*;

/// Node 1 queues the client in a split vote, and grants the repeated request, which consumes the place there.
#[test]
fn winner_of_a_split_vote_leaves_only_the_queue_that_still_has_it() {
    let (mut scene, _, mut outcome) = queued(Wait::Forever);
    let round = announce_turn(&mut scene, 0);
    scene.answer(&round[..1], free);
    scene.answer(&round[1..2], behind(Owner::Holder(8), ms(1000)));
    scene.answer(&round[2..], held);
    let repeats = scene.requests();
    scene.answer(&repeats[..1], free);
    let _won = outcome.try_recv().unwrap().unwrap();
    assert_eq!(left_queues(&scene.requests()), [2]);
}

/// The last try bypasses the queue, so its refusal says nothing about the place of the caller behind it.
#[test]
fn caller_behind_a_refused_last_try_queues_at_once() {
    let (mut scene, mut first, round) = near_the_deadline();
    let _second = scene.acquire(Wait::Forever);
    scene.after(ms(10));
    scene.answer(&round, reserved);
    let last_try = scene.requests();
    assert!(kinds(&last_try).ends_with("GGG"));
    scene.answer(&last_try, held);
    assert!(first.try_recv().unwrap().is_err());
    assert!(first_rank(&scene.run(ms(100), held)).is_some());
}

/// No release tells the queued readers of other clients that they may come in. A plain extension admits nobody.
#[test]
fn downgrade_wakes_the_queue() {
    let mut scene = with_queue();
    let won = scene.held();
    let _extended = scene.extend(&won, None);
    assert_eq!(kinds(&scene.serve(took)), "EEE");
    let (hold, (reply, _downgraded)) = (won.claim.id, oneshot::channel());
    won.claim.send(Command::Downgrade { hold, reply });
    scene.step();
    let requests = scene.serve(took);
    assert_eq!(kinds(&requests), "EEEKKK");
    std::assert_matches!(
        requests[3].1.op,
        Op::Queue {
            op: QueueOp::Leave { client: None },
            ..
        }
    );
}
