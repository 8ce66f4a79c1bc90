//! Which nodes get the client's shared settings.

use super::other_lists::record;
use super::*;

/// A connection would keep the announcement until it is ready again, and by then the server may be another process.
#[test]
fn disconnected_node_gets_no_announcement() {
    let ours = record("ours", "a= b= c=", ms(0))[0].settings().clone();
    let mut scene = Scene::connected_with(|config| config.shared = Some(ours));
    scene.event(1, Event::Disconnected(refused()));
    let _outcome = scene.acquire(Wait::Forever);
    let mut requests = scene.requests();
    requests.retain(|(_, request)| matches!(request.op, Op::Admin(AdminOp::Settings(_))));
    assert_eq!(Vec::from_iter(requests.iter().map(|it| it.0)), [0, 2]);
}
