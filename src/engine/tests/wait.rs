//! Waiting for a lock that another client holds (P12).

use super::*;

#[test]
fn waiter_subscribes_and_retries_on_release() {
    let mut scene = Scene::new();
    let mut outcome = scene.acquire(Wait::Forever);
    let refuse = |scene: &mut Scene| {
        let requests = scene.requests();
        scene.answer(&requests, held_by_another);
        kinds(&requests)
    };
    assert_eq!(refuse(&mut scene), "GGG");
    assert_eq!(refuse(&mut scene), "GGG", "asks again to learn the holder");
    // One node had not replied when the round failed, so it gets a rollback. The client subscribes on all nodes, and
    // tries once more in case the lock was released meanwhile.
    assert_eq!(refuse(&mut scene), "LSSSGGG");
    let key: Arc<[u8]> = Arc::from(&b"{job}"[..]);
    (0..3).for_each(|node| scene.event(node, Event::Subscribed(Arc::clone(&key))));
    scene.after(ms(21));
    refuse(&mut scene);
    // The node that had not replied gets a rollback. The client sends nothing else while it waits.
    assert_eq!(kinds(&scene.requests()), "L");
    for node in 0..2 {
        let (key, notification) = (Arc::clone(&key), Notification::Released);
        scene.event(node, Event::Notification { key, notification });
    }
    scene.after(ms(0));
    let requests = scene.requests();
    assert_eq!(kinds(&requests), "GGG");
    scene.answer(&requests, took);
    assert!(outcome.try_recv().unwrap().is_ok());
}

/// A stalled connection confirms a subscription that it already had, and may then fail without another disconnect.
#[test]
fn waiter_polls_once_a_subscribed_node_is_down() {
    for is_down in [false, true] {
        let mut scene = Scene::new();
        let _outcome = scene.acquire(Wait::Forever);
        let refuse = |scene: &mut Scene| {
            let requests = scene.requests();
            scene.answer(&requests, held_by_another);
            kinds(&requests)
        };
        (0..3).for_each(|_| drop(refuse(&mut scene)));
        let key: Arc<[u8]> = Arc::from(&b"{job}"[..]);
        (0..2).for_each(|node| scene.event(node, Event::Subscribed(Arc::clone(&key))));
        if is_down {
            scene.event(1, Event::Down(crate::proto::FaultKind::Timeout.into()));
        }
        scene.after(ms(21));
        refuse(&mut scene);
        scene.requests();
        // The node that is left cannot announce a release for a quorum.
        scene.after(ms(400));
        assert_eq!(scene.requests().is_empty(), !is_down);
    }
}

#[test]
fn timeouts_behind_local_holder_send_no_requests() {
    let mut scene = Scene::new();
    let won = scene.held();
    let mut waiting: Vec<Outcome> = (0..1000)
        .map(|_| scene.acquire(Wait::For(ms(100))))
        .collect();
    scene.after(ms(100));
    finish_turns(&mut scene);
    for outcome in &mut waiting {
        let error = outcome.try_recv().unwrap().err().unwrap();
        assert!(
            matches!(&error, AcquireError::Contended(it) if it.is_held_here()),
            "{error}"
        );
    }
    assert_eq!(kinds(&scene.requests()), "");
    assert!(won.claim.hold.valid_until().is_some());
}

#[test]
fn caller_stops_yielding_to_other_clients_at_its_deadline() {
    let mut scene = Scene::new();
    scene.engine.common.random.jitter = Box::new(|| u64::MAX);
    scene.crowd();
    let _outcome = scene.acquire(Wait::For(ms(1)));
    assert_eq!(kinds(&scene.requests()), "", "others may be first");
    scene.after(ms(1));
    assert_eq!(kinds(&scene.requests()), "GGG", "its one round");
}

#[test]
fn waiter_paused_past_its_deadline_gets_one_more_round() {
    let mut scene = Scene::new();
    let mut outcome = scene.acquire(Wait::For(ms(1000)));
    scene.wait_for_the_holder();
    scene.after(ms(4000));
    let requests = scene.requests();
    scene.answer(&requests, took);
    outcome.try_recv().unwrap().expect("the lock, free by now");
}

