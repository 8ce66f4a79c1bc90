//! Five real nodes, of which the first serves half of a load that goes on.

use std::time::{Duration, Instant};

use quorumlock::Client;

use crate::nodes::{MS, SLACK, client, settings};
use crate::{Cluster, Proxy};

/// The load takes a lock in each such interval, and sends a node about 450 bytes for it.
const INTERVAL: Duration = Duration::from_millis(20);

const BYTES_A_SECOND: u32 = 11_000;

pub struct SlowNode {
    pub cluster: Cluster,
    /// The way to the first node.
    pub proxy: Proxy,
    pub client: Client,
    calls: u64,
}

impl SlowNode {
    /// Connects a client with a node timeout of half a second, and then throttles the first node.
    pub async fn start() -> SlowNode {
        let cluster = Cluster::start(5);
        let proxy = Proxy::in_front_of(cluster[0].port());
        let mut urls = cluster.urls();
        urls[0] = proxy.url();
        let client = client(settings(urls).node_timeout(500 * MS));
        drop(client.lock("first").acquire().await.expect("a free lock"));
        // The handshake should not count towards the backlog.
        let limit = Instant::now() + SLACK;
        while !client.nodes().await[0].votes() && Instant::now() < limit {
            tokio::time::sleep(INTERVAL).await;
        }
        proxy.throttle(BYTES_A_SECOND);
        SlowNode {
            cluster,
            proxy,
            client,
            calls: 0,
        }
    }

    /// Takes and releases free locks until `is_done` or for `limit`, and returns whether it was done. A busy machine does
    /// not lower the load: calls that are late follow each other at once.
    pub async fn load_until(&mut self, limit: Duration, mut is_done: impl FnMut() -> bool) -> bool {
        let (end, mut ticks) = (Instant::now() + limit, tokio::time::interval(INTERVAL));
        while Instant::now() < end {
            if is_done() {
                return true;
            }
            ticks.tick().await;
            self.calls += 1;
            let lock = self.client.lock(format!("order:{}", self.calls));
            drop(lock.acquire().await.expect("a free lock"));
        }
        false
    }
}
