//! A holder that waits until its key is on all nodes that answer (P34, P40).

use std::pin::Pin;
use std::task::{Context, Poll, Wake, Waker};

use super::*;

/// A rival's key is on node 0.
fn rival_on_the_first(node: usize, op: &Op) -> Reply {
    match node {
        0 => Reply::Held {
            contender: Some(crate::proto::Owner::Holder(9)),
            left: Some(ms(1000)),
        },
        _ => took(node, op),
    }
}

/// Wins the lock without node 0, and begins to spread its key.
fn spreading() -> (Scene, Acquired, oneshot::Receiver<()>) {
    let mut scene = Scene::new();
    let mut outcome = scene.acquire(Wait::Forever);
    scene.serve(rival_on_the_first);
    let won = *outcome.try_recv().unwrap().unwrap();
    let (hold, (reply, done)) = (won.claim.id, oneshot::channel());
    won.claim.send(Command::Spread { hold, reply });
    scene.step();
    (scene, won, done)
}

/// The pause between two repairs ends while the first is in flight, and its last reply decides it.
#[test]
fn slow_repair_is_repeated_at_once() {
    let (mut scene, _won, mut done) = spreading();
    let first = scene.requests();
    scene.after(ms(3));
    scene.answer(&first, rival_on_the_first);
    assert!(done.try_recv().is_err());
    assert_eq!(kinds(&scene.serve(took)), "EEE");
    assert_eq!(done.try_recv(), Ok(()));
}

#[test]
fn panicking_waker_of_a_spread_loses_no_lock() {
    struct Panics;
    impl Wake for Panics {
        fn wake(self: Arc<Self>) {
            panic!("a faulty executor");
        }
    }
    let (mut scene, won, mut done) = spreading();
    let waker = Waker::from(Arc::new(Panics));
    let polled = Pin::new(&mut done).poll(&mut Context::from_waker(&waker));
    assert_eq!(polled, Poll::Pending);
    scene.run(ms(1500), took);
    assert_eq!(done.try_recv(), Ok(()));
    assert_eq!(won.claim.hold.loss(), None);
}