/// The client has been notified of a release, and is yielding to other clients when the caller's deadline passes. The
/// caller must get one more round, which acquires the lock.
#[test]
fn waiter_timing_out_just_after_a_release_gets_a_last_round() {
    let mut scene = Scene::new();
    let mut outcome = scene.acquire(Wait::For(ms(1000)));
    scene.wait_for_the_holder();
    scene.engine.common.random.jitter = Box::new(|| u64::MAX);
    scene.after(ms(895));
    scene.engine.common.rtt.record(ms(80));
    for node in 0..2 {
        let (key, notification) = (Arc::from(&b"{job}"[..]), Notification::Released);
        scene.event(node, Event::Notification { key, notification });
    }
    assert_eq!(kinds(&scene.requests()), "", "yields to other clients");
    scene.after(ms(5));
    let requests = scene.requests();
    assert_eq!(kinds(&requests), "GGG");
    scene.answer(&requests, took);
    outcome.try_recv().unwrap().expect("the lock, free by now");
}

/// Another client is known to wait. A try with `Wait::InTurn`, whose caller can queue later, must be refused without a
/// request. A plain single try must still start a round.
#[test]
fn fair_try_is_refused_without_a_request_while_other_clients_wait() {
    let mut scene = Scene::new();
    scene.crowd();
    let mut outcome = scene.acquire(Wait::InTurn);
    let refused = outcome.try_recv().unwrap().err().unwrap();
    assert!(matches!(refused, AcquireError::Contended(_)), "{refused}");
    assert_eq!(kinds(&scene.requests()), "");
    let _outcome = scene.acquire(Wait::For(ms(0)));
    assert_eq!(kinds(&scene.requests()), "GGG");
}

/// A `Wait::InTurn` caller is refused without any request to the nodes. That refusal says nothing about the lock, so
/// the next caller must still get a round at its deadline.
#[test]
fn locally_refused_fair_try_does_not_fail_the_next_caller() {
    let mut scene = Scene::new();
    scene.crowd();
    scene.engine.common.rtt.record(ms(80));
    let _left = scene.acquire(Wait::InTurn);
    let _outcome = scene.acquire(Wait::For(ms(5)));
    scene.after(ms(5));
    assert_eq!(kinds(&scene.requests()), "GGG");
}

/// Another client is known to wait. A caller with limited `retry.attempts` must also delay its first round, since
/// yielding does not count as an attempt.
#[test]
fn caller_with_limited_attempts_still_yields_to_waiting_clients() {
    let mut scene = Scene::new();
    scene.crowd();
    let mut limited = terms();
    limited.retry.attempts = std::num::NonZeroU32::new(9);
    let _outcome = scene.acquire_on(limited, Wait::Forever);
    assert_eq!(kinds(&scene.requests()), "");
    scene.after(ms(10));
    assert_eq!(kinds(&scene.requests()), "GGG");
}

/// Two nodes report a waiting client in their replies to a release. The last node reports none, as when that client is
/// not connected to it. The next caller must still yield.
#[test]
fn client_yields_even_if_one_node_reports_no_waiters() {
    let mut scene = Scene::new();
    drop(scene.held());
    scene.step();
    let releases = scene.requests();
    scene.answer(&releases, |node, _| Reply::Released {
        deleted: true,
        listeners: u32::from(node < 2),
    });
    let _outcome = scene.acquire(Wait::Forever);
    assert_eq!(kinds(&scene.requests()), "");
}

/// All nodes reject the client while a caller waits. After an authentication error the caller must keep waiting only if
/// the nodes have served the client before, since a new password may reach the client late. After a read-only error it
/// must always keep waiting, since a host name may lead to a replica during a failover.
#[test]
fn waiter_keeps_waiting_through_failover_or_password_change() {
    for kind in [FaultKind::ReadOnly, FaultKind::Auth] {
        for met in [true, false] {
            let mut scene = Scene::unconnected();
            if met {
                (0..3).for_each(|node| scene.connect(node));
            }
            let mut outcome = scene.acquire(Wait::Forever);
            let requests = scene.requests();
            scene.answer(&requests, |_, _| Reply::Failed(kind.into()));
            for node in 0..3 {
                scene.event(node, Event::Disconnected(kind.into()));
                scene.event(node, Event::Down(kind.into()));
            }
            scene.after(ms(5000));
            let may_pass = met || kind == FaultKind::ReadOnly;
            match outcome.try_recv() {
                Ok(Err(AcquireError::Rejected(_))) => assert!(!may_pass, "{kind:?}"),
                Err(_) => assert!(may_pass, "{kind:?}"),
                other => panic!("{kind:?}: {:?}", other.map(|it| it.err())),
            }
        }
    }
}

