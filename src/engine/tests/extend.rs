//! Extending a lease, and losing it (P7, P8).

use super::*;

#[test]
fn a_lease_is_extended_and_lost_at_its_end_when_no_quorum_answers() {
    let mut scene = Scene::new();
    let won = scene.held();
    scene.after(ms(300));
    let extensions = scene.requests();
    assert_eq!(kinds(&extensions), "EEE");
    scene.answer(&extensions, took);
    assert_eq!(won.claim.hold.remaining(), ms(999));
    scene.after(ms(300));
    let fault = || Reply::Failed(Fault::from(FaultKind::ConnectionLost));
    let extensions = scene.requests();
    scene.answer(&extensions, |_, _| fault());
    assert_eq!(
        won.claim.hold.remaining(),
        ms(699),
        "the old deadline stands"
    );
    // Tried again until then.
    scene.after(ms(20));
    assert_eq!(kinds(&scene.requests()), "EEE");
    scene.after(ms(679));
    assert_eq!(won.claim.hold.loss(), Some(Loss::Expired));
    assert_eq!(kinds(&scene.requests()), "LLL");
}

#[test]
fn a_lock_that_was_deleted_on_a_quorum_is_lost_at_the_next_extension() {
    let mut scene = Scene::new();
    let won = scene.held();
    scene.after(ms(300));
    let extensions = scene.requests();
    scene.answer(&extensions, |_, _| Reply::Absent);
    assert_eq!(won.claim.hold.loss(), Some(Loss::Deleted));
}

#[test]
fn many_expiry_warnings_fire_in_time_and_are_cheap() {
    let mut scene = Scene::new();
    let won = scene.held();
    let watch = |before| {
        let (reply, told) = oneshot::channel();
        let hold = won.claim.id;
        scene.handle.send(Command::Warn {
            hold,
            before,
            reply,
        });
        told
    };
    let (mut late, mut early) = (watch(ms(850)), watch(ms(950)));
    let began = std::time::Instant::now();
    let _others: Vec<_> = (0..25_000).map(|_| watch(ms(100))).collect();
    scene.turn();
    // Where each one looks at all the others it takes several times as long.
    assert!(began.elapsed() < Duration::from_secs(5));
    assert!(late.try_recv().is_err() && early.try_recv().is_err());
    scene.after(ms(60));
    assert!(late.try_recv().is_err() && early.try_recv().is_ok());
    scene.after(ms(100));
    assert!(late.try_recv().is_ok());
}

#[test]
fn an_extension_by_hand_is_not_answered_by_the_one_under_way() {
    let mut scene = Scene::new();
    let won = scene.held();
    scene.after(ms(300));
    let automatic = scene.requests();
    assert_eq!(ttls(&automatic), [1000; 3]);
    let mut outcome = scene.extend(&won, Some(timing(9000)));
    scene.answer(&automatic, took);
    assert!(outcome.try_recv().is_err(), "its own has not begun");
    let by_hand = scene.requests();
    assert_eq!(ttls(&by_hand), [9000; 3]);
    scene.answer(&by_hand, took);
    assert!(outcome.try_recv().unwrap().is_ok());
    assert_eq!(won.claim.hold.remaining(), ms(8999));
}

#[test]
fn an_extension_by_hand_that_cannot_begin_any_more_is_answered() {
    let mut scene = Scene::new();
    let won = scene.held();
    let (reply, mut outcome) = oneshot::channel();
    let (hold, timing, now) = (won.claim.id, None, scene.now());
    scene.engine.command(
        Command::Extend {
            hold,
            timing,
            reply,
        },
        now,
    );
    // Both connections end in the same turn.
    for node in 0..2 {
        let ended = Event::Disconnected(refused());
        scene.engine.event(node, ended, now);
    }
    scene.turn();
    let answer = outcome.try_recv().expect("an answer");
    assert!(matches!(answer, Err(ExtendError::Unconfirmed)));
    assert!(won.claim.hold.valid_until().is_some());
}

