//! Half-open connections: the peer is gone, but the socket was never closed.

use std::time::{Duration, Instant};

use support::nodes::{MS, SLACK, brisk, client, stored};
use support::{Cluster, Proxy, eventually_async};

const NODE_TIMEOUT: Duration = Duration::from_millis(300);

/// The client abandons a connection at the latest when its oldest request has waited for five node timeouts.
const NOTICED: Duration = Duration::from_millis(5 * 300);

/// The open connections to two of three nodes go silent. The network recovers before the client notices, but the old
/// sockets stay dead, so the client must replace them.
#[tokio::test]
async fn half_open_connection_is_replaced() {
    let cluster = Cluster::start(3);
    let proxies = Proxy::in_front_of_all(cluster.ports().into_iter().take(2));
    let mut urls = cluster.urls();
    for (url, proxy) in urls.iter_mut().zip(&proxies) {
        *url = proxy.url();
    }
    let client = client(brisk(urls).node_timeout(NODE_TIMEOUT));
    let probe = cluster.probe();
    // Wait until all three nodes have the key, which shows that all are connected. A node that connected late gets the
    // key with the next extension.
    let warm = client.lock("warm").acquire().await.expect("a free lock");
    assert!(eventually_async(SLACK, || stored(&probe, "warm") == 3).await);
    warm.release().await.expect("a quorum");

    proxies.iter().for_each(Proxy::blackhole);
    let lost = client.lock("job").try_acquire().await;
    lost.expect_err("one node of three");
    let well = Instant::now();
    proxies.iter().for_each(Proxy::heal);
    let limit = NOTICED + 1000 * MS + SLACK;
    let guard = client.lock("job").wait(limit).acquire().await;
    assert!(guard.expect("the nodes are back").is_held());
    assert!(well.elapsed() < limit, "{:?}", well.elapsed());
}
