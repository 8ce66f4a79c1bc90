//! Pauses of the process, and clocks that jump (P5).

use super::*;

#[test]
fn a_standstill_of_ours_ends_all_leases_from_before_it() {
    let mut scene = Scene::new();
    let won = scene.held();
    // By our clock 100 ms have passed, and by the nodes' clocks five seconds.
    scene.after(ms(100));
    let (sent, time) = (scene.now(), Duration::from_secs(1_005));
    scene.event(0, Event::Time { sent, time });
    assert_eq!(won.claim.hold.loss(), None);
    scene.event(1, Event::Time { sent, time });
    assert_eq!(won.claim.hold.loss(), Some(Loss::Frozen));
}

#[test]
fn a_thread_that_comes_late_to_the_answers_condemns_no_lease() {
    let mut scene = Scene::new();
    let won = scene.held();
    // The turn began, the thread had to wait, and only then it reads what the nodes have said meanwhile.
    let began = scene.now();
    scene.clock.set(began.after(ms(100)));
    let (sent, time) = (began, Duration::from_millis(1_000_100));
    for node in 0..3 {
        scene.engine.event(node, Event::Time { sent, time }, began);
    }
    assert_eq!(won.claim.hold.loss(), None);
}

/// The virtual machine was stopped for an hour that no clock of ours has counted, and meanwhile the nodes
/// were restarted: their new processes have the time of the old ones.
#[test]
fn a_standstill_shows_although_the_nodes_restarted_meanwhile() {
    let mut scene = Scene::new();
    let won = scene.held();
    scene.after(ms(100));
    let (sent, time) = (scene.now(), Duration::from_secs(4_600));
    for node in 0..2 {
        let identity = NodeIdentity {
            run_id: Some(format!("later {node}").into()),
            since: ms(2),
            data_age: ms(1_000_000),
            founded: ms(1_000_000),
            ..NodeIdentity::default()
        };
        scene.event(node, Event::Disconnected(refused()));
        scene.event(node, Event::Ready(identity));
        scene.event(node, Event::Time { sent, time });
    }
    assert_eq!(won.claim.hold.loss(), Some(Loss::Frozen));
}

#[test]
fn a_round_in_which_we_stood_still_gives_no_lease() {
    let mut scene = Scene::new();
    let mut outcome = scene.acquire(Wait::Forever);
    let round = scene.requests();
    let sent = scene.now();
    let time = Duration::from_secs(1_000);
    scene.event(0, Event::Time { sent, time });
    scene.answer(&round[..1], took);
    // By the nodes' clocks two seconds pass, and with them the first key. By ours nothing does.
    let time = Duration::from_secs(1_002);
    scene.event(1, Event::Time { sent, time });
    scene.answer(&round[1..2], took);
    assert!(outcome.try_recv().is_err());
    let again = scene.requests();
    assert_eq!(kinds(&again), "LLLGGG");
    scene.answer(&again, took);
    assert!(outcome.try_recv().unwrap().is_ok());
}

#[test]
fn a_standstill_ends_what_was_confirmed_before_its_last_sign() {
    let mut scene = Scene::new();
    let _other = scene.held();
    let early = scene.now().after(ms(100));
    scene.after(ms(200));
    scene.requests();
    let mut terms = terms();
    terms.extend_every = None;
    let (_, mut outcome) = scene.enter_for("late", false, terms, Wait::Forever, None);
    scene.turn();
    let round = scene.requests();
    scene.answer(&round, took);
    let late = outcome.try_recv().unwrap().unwrap();
    // Five seconds pass unnoticed. The first node is asked after them; the second one was before the
    // lease, and its answer took its time.
    scene.after(ms(10));
    let (sent, time) = (scene.now(), Duration::from_secs(1_006));
    scene.event(0, Event::Time { sent, time });
    scene.event(1, Event::Time { sent: early, time });
    assert_eq!(late.claim.hold.loss(), Some(Loss::Frozen));
}

