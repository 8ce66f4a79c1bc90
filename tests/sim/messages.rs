//! The error of an outage leads with its meaning, groups the nodes by cause, and names a remedy.

use std::time::Duration;

use quorumlock::testing::world::World;
use quorumlock::{AcquireError, FaultKind, RestartGuard};

use crate::common::{
    acquiring, connected, finish, ms, process, restart_delay, run, settings, world,
};

const TTL: Duration = ms(60_000);

/// Five nodes that have been in use for a while.
fn used() -> World {
    let world = world(5);
    process(&world, TTL);
    run(&world, 2 * restart_delay(TTL));
    world
}

fn refusal(world: &World, wait: Duration) -> AcquireError {
    let error = acquiring(world, &process(world, TTL), wait).unwrap_err();
    assert!(format!("Error: {error:?}").len() <= 220, "{error:?}");
    error
}

#[test]
fn restarted_majority_leads_with_the_time_left() {
    let world = used();
    (0..3).for_each(|node| world.server(node).restart_with_data());
    assert_eq!(
        refusal(&world, ms(30_000)).to_string(),
        "no locks for another 32 s: 3 of 5 nodes restarted; wait (to avoid this, use append-only files with \
         restart_guard = \"trust-aof\", or \"off\" in development); gave up on \"job\" (wait = 30s)"
    );
}

/// Four nodes restart ten seconds apart, so the second of them completes the quorum.
#[test]
fn retry_after_is_when_locks_resume() {
    let world = used();
    for node in 0..4 {
        world.server(node).restart_empty();
        process(&world, TTL);
        run(&world, ms(10_000));
    }
    let me = process(&world, TTL);
    let error = acquiring(&world, &me, ms(0)).unwrap_err();
    run(&world, error.retry_after().unwrap() - ms(10));
    assert!(acquiring(&world, &me, ms(0)).is_err());
    run(&world, ms(10));
    assert!(acquiring(&world, &me, ms(0)).is_ok());
}

#[test]
fn different_faults_follow_their_total() {
    let world = used();
    (0..2).for_each(|node| world.server(node).kill());
    world.server(2).fail_with(FaultKind::OutOfMemory);
    let text = refusal(&world, ms(1_000)).to_string();
    let start = "no quorum for lock \"job\": 3 of 5 nodes failed: 2 (memory-1";
    assert!(
        text.starts_with(start) && text.contains("), 1 (memory-3"),
        "{text}"
    );
}

#[test]
fn no_time_is_promised_while_a_majority_is_down() {
    let world = used();
    (0..3).for_each(|node| world.server(node).kill());
    world.server(3).restart_with_data();
    let error = refusal(&world, ms(1_000));
    assert_eq!(error.retry_after(), None);
    let text = error.to_string();
    assert!(
        text.starts_with("no quorum for lock \"job\": 4 of 5 nodes unusable: 3 failed (memory-1"),
        "{text}"
    );
    assert!(
        text.contains("), 1 restarted; start what is down"),
        "{text}"
    );
    assert_eq!(text.matches("connection refused").count(), 1, "{text}");
    let votes = error.attempt().unwrap().votes();
    assert_eq!(votes[2].vote.fault(), Some(FaultKind::ConnectionRefused));
}

#[test]
fn repair_is_offered_only_if_it_can_beat_the_wait() {
    for (restarted, is_offered) in [(2, true), (3, false)] {
        let world = used();
        (0..restarted).for_each(|node| world.server(node).restart_with_data());
        world.server(4).kill();
        let text = refusal(&world, ms(0)).to_string();
        assert!(text.starts_with("no locks for another"), "{text}");
        assert_eq!(text.contains("start what is down"), is_offered, "{text}");
    }
}

/// `check` writes nothing, so the wait of an emptied node begins only with the next acquire.
#[test]
fn check_advises_to_wait_only_once_the_wait_has_begun() {
    let world = used();
    (0..3).for_each(|node| world.server(node).restart_empty());
    let advice = || {
        let (process, client) = world.client(settings(&world, TTL)).unwrap();
        let task = world.spawn(process, async move { client.check().await });
        finish(&world, &task, ms(10_000)).findings.remove(0).remedy
    };
    assert!(advice().contains("has not begun"), "{}", advice());
    refusal(&world, ms(0));
    run(&world, ms(25_000));
    assert!(advice().starts_with("wait for 3"), "{}", advice());
}

