//! Each cause of a lost lock that the guarantees list is named in the loss's text, and no other is. Eviction and a full
//! pool need real servers.

use std::time::Duration;

use quorumlock::testing::world::{ProcessId, World};
use quorumlock::{Client, FaultKind, Guard, Held, Lock, Loss, LossKind, ReleaseError};

use crate::common::{JOB, acquire, finish, ms, process, run, set_round_trip, world};

const TTL: Duration = ms(10_000);

/// A phrase for each cause.
const CAUSES: [&str; 16] = [
    "connection refused",
    "timed out",
    "authentication failed",
    "loading its data",
    "restarted",
    "this process was paused",
    "auto_extend is off",
    "the client is overloaded",
    "no reply to the extension",
    "clocks gained",
    "max_hold",
    "was deleted",
    "evicted",
    "by force",
    "released its ticket",
    "of its set",
];

struct Scene {
    world: World,
    me: (ProcessId, Client),
}

impl Scene {
    fn new(nodes: usize) -> Self {
        let world = world(nodes);
        let me = process(&world, TTL);
        Scene { world, me }
    }

    fn call<T: 'static>(&self, future: impl Future<Output = T> + 'static) -> T {
        finish(&self.world, &self.world.spawn(self.me.0, future), 3 * TTL)
    }

    fn hold(&self, lock: impl FnOnce(Lock) -> Lock) -> Guard {
        let lock = lock(self.me.1.lock(JOB));
        let guard = self.call(async move { lock.acquire().await.unwrap() });
        run(&self.world, ms(50));
        guard
    }

    /// Waits for the loss, and asserts that its text names exactly these causes.
    #[track_caller]
    fn assert_lost(&self, held: Held, causes: &[&str]) -> (String, LossKind) {
        let cause = self.call(async move {
            held.lost().await;
            held.loss_cause().await.unwrap()
        });
        let text = cause.to_string();
        let named = CAUSES.into_iter().filter(|phrase| text.contains(phrase));
        assert_eq!(Vec::from_iter(named), causes, "{text}");
        (text, cause.kind())
    }
}

#[test]
fn dead_nodes_are_named() {
    let scene = Scene::new(5);
    let guard = scene.hold(|lock| lock);
    (0..3).for_each(|node| scene.world.server(node).kill());
    let (text, kind) = scene.assert_lost(guard.held(), &["connection refused"]);
    assert!(text.starts_with("3 of 5 nodes failed (memory-1"), "{text}");
    assert_eq!(
        (guard.loss(), kind),
        (Some(Loss::Expired), LossKind::Outage)
    );
}

#[test]
fn hung_nodes_are_named() {
    for (nodes, hung) in [(1, 1), (5, 3)] {
        let scene = Scene::new(nodes);
        let guard = scene.hold(|lock| lock);
        (0..hung).for_each(|node| scene.world.server(node).hang());
        let (_, kind) = scene.assert_lost(guard.held(), &["timed out"]);
        assert_eq!(kind, LossKind::Outage);
    }
}

#[test]
fn failing_nodes_are_named() {
    for (fault, phrase, kind) in [
        (FaultKind::Auth, "authentication failed", LossKind::Refused),
        (FaultKind::Loading, "loading its data", LossKind::Outage),
    ] {
        let scene = Scene::new(3);
        let guard = scene.hold(|lock| lock);
        (0..3).for_each(|node| scene.world.server(node).fail_with(fault));
        assert_eq!(scene.assert_lost(guard.held(), &[phrase]).1, kind);
    }
}

#[test]
fn slow_nodes_are_named() {
    let scene = Scene::new(3);
    let guard = scene.hold(|lock| lock);
    set_round_trip(&scene.world, ms(8_000));
    scene.assert_lost(guard.held(), &["timed out"]);
}

#[test]
fn nodes_without_a_vote_are_named() {
    let scene = Scene::new(5);
    // The nodes never confirm this key before their restart.
    (0..2).for_each(|node| scene.world.server(node).kill());
    let guard = scene.hold(|lock| lock);
    (0..2).for_each(|node| scene.world.server(node).restart_with_data());
    scene.world.server(2).kill();
    let (text, _) = scene.assert_lost(guard.held(), &["connection refused", "restarted"]);
    assert!(
        text.starts_with("3 of 5 nodes unusable: 2 restarted"),
        "{text}"
    );
}

/// The pauses begin before and during an extension, and end shortly or long after the deadline. A dead minority is not
/// to blame.
#[test]
fn own_pause_is_named() {
    for start in [1_000, 3_251, 3_252, 3_253, 3_301, 3_302] {
        for end in [9_900, 12_000, 25_000] {
            let scene = Scene::new(3);
            let guard = scene.hold(|lock| lock);
            scene.world.server(0).kill();
            run(&scene.world, ms(start - 50));
            let span = guard.remaining() + ms(end - 9_899);
            scene.world.freeze(scene.me.0, span);
            run(&scene.world, span);
            let (_, kind) = scene.assert_lost(guard.held(), &["this process was paused"]);
            assert_eq!(kind, LossKind::Paused);
        }
    }
}

#[test]
fn earlier_pause_is_not_blamed_for_an_outage() {
    let scene = Scene::new(3);
    let guard = scene.hold(|lock| lock);
    scene.world.freeze(scene.me.0, ms(8_000));
    run(&scene.world, ms(9_000));
    (0..2).for_each(|node| scene.world.server(node).kill());
    scene.assert_lost(guard.held(), &["connection refused"]);
}