/// A burst of calls times out just before an extension is due. The extension must not wait for all their errors.
#[test]
fn mass_timeouts_do_not_delay_an_extension() {
    let mut scene = Scene::new();
    let _won = scene.held();
    let mut calls: Vec<_> = (0..1000)
        .map(|_| scene.acquire(Wait::For(ms(200))))
        .collect();
    scene.after(ms(300));
    assert_eq!(kinds(&scene.requests()), "EEE");
    calls.retain_mut(|call| call.try_recv().is_err());
    assert!(!calls.is_empty(), "one turn answered every call");
    finish_turns(&mut scene);
    assert!(
        calls
            .iter_mut()
            .all(|call| matches!(call.try_recv(), Ok(Err(AcquireError::Contended(_)))))
    );
}

/// Runs the further turns that a burst of timeouts takes, without advancing the clock.
fn finish_turns(scene: &mut Scene) {
    while scene
        .engine
        .next_timeout()
        .is_some_and(|due| due <= scene.now())
    {
        scene.step();
    }
}

/// The process is paused during an outage, and wakes to find the nodes back and the caller's time over. The loss of a
/// single node is no outage.
#[test]
fn refusal_from_before_an_outage_is_not_reported_after_it() {
    for (lost, reconnects_fail) in [(2, true), (2, false), (1, true)] {
        let mut scene = Scene::new();
        let mut outcome = scene.acquire(Wait::For(ms(500)));
        // All rounds end before the outage. One that timed out would itself replace the holder's refusal.
        for expected in ["GGG", "GGG", "LSSSGGG"] {
            let requests = scene.requests();
            assert_eq!(kinds(&requests), expected);
            scene.answer(&requests, held_by_another);
        }
        (0..lost).for_each(|node| scene.event(node, Event::Disconnected(refused())));
        if reconnects_fail {
            (0..lost).for_each(|node| scene.event(node, Event::Down(refused())));
        }
        for _ in 0..4 {
            scene.after(ms(100));
            let requests = scene.requests();
            scene.answer(&requests, held_by_another);
        }
        let now = scene.now().after(ms(5_000));
        scene.clock.set(now);
        for node in 0..lost {
            let ready = Event::Ready(NodeIdentity::default().into());
            scene.engine.event(node, ready, now);
        }
        scene.step();
        if lost == 1 {
            let requests = scene.requests();
            scene.answer(&requests, held_by_another);
        }
        assert!(matches!(
            (lost, outcome.try_recv().unwrap()),
            (1, Err(AcquireError::Contended(_))) | (2, Err(AcquireError::Unavailable(_)))
        ));
    }
}

#[test]
fn subscription_ends_with_its_last_watcher() {
    let mut scene = Scene::new();
    let signals = [(); 2].map(|()| Signal::new(Arc::from(&b"{job}"[..])));
    for signal in &signals {
        scene.handle.send(Command::Watch(Arc::clone(signal)));
    }
    scene.run(ms(100), took);
    let requests = signals.map(|signal| {
        scene.handle.send(Command::Unwatch(signal));
        kinds(&scene.run(ms(100), took))
    });
    assert_eq!(requests, ["", "UUU"]);
}

/// Until then, the timeout answers new tries, and the slow nodes get no request.
#[test]
fn timeout_is_out_of_date_after_a_bounded_time() {
    for (timeout, max_delay, current_for) in [
        (50, 200, 200),
        (50, 500, 500),
        (50, 6_000, 500),
        (800, 500, 500),
        (800, 6_000, 800),
    ] {
        let mut scene = Scene::connected_with(|config| config.node_timeout = ms(timeout));
        let drift = Drift::new(0.0, ms(0)).unwrap();
        let mut terms = terms();
        terms.timing = Timing::new(ms(10_000), drift, ms(timeout), ms(0)).unwrap();
        (terms.retry.delay, terms.retry.max_delay) = (ms(max_delay), ms(max_delay));
        let _waiter = scene.acquire_on(terms.clone(), Wait::Forever);
        scene.after(ms(timeout));
        let mut asks_after = |span| {
            scene.requests();
            scene.after(span);
            let _try = scene.acquire_on(terms.clone(), Wait::For(ms(0)));
            let requests = scene.requests();
            requests
                .iter()
                .any(|(_, request)| matches!(request.op, Op::Grant { .. }))
        };
        assert!(!asks_after(ms(current_for - 1)), "{timeout}, {max_delay}");
        assert!(asks_after(ms(2)), "{timeout}, {max_delay}");
    }
}
