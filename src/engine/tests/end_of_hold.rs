//! What the end of a hold means for its pending calls, for the next caller, and for the program's exit.

use std::assert_matches;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use super::*;

/// The lease goes on until its last `Held` is dropped, but the work has no time left.
#[test]
fn revoking_a_hold_wakes_its_expiry_warnings() {
    let mut scene = Scene::new();
    let won = scene.held();
    let (reply, mut warned) = oneshot::channel();
    won.claim.send(Command::Warn {
        hold: won.claim.id,
        before: ms(100),
        reply,
    });
    scene.step();
    assert!(warned.try_recv().is_err());
    won.claim.revoke();
    scene.step();
    assert_eq!(warned.try_recv(), Ok(()));
}

/// The longer TTL would keep the lock taken for nine seconds if the next holder crashed.
#[test]
fn queued_extension_does_not_pass_to_the_next_holder() {
    let mut scene = Scene::new();
    let first = scene.held();
    let mut next = scene.acquire(Wait::Forever);
    let _in_flight = scene.extend(&first, None);
    let mut queued = scene.extend(&first, Some(timing(9000)));
    drop(first);
    scene.step();
    let _second = next.try_recv().unwrap().unwrap();
    assert_eq!(ttls(&scene.serve(took)), [1000; 3]);
    assert_matches!(
        queued.try_recv(),
        Ok(Err(ExtendError::Lost(Loss::Released)))
    );
}

/// The next caller wants any one lock of a pool, and may have got another meanwhile.
#[test]
fn lock_is_handed_over_only_to_a_pool_that_still_needs_it() {
    for is_served in [false, true] {
        let mut scene = Scene::new();
        let won = scene.held();
        let demand = Arc::new(Demand::new(1, 2, scene.now()));
        let (reply, mut outcome) = oneshot::channel();
        scene.handle.send(Command::Acquire(Acquire {
            enclosing_wait: None,
            can_queue_later: false,
            id: scene.handle.new_waiter(),
            spec: won.claim.hold.spec().clone(),
            wait: Wait::Forever,
            kind: AcquireKind::Any(Arc::clone(&demand)),
            handle: scene.handle.downgrade(),
            reply,
        }));
        scene.step();
        if is_served {
            demand.remove();
        }
        drop(won);
        scene.step();
        let expected = if is_served { "LLL" } else { "" };
        assert_eq!(kinds(&scene.requests()), expected);
        assert_eq!(outcome.try_recv().unwrap().is_err(), is_served);
    }
}

/// A client in a `static` is never dropped, so only the guard can make the exit wait for its release.
#[test]
fn dropped_guard_arms_the_exit_barrier() {
    let mut scene = Scene::new();
    let calls = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&calls);
    let barrier = move || _ = counted.fetch_add(1, SeqCst);
    let (sender, commands) = mpsc::unbounded_channel();
    (scene.handle, scene.commands) = (Handle::new(sender, Some(Box::new(barrier))), commands);
    let won = scene.held();
    assert_eq!(calls.load(SeqCst), 0);
    drop(won);
    assert_eq!(calls.load(SeqCst), 1);
}
