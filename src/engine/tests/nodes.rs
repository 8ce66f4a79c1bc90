//! The state of the nodes, as callers and the log see it.

use super::*;

#[test]
fn admin_reply_does_not_clear_out_of_memory_state() {
    let mut scene = Scene::new();
    let _outcome = scene.acquire(Wait::For(ms(0)));
    let grants = scene.requests();
    let full = |_: usize, _: &Op| Reply::Failed(FaultKind::OutOfMemory.into());
    scene.answer(&grants[..1], full);
    let (reply, mut values) = oneshot::channel();
    let admin_op = AdminOp::Time;
    scene.handle.send(Command::Query {
        node: 0,
        admin_op,
        reply,
    });
    scene.step();
    let query = scene.requests();
    let time = || Reply::Admin(Box::new(Ok(AdminReply::Time(None))));
    scene.answer(&query, |_, _| time());
    assert_eq!(values.try_recv(), Ok(time()));
    let (reply, mut nodes) = oneshot::channel();
    scene.handle.send(Command::Nodes(reply));
    scene.step();
    let nodes = nodes.try_recv().expect("an answer");
    let why = nodes[0].state().why().map(Fault::kind);
    assert_eq!(why, Some(FaultKind::OutOfMemory), "{nodes:?}");
}

#[test]
fn stale_clock_reading_does_not_shorten_the_restart_delay() {
    let mut scene = Scene::unconnected();
    scene.guard();
    let turn = scene.now();
    // The thread is paused between reading the clock and reading the socket.
    scene.clock.set(turn.after(ms(1000)));
    let identity = NodeIdentity {
        run_id: Some("server".into()),
        since: ms(1),
        data_age: ms(4990),
        founded: ms(1_000_000),
        ..NodeIdentity::default()
    };
    scene.engine.event(1, Event::Ready(identity.into()), turn);
    let nodes = &mut scene.engine.common.nodes;
    assert!(!nodes.voters(turn.after(ms(1009))).contains(1));
    assert!(nodes.voters(turn.after(ms(1010))).contains(1));
}

#[test]
fn flapping_node_is_logged_once_it_stays_down() {
    let mut scene = Scene::new();
    let mut told = 0;
    let mut look = |scene: &mut Scene| {
        while let Some(event) = scene.engine.poll_log_event() {
            told += u32::from(matches!(event, LogEvent::NodeDown { node: 0, .. }));
        }
        told
    };
    scene.after(ms(5000));
    scene.event(0, Event::Down(refused()));
    scene.connect(0);
    scene.after(ms(1000));
    scene.event(0, Event::Disconnected(refused()));
    scene.event(0, Event::Down(refused()));
    assert_eq!(look(&mut scene), 1, "it may be back soon");
    scene.after(ms(2_000));
    scene.event(0, Event::Down(refused()));
    assert_eq!(look(&mut scene), 1);
    scene.after(ms(1_000));
    (0..2).for_each(|_| scene.event(0, Event::Down(refused())));
    assert_eq!(look(&mut scene), 2);
}

/// A node refuses a grant as out of memory, and then renews another lock. An extension needs no memory, so the node
/// must still be reported as out of memory.
#[test]
fn extension_does_not_clear_out_of_memory_state() {
    let mut scene = Scene::new();
    let _won = scene.held();
    let _other = scene.enter_for("other", false, terms(), Wait::For(ms(0)), None);
    scene.step();
    let grants = scene.requests();
    scene.answer(&grants[..1], |_, _| {
        Reply::Failed(FaultKind::OutOfMemory.into())
    });
    scene.after(ms(300));
    let extensions = scene.requests();
    scene.answer(&extensions, took);
    let nodes = scene.engine.common.nodes.statuses(scene.now());
    let why = nodes[0].state().why().map(Fault::kind);
    assert_eq!(why, Some(FaultKind::OutOfMemory), "{nodes:?}");
}

/// The new server's data is older than the restored key on the old one, so its age says nothing.
#[test]
fn restored_key_delays_the_vote_of_a_replacement() {
    for (reply, votes) in [(Reply::Absent, true), (Reply::Restored, false)] {
        let mut scene = Scene::unconnected();
        scene.guard();
        (0..3).for_each(|node| scene.connect(node));
        scene.after(ms(60_000));
        let (sent, time) = (scene.now(), Duration::from_secs(1_060));
        scene.event(0, Event::Time { sent, time });
        let common = &mut scene.engine.common;
        common.nodes.on_reply(0, &reply, &mut common.outbox, sent);
        let replacement = NodeIdentity {
            run_id: Some("replacement".into()),
            since: ms(2),
            data_age: ms(30_000),
            founded: ms(30_000),
            ..NodeIdentity::default()
        };
        scene.event(0, Event::Ready(replacement.into()));
        assert_eq!(scene.engine.common.nodes.voters(sent).contains(0), votes);
    }
}

#[test]
fn outage_is_dated_by_its_first_failure() {
    let mut scene = Scene::new();
    scene.after(ms(5000));
    for _ in 0..3 {
        scene.event(0, Event::Down(refused()));
        scene.after(ms(100));
    }
    assert_eq!(scene.engine.statuses(scene.now())[0].since, ms(300));
}
