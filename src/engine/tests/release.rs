//! Releasing, handing over inside the client, and closing (P6, P12).

use super::*;

/// A lock is released and its state is queried in the same turn. The releases must be sent first, so that the query
/// does not report the lock as held (P2).
#[test]
fn admin_query_follows_earlier_releases() {
    let mut scene = Scene::new();
    drop(scene.held());
    let (reply, _answer) = oneshot::channel();
    let admin_op = AdminOp::Read(vec![b"job".to_vec()]);
    scene.handle.send(Command::Query {
        node: 0,
        admin_op,
        reply,
    });
    scene.step();
    assert_eq!(kinds(&scene.requests()), "LLLQ");
}

#[test]
fn dropping_a_held_lock_releases_it_and_leaves_no_client_state() {
    let mut scene = Scene::new();
    drop(scene.held());
    scene.step();
    let releases = scene.requests();
    assert_eq!(kinds(&releases), "LLL");
    scene.answer(&releases, took);
    assert_eq!(scene.engine.table.len(), 0);
    assert_eq!(scene.engine.common.shutdown.pending_releases(), 0);
    scene.after(ms(10_000));
    assert_eq!(scene.engine.next_timeout(), None);
}

#[test]
fn in_process_handover_sends_no_request_and_increases_the_fencing_token() {
    let mut scene = Scene::new();
    let first = scene.held();
    let mut next = scene.acquire(Wait::Forever);
    let token = first.claim.token;
    drop(first);
    scene.step();
    assert_eq!(kinds(&scene.requests()), "");
    let second = next.try_recv().unwrap().unwrap();
    assert!(second.claim.token > token);
    assert_eq!((second.rounds, second.votes), (0, 0));
}

#[test]
fn close_refuses_waiters_and_releases_locks() {
    let mut scene = Scene::new();
    let won = scene.held();
    let mut waiting = scene.acquire(Wait::Forever);
    let (reply, mut first) = oneshot::channel();
    let (again, mut second) = oneshot::channel();
    scene.handle.send(Command::Close(reply));
    scene.handle.send(Command::Close(again));
    scene.step();
    assert!(matches!(
        waiting.try_recv().unwrap(),
        Err(AcquireError::Closed)
    ));
    assert_eq!(won.claim.hold.loss(), Some(Loss::Closed));
    assert!(!scene.engine.is_over());
    let releases = scene.requests();
    assert_eq!(kinds(&releases), "LLL");
    scene.answer(&releases, took);
    assert!(scene.engine.is_over());
    let mut late = scene.acquire(Wait::Forever);
    assert!(matches!(
        late.try_recv().unwrap(),
        Err(AcquireError::Closed)
    ));
    drop(scene);
    assert_eq!((first.try_recv(), second.try_recv()), (Ok(0), Ok(0)));
}

#[test]
fn release_is_confirmed_only_by_a_quorum() {
    for (lost, expected) in [(1, true), (2, false)] {
        let mut scene = Scene::new();
        let claim = scene.held().claim;
        let (reply, mut outcome) = oneshot::channel();
        let (hold, reply) = (claim.id, Some(reply));
        assert!(claim.end(Command::Release { hold, reply }));
        scene.step();
        let releases = scene.requests();
        scene.answer(&releases, |node, op| match node < lost {
            true => Reply::Failed(FaultKind::Busy.into()),
            false => took(node, op),
        });
        let outcome = outcome.try_recv().unwrap();
        match expected {
            true => assert_eq!(outcome, Ok(())),
            false => assert!(matches!(outcome, Err(ReleaseError::Unconfirmed { .. }))),
        }
    }
}

