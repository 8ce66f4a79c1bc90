//! A node announces a client's turn long after its wait, when the client has no entry for the lock any more (P32).

use super::*;

/// Otherwise the lock would stay reserved for this client, and the next one would wait until the turn has expired.
#[test]
fn turn_for_a_forgotten_lock_is_passed_on() {
    let mut scene = Scene::connected_with(|config| config.queue_prefix = Some(Arc::default()));
    let (waiter, _outcome) = scene.acquire_on(terms(), Wait::Forever);
    let queued = |node, op: &Op| match op {
        Op::Queue {
            op: QueueOp::Grant { .. },
            ..
        } => Reply::Queued {
            contender: Some(crate::proto::Owner::Holder(9)),
            left: Some(ms(60_000)),
            watch: false,
            ahead: 0,
        },
        _ => held_for(ms(60_000))(node, op),
    };
    scene.run(ms(300), queued);
    scene.handle.send(Command::Cancel(waiter));
    scene.run(ms(30_000), queued);

    let key = b"{job}".to_vec();
    let message = QueueMessage::Turn { listeners: 0 };
    scene.event(1, Event::Queue { key, message });
    let requests = scene.requests();
    let [(1, Request { op, .. })] = &requests[..] else {
        panic!("{requests:?}");
    };
    assert!(
        matches!(op, Op::Queue { key, op: QueueOp::Leave { client: Some(_) } } if **key == *b"{job}"),
        "{op:?}"
    );
}
