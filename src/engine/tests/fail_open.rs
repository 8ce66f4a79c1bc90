//! The cause that is logged for work without its lock.

use super::*;
use crate::error::Vote;

/// A caller reports its run only after it has woken, and the nodes may be back by then.
#[test]
fn warning_names_the_cause_of_an_outage_that_has_just_ended() {
    let mut scene = Scene::new();
    let health = |scene: &mut Scene| {
        scene.step();
        scene.engine.publish_health(scene.now());
        scene.handle.health().get()
    };
    assert_eq!(health(&mut scene), Health::Available);
    (0..2).for_each(|node| scene.event(node, Event::Down(refused())));
    assert_eq!(health(&mut scene), Health::Outage);
    (0..2).for_each(|node| scene.connect(node));
    assert_eq!(health(&mut scene), Health::Available);

    let _caller = scene.enter(terms(), Wait::For(ms(0)), None);
    let Ok(Command::Acquire(acquire)) = scene.commands.try_recv() else {
        panic!("the caller has sent no command");
    };
    scene.handle.send(Command::UnlockedRun(acquire.into()));
    scene.step();
    let cause =
        std::iter::from_fn(|| scene.engine.poll_log_event()).find_map(|event| match event {
            LogEvent::Unlocked { cause, .. } => Some(cause),
            _ => None,
        });
    assert!(cause.as_ref().unwrap().contains("refused"), "{cause:?}");
}

#[test]
fn failed_nodes_are_blamed_only_if_they_leave_no_quorum() {
    let scene = Scene::new();
    for (second, expected) in [
        (Vote::Granted, "fencing token"),
        (Vote::Failed(refused()), "refused"),
    ] {
        let votes = [Vote::Granted, second, Vote::Failed(refused())];
        let common = &scene.engine.common;
        let cause = outages::logs::describe(&votes, common.config.node_timeout, common);
        assert!(cause.contains(expected), "{cause}");
    }
}

/// A client whose nodes 0 and 1 are down, and that has told its fail-open callers so.
fn in_outage() -> Scene {
    let mut scene = Scene::new();
    scene.handle.health();
    scene.step();
    (0..2).for_each(|node| scene.event(node, Event::Down(refused())));
    scene.engine.publish_health(scene.now());
    assert_eq!(scene.handle.health().get(), Health::Outage);
    scene
}

#[test]
fn recovery_is_logged_once_the_nodes_are_back() {
    let mut scene = in_outage();
    let _caller = scene.enter(terms(), Wait::For(ms(0)), None);
    let Ok(Command::Acquire(acquire)) = scene.commands.try_recv() else {
        panic!("the caller has sent no command");
    };
    scene.handle.send(Command::UnlockedRun(acquire.into()));
    let recoveries = |scene: &mut Scene| {
        scene.step();
        scene.engine.publish_health(scene.now());
        let events = std::iter::from_fn(|| scene.engine.poll_log_event());
        events
            .filter(|event| matches!(event, LogEvent::LockingResumed { runs: 1 }))
            .count()
    };
    assert_eq!(recoveries(&mut scene), 0);
    (0..2).for_each(|node| scene.connect(node));
    assert_eq!([(); 2].map(|()| recoveries(&mut scene)), [1, 0]);
}

/// Otherwise the callers of a closed client would go on working without their locks.
#[test]
fn outage_ends_with_the_engine() {
    let Scene { engine, handle, .. } = in_outage();
    drop(engine);
    assert_eq!(handle.health().get(), Health::Available);
}
