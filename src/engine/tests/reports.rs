//! What a client publishes for operators, and how much that costs the nodes.

use super::*;
use crate::engine::spec::ReporterConfig;
use crate::proto::reports::{Access, Identity, Topic};

fn reporting(is_redis: bool, nodes: usize) -> Scene {
    Scene::connected_with(|config| {
        let identity = Identity::new("host", "program", 1);
        config.reporter = Some(ReporterConfig {
            identity,
            client: 7,
            is_redis,
        });
        config.names = config.names[..nodes].into();
        config.wall_clock = |now| Duration::from_nanos(now.as_nanos());
        config.max_ttl = ms(10_000);
    })
}

pub(super) fn on_redis() -> Scene {
    reporting(true, 3)
}

pub(super) fn on_a_database() -> Scene {
    reporting(false, 1)
}

pub(super) fn stored(node: usize, op: &Op) -> Reply {
    match op {
        Op::Admin(_) => Reply::Admin(Box::new(Ok(AdminReply::Done(true)))),
        _ => took(node, op),
    }
}

/// The admin requests to the first node.
fn admin_ops(requests: &[(usize, Request)]) -> impl Iterator<Item = &AdminOp> {
    requests
        .iter()
        .filter_map(|(node, request)| match &request.op {
            Op::Admin(op) if *node == 0 => Some(op),
            _ => None,
        })
}

/// The number of locks in each request for labels.
pub(super) fn labelled(requests: &[(usize, Request)]) -> Vec<usize> {
    let size = |op: &AdminOp| match op {
        AdminOp::Label { locks, .. } => Some(locks.len()),
        _ => None,
    };
    admin_ops(requests).filter_map(size).collect()
}

/// The topic of each report that is written.
pub(super) fn reported(requests: &[(usize, Request)]) -> Vec<Topic> {
    let topic = |op: &AdminOp| match op {
        AdminOp::Reports {
            topic,
            access: Access::Write(_),
        } => Some(topic.clone()),
        _ => None,
    };
    admin_ops(requests).filter_map(topic).collect()
}

#[test]
fn lease_in_a_database_is_labelled_once() {
    let mut scene = on_a_database();
    let _held = scene.hold_many(1);
    assert_eq!(labelled(&scene.run(ms(30_000), stored)), [1]);
}

#[test]
fn failed_label_is_written_again() {
    let mut scene = on_a_database();
    let _held = scene.hold_many(1);
    let failed = scene.run(ms(4000), |node, op| match op {
        Op::Admin(_) => lost(node, op),
        _ => took(node, op),
    });
    assert_eq!(labelled(&failed), [1]);
    assert_eq!(labelled(&scene.run(ms(4000), stored)), [1]);
}

#[test]
fn label_due_in_an_outage_is_written_after_it() {
    let mut scene = on_a_database();
    let _held = scene.hold_many(1);
    scene.run(ms(2900), stored);
    scene.event(0, Event::Silent);
    assert_eq!(labelled(&scene.run(ms(300), stored)), [0; 0]);
    scene.event(0, Event::Responsive);
    assert_eq!(labelled(&scene.run(ms(4000), stored)), [1]);
}

/// Extensions wait behind a request for labels, so a store that is slow to answer gets only one small request.
#[test]
fn labels_go_out_in_small_batches_one_at_a_time() {
    let mut scene = on_a_database();
    let _held = scene.hold_many(20);
    scene.run(ms(2900), stored);
    (0..4).for_each(|_| scene.after(ms(100)));
    let first = scene.requests();
    assert_eq!(labelled(&first), [16]);
    scene.answer(&first, stored);
    assert_eq!(labelled(&scene.run(ms(3000), stored)), [4]);
}

/// One search finds the last two leases together.
#[test]
fn each_label_shows_when_its_own_hold_began() {
    let mut scene = on_a_database();
    let _held = ["a", "b", "c"].map(|name| {
        let caller = scene.enter_for(name, false, terms(), Wait::Forever, None);
        scene.run(ms(1000), stored);
        caller
    });
    let requests = scene.run(ms(4000), stored);
    let texts = admin_ops(&requests).filter_map(|op| match op {
        AdminOp::Label { text, .. } => Some(text.clone()),
        _ => None,
    });
    let label = |since| Identity::new("host", "program", 1).to_label(Duration::from_secs(since));
    assert_eq!(Vec::from_iter(texts), [1, 2, 3].map(label));
}

/// On Redis the label lasts for twice `max_ttl`, however long the lease is extended.
#[test]
fn label_of_an_attached_lease_is_renewed_before_it_expires() {
    let mut scene = on_redis();
    let _attached = scene.enter(terms(), Wait::For(ms(0)), secret(77));
    assert_eq!(labelled(&scene.run(ms(20_000), stored)), [1, 1]);
}

#[test]
fn short_wait_beside_a_long_one_is_not_reported() {
    let mut scene = on_redis();
    let _long = scene.enter_for("long", false, terms(), Wait::Forever, None);
    scene.run(ms(9000), held_for(ms(60_000)));
    let _short = scene.enter_for("short", false, terms(), Wait::Forever, None);
    let reports = reported(&scene.run(ms(3000), held_for(ms(60_000))));
    assert_eq!(reports, [Topic::Waiters(Arc::from(&b"{long}"[..]))]);
}

#[test]
fn idle_client_is_not_woken_for_reports() {
    let mut scene = on_redis();
    drop(scene.held());
    scene.run(ms(5000), stored);
    assert_eq!(
        scene.engine.next_timeout().unwrap_or(Instant::FAR),
        Instant::FAR
    );
}

/// Whether the loss of the second node makes the client write the report that stops a rolling restart.
fn reports_a_missing_node(scene: &mut Scene) -> bool {
    scene.event(1, Event::Down(refused()));
    reported(&scene.run(ms(3000), stored)).contains(&Topic::MissingNodes)
}

/// A leader makes no call for hours, and yet the restart of a second node would cost it the lock.
#[test]
fn long_holder_reports_a_missing_node() {
    let mut scene = on_redis();
    let _held = scene.held();
    scene.run(ms(130_000), stored);
    assert!(reports_a_missing_node(&mut scene));
}

#[test]
fn idle_client_reports_no_missing_node() {
    let mut scene = on_redis();
    drop(scene.held());
    scene.run(ms(130_000), stored);
    assert!(!reports_a_missing_node(&mut scene));
}