#[test]
fn the_next_holders_extension_is_not_answered_by_the_former_holders() {
    let mut scene = Scene::new();
    let first = scene.held();
    let mut next = scene.acquire(Wait::Forever);
    let mut former = scene.extend(&first, None);
    let extensions = scene.requests();
    drop(first);
    scene.turn();
    let second = next.try_recv().unwrap().unwrap();
    assert!(matches!(
        former.try_recv(),
        Ok(Err(ExtendError::Lost(Loss::Released)))
    ));
    let mut outcome = scene.extend(&second, Some(timing(9000)));
    scene.answer(&extensions, took);
    assert!(outcome.try_recv().is_err());
    let by_hand = scene.requests();
    assert_eq!(ttls(&by_hand), [9000; 3]);
}

#[test]
fn a_retry_comes_when_it_is_due_though_a_node_is_slow() {
    let mut scene = Scene::new();
    let mut terms = terms();
    terms.retry.attempts = std::num::NonZeroU32::new(5);
    let (_, _outcome) = scene.acquire_on(terms, Wait::Forever);
    let requests = scene.requests();
    scene.answer(&requests, held_for(ms(700)));
    // One that had not answered takes its time with this, too. Others are to know of this caller.
    assert_eq!(kinds(&scene.requests()), "LSSS");
    assert_eq!(scene.engine.next_timeout(), Some(scene.now().after(ms(20))));
    scene.after(ms(20));
    assert_eq!(kinds(&scene.requests()), "GGG");
}

#[test]
fn a_lease_is_extended_in_time_however_long_a_round_may_take() {
    let mut scene = Scene::new();
    let mut terms = terms();
    let drift = Drift::new(0.0, ms(0)).expect("no drift");
    terms.timing = Timing::new(ms(1000), drift, ms(500), ms(0)).unwrap();
    let (_, mut outcome) = scene.acquire_on(terms, Wait::Forever);
    let requests = scene.requests();
    scene.answer(&requests, took);
    let _won = outcome.try_recv().unwrap().unwrap();
    let due = scene.engine.next_timeout().unwrap();
    assert!(due.since(scene.now()) <= ms(300), "{due:?}");
}

#[test]
fn an_extension_that_comes_after_the_loss_does_not_call_it_a_release() {
    let mut scene = Scene::new();
    let won = scene.held();
    scene.after(ms(1000));
    assert_eq!(won.claim.hold.loss(), Some(Loss::Expired));
    // The guard, which knows the loss, tells it.
    let mut outcome = scene.extend(&won, None);
    let gone = oneshot::error::TryRecvError::Closed;
    assert_eq!(outcome.try_recv().err(), Some(gone));
}

/// Before the engine's thread has had its turn.
#[test]
fn guard_reports_the_right_loss_before_the_engine_does() {
    for (max_hold, loss) in [(Some(ms(100)), Loss::MaxHold), (None, Loss::Expired)] {
        let mut scene = Scene::new();
        let terms = Terms {
            max_hold,
            ..terms()
        };
        let (_, mut outcome) = scene.acquire_on(terms, Wait::For(ms(0)));
        let round = scene.requests();
        scene.answer(&round, took);
        let won = outcome.try_recv().unwrap().unwrap();
        scene.clock.set(scene.now().after(ms(1000)));
        assert_eq!(won.claim.hold.loss(), Some(loss));
    }
}

#[test]
fn a_lease_outlives_a_quorum_of_restarts_while_its_keys_stand() {
    let mut scene = Scene::new();
    scene.guard();
    (0..3).for_each(|node| scene.connect(node));
    let won = scene.held();
    for node in 0..2 {
        let identity = NodeIdentity {
            run_id: Some(format!("later {node}").into()),
            since: ms(2),
            data_age: ms(0),
            founded: ms(1_000_000),
            ..NodeIdentity::default()
        };
        scene.event(node, Event::Disconnected(refused()));
        scene.event(node, Event::Ready(identity));
    }
    scene.after(ms(300));
    let extensions = scene.requests();
    assert_eq!(kinds(&extensions), "EEE");
    scene.answer(&extensions, |node, _| match node < 2 {
        true => Reply::Restored,
        false => Reply::Renewed,
    });
    assert_eq!(won.claim.hold.remaining(), ms(999));
}

/// P5, P7. The thread stood still after its look at the clock, and then hears that a node is back.
#[test]
fn an_extension_that_waited_beyond_the_lease_is_not_sent() {
    let mut scene = Scene::new();
    let won = scene.held();
    (0..2).for_each(|node| scene.event(node, Event::Silent));
    scene.after(ms(300));
    assert_eq!(kinds(&scene.requests()), "", "it waits for a quorum");
    let turn = scene.now();
    scene.clock.set(turn.after(ms(1000)));
    scene.engine.event(0, Event::Responsive, turn);
    scene.engine.begin(turn);
    assert_eq!(kinds(&scene.requests()), "LLL");
    assert_eq!(won.claim.hold.loss(), Some(Loss::Expired));
}

