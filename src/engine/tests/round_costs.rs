//! Which rounds the client starts, and what they do to its flow control.

use std::assert_matches;

use super::*;

/// A semaphore sends some of its requests later, and may have its permit by then.
#[test]
fn served_pool_starts_no_round_for_another_lock() {
    let mut scene = Scene::new();
    let demand = Arc::new(Demand::new(1, 2, scene.now()));
    let results = ["first", "second"].map(|name| {
        let spec = Spec::new("", name.as_bytes(), false, Arc::new(terms()));
        let kind = AcquireKind::Any(Arc::clone(&demand));
        let (_, outcome) = scene.enter_as(kind, spec, Wait::Forever);
        (kinds(&scene.run(ms(0), took)), outcome)
    });
    assert_eq!([&results[0].0, &results[1].0], ["GGG", ""]);
}

/// There are more such calls than the scheduler has slots.
#[test]
fn calls_without_randomness_do_not_block_later_ones() {
    let mut scene = Scene::new();
    let owner = std::mem::replace(&mut scene.engine.common.random.owner, Box::new(|| None));
    for _ in 0..150 {
        let answer = scene.acquire(Wait::Forever).try_recv().map(Result::err);
        assert_matches!(answer, Ok(Some(AcquireError::Rejected(_))));
    }
    scene.engine.common.random.owner = owner;
    let mut outcome = scene.acquire(Wait::For(ms(0)));
    scene.serve(took);
    assert!(outcome.try_recv().unwrap().is_ok());
}

/// A refusal shows the nodes' speed as well as a grant does, so a burst of tries for held locks speeds up.
#[test]
fn refusals_widen_the_window() {
    let mut scene = Scene::new();
    let try_lock = |number: usize| {
        scene.enter_for(&number.to_string(), false, terms(), Wait::For(ms(0)), None)
    };
    let _calls: Vec<_> = (0..200).map(try_lock).collect();
    scene.step();
    let [first, second] = [(); 2].map(|()| {
        let requests = scene.requests();
        scene.after(ms(1));
        scene.answer(&requests, held_for(ms(700)));
        kinds(&requests).matches('G').count()
    });
    assert!(second > first * 3 / 2, "{first}, then {second}");
}
