//! The other tests rely on the check of the invariants, so it must notice a broken one.

use super::*;

#[test]
#[should_panic(expected = "each lease, round and sleep has a timer")]
fn lease_without_a_timer_is_noticed() {
    let mut scene = Scene::new();
    let _won = scene.held();
    scene.engine.common.timers = Default::default();
    scene.engine.check_invariants();
}