/// The thread is paused between reading the clock and reading the replies to an extension, and the lease expires
/// meanwhile. The late replies must not revive the lease, so it must not be handed to the next caller.
#[test]
fn lease_renewed_after_expiry_is_not_handed_over() {
    let mut scene = Scene::new();
    let quick = || Terms {
        extend_every: Some(ms(100)),
        ..terms()
    };
    let (_, mut outcome) = scene.acquire_on(quick(), Wait::Forever);
    let grants = scene.requests();
    scene.answer(&grants, took);
    let won = outcome.try_recv().unwrap().unwrap();
    let (_, mut next) = scene.acquire_on(quick(), Wait::Forever);
    scene.after(ms(100));
    let extensions = scene.requests();
    assert_eq!(kinds(&extensions), "EEE");
    let turn = scene.now();
    scene.clock.set(turn.after(ms(950)));
    drop(won);
    for (node, Request { id, .. }) in extensions {
        let reply = Reply::Renewed;
        scene.engine.event(node, Event::Reply { id, reply }, turn);
    }
    while let Ok(command) = scene.commands.try_recv() {
        scene.engine.command(command, turn);
    }
    assert!(
        next.try_recv().is_err(),
        "another client may have held the lock"
    );
}

#[test]
fn in_process_handovers_stop_when_reserved_fencing_tokens_run_out() {
    let mut scene = Scene::new();
    let generous = || {
        let mut terms = terms();
        terms.cohort.max_handoffs = 1000;
        terms
    };
    let (_, mut outcome) = scene.acquire_on(generous(), Wait::Forever);
    let requests = scene.requests();
    scene.answer(&requests, took);
    let mut won = outcome.try_recv().unwrap().unwrap();
    let first = u64::from(won.claim.token);
    // The last number of the block is reserved for readers.
    for turn in 1..127 {
        let (_, mut next) = scene.acquire_on(generous(), Wait::Forever);
        drop(won);
        scene.step();
        won = next.try_recv().unwrap().unwrap();
        assert_eq!(u64::from(won.claim.token), first + turn);
    }
    let (_, mut next) = scene.acquire_on(generous(), Wait::Forever);
    drop(won);
    scene.step();
    assert!(next.try_recv().is_err());
    assert_eq!(kinds(&scene.requests()), "LLLGGG");
}

#[test]
fn release_by_former_holder_is_ignored() {
    let mut scene = Scene::new();
    let first = scene.held();
    let former = first.claim.id;
    let mut next = scene.acquire(Wait::Forever);
    drop(first);
    scene.step();
    let next = next.try_recv().unwrap().unwrap();
    let (hold, reply) = (former, None);
    scene.handle.send(Command::Release { hold, reply });
    scene.step();
    assert!(next.claim.hold.valid_until().is_some());
    assert_eq!(kinds(&scene.requests()), "");
}

/// The release reaches the nodes after the lease has expired, and finds no keys. That is no sign of a deletion, so the
/// release must succeed.
#[test]
fn release_answered_after_expiry_reports_no_loss() {
    let mut scene = Scene::new();
    let by_hand = Terms {
        extend_every: None,
        ..terms()
    };
    let mut outcome = scene.acquire_on(by_hand, Wait::Forever).1;
    let requests = scene.requests();
    scene.answer(&requests, took);
    let won = *outcome.try_recv().unwrap().unwrap();
    scene.after(ms(990));
    let (reply, mut released) = oneshot::channel();
    let (hold, reply) = (won.claim.id, Some(reply));
    won.claim.end(Command::Release { hold, reply });
    scene.step();
    let releases = scene.requests();
    scene.after(ms(20));
    let gone = Reply::Released {
        deleted: false,
        listeners: 0,
    };
    // The result does not wait for the last node.
    scene.answer(&releases[..2], |_, _| gone.clone());
    assert_eq!(released.try_recv(), Ok(Ok(())));
}

#[test]
fn node_that_is_still_connecting_does_not_fail_a_release() {
    for (failing, is_confirmed) in [(1, true), (2, false)] {
        let mut scene = Scene::unconnected();
        (0..2).for_each(|node| scene.connect(node));
        let mut granted = scene.acquire(Wait::Forever);
        scene.serve(took);
        let claim = granted.try_recv().unwrap().unwrap().claim;
        let (reply, mut outcome) = oneshot::channel();
        let (hold, reply) = (claim.id, Some(reply));
        claim.end(Command::Release { hold, reply });
        scene.step();
        scene.serve(|node, op| {
            if node < failing {
                lost(node, op)
            } else {
                took(node, op)
            }
        });
        assert_eq!(outcome.try_recv().unwrap().is_ok(), is_confirmed);
    }
}