#[test]
fn trust_aof_is_advised_exactly_if_it_gives_a_quorum() {
    // Three emptied nodes still owe their wait, but five emptied nodes are a new set.
    for case @ (emptied, with_aof, helps) in
        [(0, 3, true), (0, 2, false), (3, 5, false), (5, 5, true)]
    {
        let world = world(5);
        (0..emptied).for_each(|node| world.server(node).restart_empty());
        let witness = process(&world, TTL);
        run(&world, ms(3_000));
        (0..with_aof).for_each(|node| world.server(node).append_only(true));
        (0..5).for_each(|node| world.server(node).restart_with_data());
        let of_witness = acquiring(&world, &witness, ms(3_000)).unwrap_err();
        for error in [of_witness, refusal(&world, ms(0))] {
            let is_advised = error.to_string().contains("rely on the append-only files");
            assert_eq!(is_advised, helps, "{case:?}: {error}");
        }
        let trusting = settings(&world, TTL).restart_guard(RestartGuard::TrustAof);
        let result = acquiring(&world, &connected(&world, trusting), ms(0));
        assert_eq!(result.is_ok(), helps, "{case:?}");
    }
}

/// The advice is absent if the user has chosen the strict guard, or if the nodes would wait with their files too.
#[test]
fn append_only_file_is_advised_exactly_if_it_would_help() {
    use RestartGuard::{Auto, Strict, TrustAof};
    for case @ (nodes, guard, emptied, advice) in [
        (1, Auto, 0, Some("an append-only file with")),
        (1, TrustAof, 0, Some("an append-only file with")),
        (3, TrustAof, 0, Some("append-only files with")),
        (1, Strict, 0, None),
        (3, TrustAof, 2, None),
    ] {
        let world = world(nodes);
        let config = settings(&world, TTL).restart_guard(guard);
        connected(&world, config.clone());
        run(&world, 2 * restart_delay(TTL));
        (0..emptied).for_each(|node| world.server(node).restart_empty());
        connected(&world, config.clone());
        run(&world, ms(3_000));
        (0..nodes).for_each(|node| world.server(node).restart_with_data());
        let error = acquiring(&world, &connected(&world, config), ms(0)).unwrap_err();
        let text = error.to_string();
        assert_eq!(
            text.contains("append-only"),
            advice.is_some(),
            "{case:?}: {text}"
        );
        let is_complete = |advice| text.contains(advice) && text.contains("\"off\" in development");
        assert!(advice.is_none_or(is_complete), "{case:?}: {text}");
    }
}

#[test]
fn flushed_nodes_name_the_setting_for_tests() {
    let world = used();
    let witness = process(&world, TTL);
    (0..3).for_each(|node| world.server(node).wipe());
    let of_newcomer = refusal(&world, ms(0));
    for error in [
        of_newcomer,
        acquiring(&world, &witness, ms(1_000)).unwrap_err(),
    ] {
        let advice = "(in tests, set restart_guard = \"off\")";
        assert!(error.to_string().contains(advice), "{error}");
    }
}

#[test]
fn check_says_when_an_old_setting_expires() {
    let world = world(3);
    process(&world, 2 * TTL);
    run(&world, ms(20_000));
    let expiry = || {
        let (process, client) = world.client(settings(&world, TTL)).unwrap();
        let task = world.spawn(process, async move { client.check().await });
        let report = finish(&world, &task, ms(10_000));
        let seconds = report.findings.iter().find_map(|finding| {
            let (_, time) = finding.measured.split_once(" expire in ")?;
            time.strip_suffix(" s")?.parse().ok()
        });
        assert_eq!(report.good, seconds.is_none(), "{report}");
        seconds.map(Duration::from_secs)
    };
    run(&world, expiry().unwrap() - ms(4_000));
    run(&world, expiry().unwrap());
    assert_eq!(expiry(), None);
}
