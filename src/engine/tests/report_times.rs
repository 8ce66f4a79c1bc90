//! When labels and reports are written.

use super::reports::{labelled, on_a_database, on_redis, reported, stored};
use super::*;

/// Labels take about a twentieth of a store's time, however slow it is.
#[test]
fn slow_store_gets_a_long_pause_between_labels() {
    let mut scene = on_a_database();
    let _held = scene.hold_many(20);
    scene.run(ms(2900), stored);
    scene.after(ms(100));
    let first = scene.requests();
    assert_eq!(labelled(&first), [16]);
    scene.after(ms(40));
    scene.answer(&first, stored);
    assert_eq!(labelled(&scene.run(ms(700), stored)), [0; 0]);
    assert_eq!(labelled(&scene.run(ms(200), stored)), [4]);
}

/// The driver sleeps until the engine's next timeout, and a waiter has few other reasons to wake it.
#[test]
fn sleeping_client_wakes_to_report_a_long_wait() {
    let mut scene = on_redis();
    let began = scene.now();
    let _outcome = scene.acquire(Wait::Forever);
    // This keeps the waiter's own checks from coinciding with the report.
    scene.after(ms(7));
    scene.serve(held_for(ms(60_000)));
    let reported_after = (0..1000).find_map(|_| {
        let due = scene.engine.next_timeout()?;
        scene.after(due.since(scene.now()));
        let reports = reported(&scene.serve(held_for(ms(60_000))));
        (!reports.is_empty()).then(|| scene.now().since(began))
    });
    assert_eq!(reported_after, Some(ms(10_000)));
}
