//! How long a client's first round waits for the nodes that have not connected yet (P10).

use super::*;

/// Four of five nodes are empty. The fifth is only distant, and its old data shows that they have forgotten leases.
#[test]
fn new_set_waits_a_node_timeout_for_its_missing_node() {
    for (has_old_node, expected) in [(true, ""), (false, "GGGG")] {
        let mut scene = Scene::with_config(|config| {
            config.guard = RestartGuard::Auto;
            config.names = ["a", "b", "c", "d", "e"].map(Arc::from).into();
        });
        let _outcome = scene.acquire(Wait::Forever);
        scene.after(ms(1));
        for node in 0..4 {
            let empty = NodeIdentity {
                data_age: ms(0),
                founded: ms(0),
                ..identity(node)
            };
            scene.event(node, Event::Ready(empty.into()));
        }
        scene.after(ms(49));
        assert_eq!(kinds(&scene.requests()), "");
        if has_old_node {
            scene.connect(4);
        }
        scene.after(ms(1));
        assert_eq!(kinds(&scene.requests()), expected);
    }
}
