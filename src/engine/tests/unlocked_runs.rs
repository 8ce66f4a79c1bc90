//! The warning of work without its lock names the cause that holds at that time.

use super::*;

/// Reports a run without its lock, and returns the cause in the warning.
fn cause_of_a_run(scene: &mut Scene) -> String {
    let _caller = scene.enter(terms(), Wait::For(ms(0)), None);
    let Ok(Command::Acquire(acquire)) = scene.commands.try_recv() else {
        panic!("the caller has sent no command");
    };
    scene.handle.send(Command::UnlockedRun(acquire.into()));
    scene.step();
    let mut events = std::iter::from_fn(|| scene.engine.poll_log_event());
    let cause = events.find_map(|event| match event {
        LogEvent::Unlocked { cause, .. } => Some(cause),
        _ => None,
    });
    cause.expect("a warning")
}

/// The nodes fail only this lock, so there is no outage that could explain the run.
#[test]
fn warning_after_a_stall_names_the_lock_and_the_fault() {
    let mut scene = Scene::new();
    scene.handle.health();
    let _caller = scene.acquire(Wait::Forever);
    let (reply, mut stalled) = oneshot::channel();
    scene.handle.send(Command::WatchProgress(ProgressWatch {
        key: Arc::from(&b"{job}"[..]),
        wanted: Progress::Stalled,
        reply,
    }));
    for _ in 0..40 {
        scene.serve(|node, op| match op {
            Op::Grant { .. } => Reply::Failed(Fault::new(FaultKind::ServerError, "broken row")),
            _ => took(node, op),
        });
        scene.after(ms(50));
        scene.engine.publish_health(scene.now());
    }
    assert_eq!(stalled.try_recv(), Ok(()));
    let cause = cause_of_a_run(&mut scene);
    assert!(cause.contains("job"), "{cause}");
    assert!(cause.contains("broken row"), "{cause}");
}

#[test]
fn repeated_warning_names_the_current_fault() {
    let mut scene = Scene::new();
    scene.handle.health();
    scene.step();
    for detail in ["first fault", "second fault"] {
        let fault = Fault::new(FaultKind::ConnectionLost, detail);
        (0..2).for_each(|node| scene.event(node, Event::Down(fault.clone())));
        scene.engine.publish_health(scene.now());
        let cause = cause_of_a_run(&mut scene);
        assert!(cause.contains(detail), "{cause}");
        scene.after(Duration::from_mins(1));
    }
}