#[test]
fn outage_that_ends_too_late_is_named() {
    let scene = Scene::new(3);
    let guard = scene.hold(|lock| lock);
    (0..3).for_each(|node| scene.world.server(node).hang());
    run(&scene.world, guard.remaining() - ms(1));
    (0..3).for_each(|node| scene.world.server(node).resume());
    scene.assert_lost(guard.held(), &["timed out"]);
}

#[test]
fn missing_extension_is_named_unless_the_holder_has_tried() {
    for (tries, phrase) in [(false, "auto_extend is off"), (true, "connection refused")] {
        let scene = Scene::new(3);
        let guard = scene.hold(|lock| lock.auto_extend(false));
        (0..2).for_each(|node| scene.world.server(node).kill());
        let held = guard.held();
        let _guard = scene.call(async move {
            assert!(!tries || guard.extend().await.is_err());
            guard
        });
        scene.assert_lost(held, &[phrase]);
    }
}

#[test]
fn max_hold_is_named() {
    let scene = Scene::new(3);
    let guard = scene.hold(|lock| lock.max_hold(TTL));
    scene.assert_lost(guard.held(), &["max_hold"]);
}

#[test]
fn clock_jump_is_named() {
    let scene = Scene::new(3);
    let guard = scene.hold(|lock| lock);
    (0..3).for_each(|node| scene.world.server(node).step_forward(2 * TTL));
    scene.assert_lost(guard.held(), &["clocks gained"]);
}

#[test]
fn deletion_is_named_at_an_extension_and_at_the_release() {
    for is_released in [false, true] {
        let scene = Scene::new(3);
        let guard = scene.hold(|lock| lock);
        (0..2).for_each(|node| scene.world.server(node).delete(JOB));
        let held = guard.held();
        if is_released {
            let lost = Err(ReleaseError::Lost(Loss::Deleted));
            assert_eq!(scene.call(guard.release()), lost);
        }
        scene.assert_lost(held, &["was deleted"]);
    }
}

#[test]
fn lost_data_is_named() {
    let scene = Scene::new(3);
    let guard = scene.hold(|lock| lock);
    scene.world.freeze(scene.me.0, ms(3_000));
    (0..3).for_each(|node| scene.world.server(node).restart_empty());
    let _rival = acquire(&scene.world, &process(&scene.world, TTL));
    scene.assert_lost(guard.held(), &["restarted"]);
}

#[test]
fn forced_release_is_named() {
    for is_own in [false, true] {
        let scene = Scene::new(3);
        let guard = scene.hold(|lock| lock);
        let other = process(&scene.world, TTL);
        let (who, client) = if is_own { scene.me.clone() } else { other };
        let force = async move { client.force_release(JOB).await.is_ok() };
        let force = scene.world.spawn(who, force);
        assert!(finish(&scene.world, &force, TTL));
        scene.assert_lost(guard.held(), &["by force"]);
    }
}

#[test]
fn released_ticket_is_named() {
    let scene = Scene::new(3);
    let (guard, client) = (scene.hold(|lock| lock), scene.me.1.clone());
    let attached = scene.call(async move {
        let ticket = guard.detach().await.unwrap();
        let attached = client.attach(&ticket).await.unwrap();
        client.release_ticket(&ticket).await.unwrap();
        attached
    });
    scene.assert_lost(attached.held(), &["released its ticket"]);
}

#[test]
fn set_has_the_cause_of_the_lock_that_it_lost() {
    let scene = Scene::new(3);
    let guard = scene.hold(|lock| Lock::all([scene.me.1.lock("a"), lock]));
    (0..3).for_each(|node| scene.world.server(node).delete(JOB));
    scene.assert_lost(guard.held(), &["was deleted"]);
}

/// The locks are shared, because the simulated server takes no longer for a batch than for one extension.
#[test]
fn overload_is_named() {
    let scene = Scene::new(3);
    let locks = (0..400).map(|number| scene.me.1.lock(number.to_string()).shared());
    let calls = locks.map(|lock| async move { lock.acquire().await.unwrap() });
    let guards = scene.call(futures::future::join_all(calls));
    (0..3).for_each(|node| scene.world.server(node).slow(ms(40)));
    run(&scene.world, 2 * TTL);
    let mut lost = guards.iter().filter(|guard| !guard.is_held());
    let held = lost
        .next()
        .expect("the nodes serve 250 extensions in a TTL")
        .held();
    let (_, kind) = scene.assert_lost(held, &["the client is overloaded"]);
    assert_eq!(kind, LossKind::Overloaded);
}

/// The command stops its job while the lock is still held.
#[test]
fn obstacle_is_known_before_the_deadline() {
    let scene = Scene::new(3);
    let guard = scene.hold(|lock| lock);
    (0..3).for_each(|node| scene.world.server(node).fail_with(FaultKind::Auth));
    run(&scene.world, ms(6_000));
    let held = guard.held();
    let (cause, obstacle) =
        scene.call(async move { (held.loss_cause().await, held.extension_obstacle().await) });
    assert!(cause.is_none());
    assert_eq!(obstacle.unwrap().kind(), LossKind::Refused);
}
