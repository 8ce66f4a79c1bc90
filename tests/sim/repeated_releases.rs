//! Waiting for the releases that a client repeats, as the command does before it exits.

use crate::common::{JOB, acquire, finish, heal, ms, process, run, world};

#[test]
fn wait_for_a_failed_release_ends_when_the_nodes_return() {
    let world = world(3);
    let me = process(&world, ms(30_000));
    let guard = acquire(&world, &me);
    run(&world, ms(50));
    (0..2).for_each(|node| world.server(node).kill());
    finish(&world, &world.spawn(me.0, guard.release()), ms(2_000)).unwrap_err();

    let client = me.1.clone();
    let released = world.spawn(me.0, async move { client.await_releases().await });
    run(&world, ms(1_000));
    assert!(!released.has_ended());
    heal(&world);
    assert!(finish(&world, &released, ms(10_000)));
    assert!(world.cluster().holders(JOB).iter().all(|nodes| *nodes < 2));
}