#[test]
fn a_standstill_shows_although_no_node_was_asked_for_its_time_since_the_grant() {
    let mut scene = Scene::new();
    scene.after(ms(50));
    let won = scene.held();
    // Five seconds pass unnoticed.
    scene.after(ms(100));
    let (sent, time) = (scene.now(), Duration::from_secs(1_005));
    (0..2).for_each(|node| scene.event(node, Event::Time { sent, time }));
    assert_eq!(won.claim.hold.loss(), Some(Loss::Frozen));
}

/// Its connection was dead, and had to be made anew.
#[test]
fn a_standstill_shows_although_one_of_two_nodes_tells_it_late() {
    let mut scene = Scene::new();
    let won = scene.held();
    for (node, millis) in [(0, 100), (1, 150)] {
        scene.after(ms(millis));
        let (sent, time) = (scene.now(), Duration::from_secs(1_005));
        scene.event(node, Event::Time { sent, time });
    }
    assert_eq!(won.claim.hold.loss(), Some(Loss::Frozen));
}

#[test]
fn a_standstill_while_nothing_was_held_costs_no_node_its_vote() {
    let mut scene = Scene::new();
    scene.after(ms(5000));
    let (sent, time) = (scene.now(), Duration::from_secs(1_100));
    (0..2).for_each(|node| scene.event(node, Event::Time { sent, time }));
    let won = scene.held();
    // The third one says late what the others have said.
    scene.event(2, Event::Time { sent, time });
    scene.after(ms(100));
    assert_eq!(won.claim.hold.loss(), None);
    let clock_set = |notice| matches!(notice, Notice::ClockSet { .. });
    let notices = std::iter::from_fn(|| scene.engine.poll_notice());
    assert_eq!(notices.filter(|it| clock_set(it.clone())).count(), 0);
}

#[test]
fn a_lease_that_ended_while_we_stood_still_is_in_nobodys_way() {
    let mut scene = Scene::new();
    let won = scene.held();
    scene.clock.set(scene.now().after(ms(1000)));
    // Commands are heard before timers.
    let mut outcome = scene.acquire(Wait::For(ms(0)));
    assert_eq!(won.claim.hold.loss(), Some(Loss::Expired));
    let requests = scene.requests();
    assert_eq!(kinds(&requests), "LLLGGG");
    scene.answer(&requests, took);
    assert!(outcome.try_recv().unwrap().is_ok());
}

/// The slowest one says late what the others have said.
#[test]
fn a_standstill_costs_no_node_its_vote() {
    let mut scene = Scene::new();
    let _lost = scene.held();
    scene.after(ms(100));
    let (sent, time) = (scene.now(), Duration::from_secs(1_005));
    (0..2).for_each(|node| scene.event(node, Event::Time { sent, time }));
    let releases = scene.requests();
    scene.answer(&releases, |_, _| Reply::Released {
        deleted: true,
        listeners: 0,
    });
    let _next = scene.held();
    scene.event(2, Event::Time { sent, time });
    scene.after(ms(100));
    let mut notices = std::iter::from_fn(|| scene.engine.poll_notice());
    assert!(!notices.any(|notice| matches!(notice, Notice::ClockSet { .. })));
}

/// The last lease is released between the words of two nodes.
#[test]
fn pause_that_ends_the_last_lease_costs_no_node_its_vote() {
    let mut scene = Scene::new();
    let won = scene.held();
    scene.after(ms(100));
    let (sent, time) = (scene.now(), Duration::from_secs(1_005));
    scene.event(0, Event::Time { sent, time });
    drop(won);
    scene.turn();
    (1..3).for_each(|node| scene.event(node, Event::Time { sent, time }));
    scene.after(ms(100));
    let mut notices = std::iter::from_fn(|| scene.engine.poll_notice());
    assert!(!notices.any(|notice| matches!(notice, Notice::ClockSet { .. })));
}
