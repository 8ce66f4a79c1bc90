//! A server that is listed under two addresses counts only once towards a quorum (P11).

use std::time::Duration;

use quorumlock::testing::world::World;
use quorumlock::{AcquireError, FaultKind};

use crate::common::{JOB, acquire, finish, ms, process, run};

const TTL: Duration = ms(3_000);

/// The fifth address leads to the first server. Errors and `nodes` must report the fifth node as a duplicate.
#[test]
fn duplicate_address_has_no_vote_and_is_reported() {
    let world = World::with_twins(1, 5, true);
    let (rival, me) = (process(&world, TTL), process(&world, TTL));
    let guard = acquire(&world, &rival);
    run(&world, ms(50));
    let lock = me.1.lock(JOB);
    let mut tries = Vec::new();
    // Try twice, because the client learns the servers' identities only during the first try.
    for _ in 0..2 {
        let lock = lock.clone();
        let task = world.spawn(me.0, async move { lock.try_acquire().await });
        tries.push(finish(&world, &task, TTL));
        run(&world, ms(50));
    }
    match tries.pop().unwrap() {
        Err(AcquireError::Contended(attempt)) => {
            let last = &attempt.votes()[4].vote;
            assert_eq!(last.fault(), Some(FaultKind::Duplicate), "{last:?}");
        }
        other => panic!("{other:?}"),
    }
    let task = world.spawn(me.0, async move { me.1.nodes().await });
    let nodes = finish(&world, &task, ms(100));
    let why = nodes[4].state().why().expect("a reason").to_string();
    assert!(why.contains("the same server as"), "{why}");
    assert!(nodes[..4].iter().all(|node| node.votes()), "{nodes:?}");
    assert!(guard.is_held());
}