#[test]
fn one_hung_node_and_a_passing_error_cost_no_lease() {
    let mut scene = Scene::new();
    let won = scene.held();
    scene.after(ms(300));
    let extensions = scene.requests();
    scene.answer(&extensions[..1], took);
    scene.answer(&extensions[1..2], |_, _| {
        Reply::Failed(FaultKind::Busy.into())
    });
    scene.after(ms(50));
    scene.event(2, Event::Silent);
    scene.after(ms(25));
    let again = scene.requests();
    assert_eq!(kinds(&again), "EE");
    scene.answer(&again, took);
    assert_eq!(won.claim.hold.remaining(), ms(999));
}

#[test]
fn a_node_that_was_not_asked_again_may_still_say_that_the_lock_was_deleted() {
    let mut scene = Scene::new();
    let won = scene.held();
    scene.after(ms(300));
    let first = scene.requests();
    scene.answer(&first[..1], |_, _| Reply::Absent);
    scene.answer(&first[1..2], lost);
    scene.answer(&first[2..], took);
    scene.after(ms(25));
    let second = scene.requests();
    scene.answer(&second[..1], |_, _| Reply::Absent);
    scene.answer(&second[1..2], |_, _| {
        Reply::NotSent(FaultKind::ConnectionLost.into())
    });
    scene.answer(&second[2..], took);
    scene.after(ms(25));
    let third = scene.requests();
    let restores = third
        .iter()
        .any(|(_, request)| matches!(request.op, Op::Extend { restore, .. } if restore));
    assert!(!restores, "{third:?}");
    scene.answer(&third[..2], |_, _| Reply::Absent);
    assert_eq!(won.claim.hold.loss(), Some(Loss::Deleted));
}

#[test]
fn a_guard_that_is_dropped_during_an_extension_has_lost_nothing() {
    let mut scene = Scene::new();
    let won = scene.held();
    scene.after(ms(300));
    let extension = scene.requests();
    assert_eq!(kinds(&extension), "EEE");
    // Dropped on another thread: the engine hears of it only after the answers.
    won.claim.hold.end(Loss::Released);
    scene.answer(&extension, took);
    let notices = std::iter::from_fn(|| scene.engine.poll_notice());
    let lost = notices.filter(|it| matches!(it, Notice::Lost { .. }));
    assert_eq!(lost.count(), 0);
    drop(won);
    scene.turn();
    assert_eq!(kinds(&scene.requests()), "LLL");
}

#[test]
fn a_hold_is_over_by_the_clock_whatever_the_engine_does() {
    let mut scene = Scene::new();
    let won = scene.held();
    scene.clock.set(scene.now().after(ms(999)));
    assert_eq!(won.claim.hold.loss(), Some(Loss::Expired));
}

/// The next extension is due by the lock's own TTL.
#[test]
fn a_short_extension_by_hand_costs_no_lease() {
    let mut scene = Scene::new();
    let won = scene.held();
    for _ in 0..3 {
        scene.after(ms(290));
        let mut outcome = scene.extend(&won, Some(timing(200)));
        let requests = scene.requests();
        scene.answer(&requests, took);
        assert!(outcome.try_recv().unwrap().is_ok());
    }
    scene.after(ms(299));
    assert!(won.claim.hold.valid_until().is_some());
}

#[test]
fn an_extension_that_a_loss_or_the_end_overtakes_says_so() {
    for close in [true, false] {
        let mut scene = Scene::new();
        let won = scene.held();
        let mut outcome = scene.extend(&won, None);
        let requests = scene.requests();
        let loss = match close {
            true => {
                scene.handle.send(Command::Close(oneshot::channel().0));
                scene.turn();
                Loss::Closed
            }
            false => {
                // The answers are read first.
                scene.clock.set(scene.now().after(ms(1100)));
                scene.answer(&requests, lost);
                Loss::Expired
            }
        };
        let said = outcome.try_recv().unwrap();
        assert!(
            matches!(said, Err(ExtendError::Lost(why)) if why == loss),
            "{said:?}"
        );
    }
}
