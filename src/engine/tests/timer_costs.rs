//! How much memory a lock's timers take.

use super::*;
use crate::engine::common::Due;

/// No sweep drops a copy of a timer that is still needed, so each call would take memory until the next extension.
#[test]
fn tries_for_a_held_lock_add_no_timers() {
    let timers_after = |tries: usize| {
        let mut scene = Scene::new();
        let _won = scene.held();
        // The round's timer fires, so the next one is that of the extension.
        scene.after(ms(100));
        for _ in 0..tries {
            assert!(scene.acquire(Wait::For(ms(0))).try_recv().unwrap().is_err());
        }
        let timers = std::iter::from_fn(|| scene.engine.common.timers.due(Instant::FAR));
        timers.filter(|it| matches!(it.1, Due::Lock(_))).count()
    };
    assert_eq!(timers_after(100), timers_after(0));
}
