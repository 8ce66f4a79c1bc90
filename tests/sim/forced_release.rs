//! A confirmed forced release is final, because of its tombstone (P6).

use std::time::Duration;

use quorumlock::testing::world::{ProcessId, Server, World};
use quorumlock::{Client, Config, Guard, Lock, Loss};

use crate::common::{
    JOB, assert_clean, connected, finish, heal, ms, process, run, settings, world,
};

const TTL: Duration = ms(9_000);

/// A kind of holder.
#[derive(Clone, Copy, Debug)]
enum Kind {
    Writer,
    Reader,
    Downgraded,
    Attached,
    PlainKeys,
    NoFencing,
}

const KINDS: [Kind; 6] = [
    Kind::Writer,
    Kind::Reader,
    Kind::Downgraded,
    Kind::Attached,
    Kind::PlainKeys,
    Kind::NoFencing,
];

const FAULTS: [fn(&Server); 3] = [
    |server| server.kill(),
    |server| server.hang(),
    |server| server.restart_empty(),
];

impl Kind {
    fn config(self, world: &World) -> Config {
        settings(world, TTL)
            .plain_keys(matches!(self, Kind::PlainKeys))
            .fencing(!matches!(self, Kind::NoFencing))
    }

    /// Takes the lock in a new process.
    fn hold(self, world: &World) -> Guard {
        let (me, client) = connected(world, self.config(world));
        let task = world.spawn(me, async move {
            let lock = client.lock(JOB);
            let lock = if let Kind::Reader = self {
                lock.shared()
            } else {
                lock
            };
            let mut guard = lock.acquire().await.unwrap();
            match self {
                Kind::Downgraded => guard.downgrade().await.unwrap(),
                Kind::Attached => {
                    guard = client.attach(&guard.detach().await.unwrap()).await.unwrap()
                }
                _ => {}
            }
            guard
        });
        let guard = finish(world, &task, TTL);
        run(world, ms(50));
        guard
    }
}

fn force(world: &World, (process, client): &(ProcessId, Client)) {
    let client = client.clone();
    let task = world.spawn(*process, async move { client.force_release(JOB).await });
    assert!(finish(world, &task, TTL).expect("a quorum").was_held);
}

/// Runs `remove` on a held lock while two nodes are down. They then return with their keys, and node 4 meets `fault`
/// before the holder's next extension. A release of readers is confirmed only by all nodes, so for them three nodes
/// restart empty instead.
fn remove_between_faults(
    kind: Kind,
    fault: fn(&Server),
    remove: fn(&World, &(ProcessId, Client)),
) -> (World, Guard) {
    let world = world(5);
    let operator = connected(&world, kind.config(&world));
    let guard = kind.hold(&world);
    if let Kind::Reader | Kind::Downgraded = kind {
        remove(&world, &operator);
        (0..3).for_each(|node| world.server(node).restart_empty());
    } else {
        (0..2).for_each(|node| world.server(node).kill());
        run(&world, ms(100));
        remove(&world, &operator);
        (0..2).for_each(|node| world.server(node).heal());
    }
    run(&world, ms(1_000));
    fault(&world.server(4));
    (world, guard)
}

#[test]
fn release_survives_a_second_fault() {
    for kind in KINDS {
        for (number, fault) in FAULTS.into_iter().enumerate() {
            let (world, guard) = remove_between_faults(kind, fault, force);
            run(&world, TTL / 3);
            assert_eq!(
                guard.loss(),
                Some(Loss::Deleted),
                "{kind:?}, fault {number}"
            );
            heal(&world);
            run(&world, TTL * 2);
            assert_clean(&world, "long after the loss");
            world.end();
        }
    }
}

/// The counterexample, and the harmless event of the same kind: the same keys are evicted instead. The holder sees the
/// same replies as after a release without a tombstone, and keeps its lock.
#[test]
fn without_a_tombstone_the_lock_is_restored() {
    let evict = |world: &World, _: &_| (2..5).for_each(|node| world.server(node).delete(JOB));
    for fault in [FAULTS[0], FAULTS[2]] {
        let (world, guard) = remove_between_faults(Kind::Writer, fault, evict);
        run(&world, TTL * 2);
        assert_eq!(guard.loss(), None);
        world.end();
    }
}

/// The holder's quorum consists of the two nodes that the release has missed and one that has restarted empty. It is
/// complete long before a tombstone is read.
#[test]
fn late_tombstone_ends_a_renewed_lease() {
    let (world, guard) = remove_between_faults(Kind::Writer, |_| {}, force);
    (2..4).for_each(|node| world.server(node).hang());
    world.server(4).restart_empty();
    run(&world, TTL * 2);
    assert_eq!(guard.loss(), None, "every node with a tombstone has failed");
    world.server(2).resume();
    run(&world, TTL / 2);
    assert_eq!(guard.loss(), Some(Loss::Deleted));
}

/// Later holders, who are forced too, neither hide the tombstone of a paused one nor overwrite it.
#[test]
fn tombstone_outlasts_later_holders() {
    for kind in [Kind::Writer, Kind::Reader] {
        let world = world(5);
        let operator = process(&world, TTL);
        let first = kind.hold(&world);
        force(&world, &operator);
        let _second = kind.hold(&world);
        force(&world, &operator);
        let third = kind.hold(&world);
        // Without a tombstone, the first holder would take the missing keys for a loss of data.
        (0..2).for_each(|node| world.server(node).restart_empty());
        run(&world, TTL / 3);
        assert_eq!(first.loss(), Some(Loss::Deleted), "{kind:?}");
        assert_eq!(third.loss(), None, "{kind:?}");
        world.end();
    }
}

#[test]
fn every_reader_is_named() {
    let world = world(3);
    let (operator, (me, client)) = (process(&world, TTL), process(&world, TTL));
    let share = |lock: Lock| async move { lock.shared().acquire().await.unwrap() };
    let readers = futures::future::join_all((0..150).map(move |_| share(client.lock(JOB))));
    let readers = finish(&world, &world.spawn(me, readers), TTL);
    run(&world, ms(50));
    force(&world, &operator);
    (0..2).for_each(|node| world.server(node).restart_empty());
    run(&world, TTL / 2);
    assert!(
        readers
            .iter()
            .all(|reader| reader.loss() == Some(Loss::Deleted))
    );
}

/// The tombstone names one owner, so the next holder restores its evicted key beside it.
#[test]
fn tombstone_costs_the_next_holder_nothing() {
    for kind in [Kind::Writer, Kind::Reader] {
        let world = world(5);
        let operator = process(&world, TTL);
        let _forced = kind.hold(&world);
        force(&world, &operator);
        let next = kind.hold(&world);
        world.server(0).delete(JOB);
        (3..5).for_each(|node| world.server(node).kill());
        run(&world, TTL * 2);
        assert_eq!(next.loss(), None, "{kind:?}");
        assert!(world.server(0).time_left(JOB).is_some(), "{kind:?}");
        world.end();
    }
}
