//! A caller's `wait` and `retry.attempts` hold while the lock's rounds serve other callers (P12).

use std::assert_matches;

use super::*;

#[test]
fn try_behind_a_waiter_gets_the_rounds_refusal() {
    let mut scene = Scene::new();
    let _waiter = scene.acquire(Wait::Forever);
    let round = scene.requests();
    let mut outcome = scene.acquire(Wait::For(ms(0)));
    scene.answer(&round, held_for(ms(700)));
    assert!(outcome.try_recv().unwrap().err().unwrap().is_contended());
}

#[test]
fn error_counts_the_round_that_outlasted_the_wait() {
    let mut scene = Scene::new();
    let mut outcome = scene.acquire(Wait::For(ms(5)));
    scene.after(ms(10));
    scene.serve(held_for(ms(700)));
    let error = outcome.try_recv().unwrap().err().unwrap();
    assert_eq!(error.attempt().unwrap().rounds(), 1, "{error}");
}

/// The caller's last chance is another caller's round, whose grant has the wrong terms. Its own round never starts.
#[test]
fn limits_hold_if_the_awaited_grant_does_not_suit() {
    for (terms, wait, answer_by) in [
        (with_attempts(1), Wait::Forever, ms(2000)),
        (terms(), Wait::For(ms(10)), ms(2000)),
    ] {
        let mut scene = Scene::new();
        let (first, _outcome) = scene.acquire_on(manual_terms(), Wait::Forever);
        let round = scene.requests();
        let (_, mut outcome) = scene.acquire_on(terms, wait);
        scene.handle.send(Command::Cancel(first));
        scene.after(ms(10));
        scene.hold_rounds_back();
        scene.answer(&round, took);
        scene.after(answer_by - ms(11));
        assert!(outcome.try_recv().is_err(), "{wait:?}");
        scene.after(ms(1));
        let answer = outcome.try_recv().map(Result::err);
        assert_matches!(answer, Ok(Some(AcquireError::Unavailable(_))), "{wait:?}");
    }
}

/// The process is paused during the caller's round. The next round is a ticket's, and cannot start.
#[test]
fn caller_paused_past_its_limit_does_not_wait_for_a_ticket() {
    let mut scene = Scene::new();
    let mut outcome = scene.acquire(Wait::For(ms(10)));
    let _ticket = scene.enter(terms(), Wait::Forever, secret(77));
    scene.step();
    scene.hold_rounds_back();
    scene.after(ms(5000));
    assert!(outcome.try_recv().unwrap().is_err());
}

/// A new caller ends the first one's pause, and the round that it asks for waits for the nodes to return.
#[test]
fn attempts_end_while_anothers_round_awaits_a_quorum() {
    let mut scene = Scene::new();
    let (_, mut outcome) = scene.acquire_on(with_attempts(3), Wait::Forever);
    let round = scene.requests();
    scene.answer(&round, held_for(ms(700)));
    (1..3).for_each(|node| scene.event(node, Event::Down(refused())));
    let _waiter = scene.acquire(Wait::Forever);
    for _ in 0..2 {
        assert!(outcome.try_recv().is_err());
        scene.after(ms(20));
    }
    let answer = outcome.try_recv().map(Result::err);
    assert_matches!(answer, Ok(Some(AcquireError::Unavailable(_))));
}

/// Two readers' rounds run side by side, and the other reader is already waiting when the first one is refused.
#[test]
fn readers_attempts_end_behind_a_waiting_reader() {
    let mut scene = Scene::new();
    let (_, mut outcome) = scene.enter_for("job", true, with_attempts(3), Wait::Forever, None);
    let _waiter = scene.enter_for("job", true, terms(), Wait::Forever, None);
    scene.step();
    let rounds = scene.requests();
    scene.answer(&rounds[3..], held_for(ms(700)));
    scene.serve(held_for(ms(700)));
    scene.after(ms(20));
    scene.serve(held_for(ms(700)));
    scene.answer(&rounds[..3], held_for(ms(700)));
    for _ in 0..2 {
        assert!(outcome.try_recv().is_err());
        scene.after(ms(20));
        scene.serve(held_for(ms(700)));
    }
    assert!(outcome.try_recv().unwrap().err().unwrap().is_contended());
}
