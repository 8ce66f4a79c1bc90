//! The duration of a try on a held lock while some nodes fail.

use std::time::Duration;

use quorumlock::testing::world::World;
use quorumlock::{AcquireError, FaultKind};

use crate::common::{JOB, acquire, finish, ms, process, run, world};

const TTL: Duration = ms(3_000);

/// The default `node_timeout` for this TTL.
const NODE_TIMEOUT: Duration = ms(150);

/// The time to connect to the slowest node and run a round.
const PROMPT: Duration = ms(14);

/// Tries the lock `count` times, asserts that each try fails, and returns their durations.
fn tries(world: &World, me: &(usize, quorumlock::Client), count: u32) -> Vec<Duration> {
    let one = |_| {
        let began = world.elapsed();
        let lock = me.1.lock(JOB);
        let task = world.spawn(me.0, async move { lock.try_acquire().await });
        let tried = finish(world, &task, TTL);
        let took = world.elapsed() - began;
        let expected = |error: &AcquireError| {
            matches!(
                error,
                AcquireError::Contended(_) | AcquireError::Unavailable(_)
            )
        };
        assert!(tried.as_ref().is_err_and(expected), "{tried:?}");
        run(world, ms(100));
        took
    };
    (0..count).map(one).collect()
}

#[test]
fn try_on_held_lock_does_not_wait_for_hung_node() {
    for (nodes, hung) in [(3, 1), (5, 1), (5, 2)] {
        let world = world(nodes);
        let (rival, me) = (process(&world, TTL), process(&world, TTL));
        let guard = acquire(&world, &rival);
        run(&world, ms(50));
        for node in 0..hung {
            world.server(node).hang();
        }
        let tries = tries(&world, &me, 20);
        assert!(guard.is_held());
        assert!(
            tries.iter().all(|&took| took <= PROMPT),
            "{hung} of {nodes}: {tries:?}"
        );
    }
}

/// Some nodes reject the client, and one hangs. The hung node's answer could decide whether the error is `Rejected`, so
/// the first try waits for it. Later tries must not wait again while the node is known to hang.
#[test]
fn only_first_try_waits_for_a_hung_node_if_other_nodes_deny_permission() {
    for (nodes, rejecting) in [(3, 1), (5, 2)] {
        let world = world(nodes);
        let (rival, me) = (process(&world, TTL), process(&world, TTL));
        let guard = acquire(&world, &rival);
        run(&world, ms(50));
        for node in 0..rejecting {
            world
                .server(nodes - 1 - node)
                .fail_next(FaultKind::Permission, 10_000);
        }
        let healthy = tries(&world, &me, 3);
        world.server(0).hang();
        let hanging = tries(&world, &me, 30);
        assert!(healthy.iter().all(|&took| took <= PROMPT), "{healthy:?}");
        let (first, others) = hanging.split_first().unwrap();
        assert!(*first <= NODE_TIMEOUT + ms(10), "{first:?}");
        // The later tries are fast, even while the client reconnects to the hung node.
        assert!(others.iter().all(|&took| took <= PROMPT), "{hanging:?}");
        drop(guard);
    }
}
