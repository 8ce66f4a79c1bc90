//! When an error blames another client's list of nodes (P42).

use super::other_lists::{old_list, record};
use super::*;

/// A holder of our own list has its key on the other list's nodes too.
#[test]
fn other_list_is_blamed_only_if_the_round_had_a_majority() {
    for (occupied, is_blamed) in [(0..2, true), (0..5, false)] {
        let ours = record("ours", "a= b= c= d= e=", ms(0));
        let mut scene = Scene::connected_with(|config| {
            config.names = ["a", "b", "c", "d", "e"].map(Arc::from).into();
            config.shared = Some(ours[0].settings().clone());
        });
        let mut outcome = scene.acquire(Wait::For(ms(0)));
        scene.run(ms(200), |node, op| match op {
            Op::Admin(_) => {
                let entries = if node < 3 {
                    old_list(ms(0))
                } else {
                    Vec::new()
                };
                Reply::Admin(Box::new(Ok(AdminReply::Settings(entries))))
            }
            _ if occupied.contains(&node) => held_for(ms(60_000))(node, op),
            _ => took(node, op),
        });
        let error = outcome.try_recv().unwrap().map(drop).unwrap_err();
        let blames = error.to_string().contains("another client's list");
        assert_eq!(blames, is_blamed, "{error}");
    }
}
