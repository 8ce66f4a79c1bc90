//! A node that keeps answering, but serves less than it is sent. `tests/sim/steady` has all the loads and faults.

use support::nodes::{MS, TTL};
use support::slow_node::SlowNode;

/// Without a bound, the node would be ten seconds behind by then, and the lock would end with its TTL.
#[tokio::test]
async fn slow_node_is_still_a_reserve() {
    let mut site = SlowNode::start().await;
    site.load_until(20_000 * MS, || false).await;
    let guard = site.client.lock("job").acquire().await;
    let guard = guard.expect("a free lock");
    site.load_until(200 * MS, || false).await;

    site.cluster[3].kill();
    site.cluster[4].kill();
    site.load_until(TTL + 2_000 * MS, || !guard.is_held()).await;
    assert!(guard.is_held(), "{:?}", site.client.nodes().await);
}
