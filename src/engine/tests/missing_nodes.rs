//! When a client writes the report that stops a rolling restart.

use super::*;
use crate::proto::reports::{Access, Identity, Topic};

fn reporting() -> Scene {
    Scene::connected_with(|config| {
        config.reporter = Some(ReporterConfig {
            identity: Identity::new("host", "program", 1),
            client: 7,
            is_redis: true,
        });
    })
}

/// Serves the engine for `span`. Returns the texts that it writes to the first node about missing nodes.
fn reports(scene: &mut Scene, span: Duration) -> Vec<String> {
    let requests = scene.run(span, |node, op| match op {
        Op::Admin(_) => Reply::Admin(Box::new(Ok(AdminReply::Done(true)))),
        _ => took(node, op),
    });
    let text = |(node, request): (usize, Request)| match request.op {
        Op::Admin(AdminOp::Reports {
            topic: Topic::MissingNodes,
            access: Access::Write(report),
        }) if node == 0 => Some(report.text.clone()),
        _ => None,
    };
    requests.into_iter().filter_map(text).collect()
}

/// Such a node is never silent, and yet no round can count on it.
#[test]
fn node_with_three_late_replies_is_reported() {
    for (late_replies, expected) in [(2, 0), (3, 1)] {
        let mut scene = reporting();
        let connected = scene.now();
        drop(scene.held());
        for _ in 0..late_replies {
            reports(&mut scene, ms(100));
            let sent = scene.now().before(ms(60));
            let time = Duration::from_secs(1_000) + sent.since(connected);
            scene.event(1, Event::Time { sent, time });
        }
        let reports = reports(&mut scene, ms(2000));
        assert_eq!(reports.len(), expected, "{reports:?}");
        let blames_latency = |text: &String| text.contains("slower than node_timeout");
        assert!(reports.iter().all(blames_latency), "{reports:?}");
    }
}

#[test]
fn missing_node_is_reported_only_after_recent_use() {
    for (idle_for, expected) in [(ms(100_000), 1), (ms(130_000), 0)] {
        let mut scene = reporting();
        drop(scene.held());
        reports(&mut scene, ms(0));
        scene.after(idle_for);
        scene.event(1, Event::Down(refused()));
        assert_eq!(reports(&mut scene, ms(2000)).len(), expected);
    }
}

/// A short-lived process would otherwise cost each node a script in every run.
#[test]
fn close_withdraws_only_a_report_that_was_written() {
    for was_reported in [false, true] {
        let mut scene = reporting();
        drop(scene.held());
        if was_reported {
            scene.event(1, Event::Down(refused()));
            assert_eq!(reports(&mut scene, ms(2000)).len(), 1);
            scene.event(1, Event::Ready(identity(1).into()));
        }
        scene.handle.send(Command::Close(oneshot::channel().0));
        let withdrawals = reports(&mut scene, ms(0));
        assert_eq!(withdrawals.len(), usize::from(was_reported));
    }
}
