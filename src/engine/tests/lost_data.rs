//! What callers and the log see of nodes that have lost their data (P10).

use super::*;

/// A tool that only inspects locks waits for nothing, and a caller's retries must not repeat the message.
#[test]
fn wait_for_votes_is_logged_once_a_caller_waits() {
    let mut scene = Scene::with_guard(RestartGuard::Auto);
    for node in 0..3 {
        let restarted = NodeIdentity {
            data_age: ms(1000),
            ..identity(node)
        };
        scene.event(node, Event::Ready(restarted.into()));
    }
    let logged_waits = |scene: &mut Scene| {
        scene.run(ms(1000), took);
        let events = std::iter::from_fn(|| scene.engine.poll_log_event());
        let waits = events.filter_map(|event| match event {
            LogEvent::AwaitingVotes { left, .. } => Some(left),
            _ => None,
        });
        Vec::from_iter(waits)
    };
    assert_eq!(logged_waits(&mut scene), []);
    let _caller = scene.acquire(Wait::Forever);
    assert_eq!(logged_waits(&mut scene), [ms(3000)]);
}

/// The new server's clock may be far behind the old one's, and no node may store a token far ahead of its clock (P9).
#[test]
fn replaced_server_gets_no_proposal_by_the_old_clock() {
    for (run_id, gets_proposal) in [("server 0", true), ("replacement", false)] {
        let mut scene = Scene::new();
        scene.event(0, Event::Disconnected(refused()));
        let identity = NodeIdentity {
            run_id: Some(run_id.into()),
            ..identity(0)
        };
        scene.event(0, Event::Ready(identity.into()));
        let _caller = scene.acquire(Wait::Forever);
        let has_proposal = |(_, request): (usize, Request)| {
            matches!(
                request.op,
                Op::Grant {
                    proposal: Some(1..),
                    ..
                }
            )
        };
        let proposals = Vec::from_iter(scene.requests().into_iter().map(has_proposal));
        assert_eq!(proposals, [gets_proposal, true, true], "{run_id}");
    }
}

/// The client waits 10 ms for two slow nodes, and reads of the loss just before its timer ends that wait. When a fourth
/// node restores the quorum, the caller must not wait for the fifth again.
#[test]
fn loss_of_data_does_not_repeat_the_start_up_wait() {
    let mut scene = Scene::with_config(|config| {
        config.names = ["a", "b", "c", "d", "e"].map(Arc::from).into();
        config.guard = RestartGuard::Auto;
    });
    scene.after(ms(10));
    (0..3).for_each(|node| scene.connect(node));
    let _caller = scene.acquire(Wait::Forever);
    scene.clock.set(scene.now().after(ms(10)));
    scene.event(0, Event::Wiped);
    scene.step();
    scene.after(ms(100));
    assert_eq!(kinds(&scene.requests()), "");
    scene.connect(3);
    assert_eq!(kinds(&scene.requests()), "GGGG");
}
