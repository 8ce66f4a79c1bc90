//! A client that locks rarely makes one try after all nodes were flushed (P10).

use std::time::Duration;

use quorumlock::testing::world::{ProcessId, World};
use quorumlock::{AcquireError, Client};

use crate::common::{JOB, acquire, connected, finish, ms, run, world};

/// Longer than any node waits with the default settings.
const WAIT: Duration = ms(70_000);

/// Enough for a few round trips, and too short for any pause between them.
const AT_ONCE: Duration = ms(100);

type Process = (ProcessId, Client);

/// Returns two running clients that have not noticed the flush.
fn flush_under_two_clients(world: &World) -> [Process; 2] {
    let clients = [(); 2].map(|()| connected(world, world.cluster().config()));
    (0..world.nodes()).for_each(|node| world.server(node).wipe());
    clients
}

/// Returns the idle client and the client that has noticed the flush, `after` it has written the new markers.
fn seen_flush(world: &World, after: Duration) -> [Process; 2] {
    let [idle, witness] = flush_under_two_clients(world);
    try_once(world, &witness).unwrap_err();
    run(world, after);
    [idle, witness]
}

fn try_once(world: &World, who: &Process) -> Result<(), AcquireError> {
    let call = world.spawn(who.0, who.1.lock(JOB).try_acquire());
    finish(world, &call, AT_ONCE).map(drop)
}

#[test]
fn try_succeeds_long_after_a_seen_flush() {
    for nodes in [1, 3, 5] {
        for kind in ["lock", "reader", "set", "permit"] {
            let world = world(nodes);
            let [(process, idle), _witness] = seen_flush(&world, WAIT);
            let call = match kind {
                "lock" => world.spawn(process, idle.lock(JOB).try_acquire()),
                "reader" => world.spawn(process, idle.lock(JOB).shared().try_acquire()),
                "set" => world.spawn(process, idle.lock_all(["a", "b"]).try_acquire()),
                _ => world.spawn(process, idle.semaphore(JOB, 3).try_acquire()),
            };
            let granted = finish(&world, &call, AT_ONCE);
            assert!(granted.is_ok(), "{nodes} nodes, {kind}: {granted:?}");
        }
    }
}

#[test]
fn fail_open_try_has_its_lock_long_after_a_seen_flush() {
    for nodes in [1, 3, 5] {
        let world = world(nodes);
        let [(process, idle), _witness] = seen_flush(&world, WAIT);
        let job = idle.lock(JOB).fail_open();
        let call = world.spawn(process, job.try_run(async |held| held.is_some()));
        let has_lock = finish(&world, &call, AT_ONCE).unwrap();
        assert_eq!(has_lock, Some(true), "{nodes} nodes");
    }
}

#[test]
fn try_meets_the_holder_long_after_a_seen_flush() {
    for nodes in [1, 3, 5] {
        let world = world(nodes);
        let [idle, witness] = seen_flush(&world, WAIT);
        let _guard = acquire(&world, &witness);
        let refused = try_once(&world, &idle).unwrap_err();
        assert!(refused.is_contended(), "{nodes} nodes: {refused}");
    }
}

#[test]
fn try_fails_within_the_wait_of_a_seen_flush() {
    for (nodes, wait) in [(1, ms(11_100)), (3, ms(62_000))] {
        let world = world(nodes);
        let [idle, _witness] = seen_flush(&world, wait - ms(1_000));
        let refused = try_once(&world, &idle).unwrap_err();
        assert!(
            refused.is_retryable() && !refused.is_contended(),
            "{refused}"
        );
        run(&world, ms(1_100));
        try_once(&world, &idle).unwrap();
    }
}

/// Nothing dates a flush that no client has seen, so its wait begins with the try.
#[test]
fn one_try_fails_long_after_an_unseen_flush() {
    for nodes in [1, 3, 5] {
        let world = world(nodes);
        let [idle, _other] = flush_under_two_clients(&world);
        run(&world, WAIT);
        let refused = try_once(&world, &idle).unwrap_err();
        assert!(
            refused.is_retryable() && !refused.is_contended(),
            "{refused}"
        );
        run(&world, WAIT);
        try_once(&world, &idle).unwrap();
    }
}
