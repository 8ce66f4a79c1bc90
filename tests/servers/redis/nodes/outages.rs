//! Locking while nodes are dead or silent. The tests run 20 cycles, or 100 in the full tier. Latency under these faults
//! is measured by the benchmarks.

use std::time::Instant;

use quorumlock::{AcquireError, FaultKind};

use support::nodes::{MS, NODE_TIMEOUT, SLACK, Said, client, client_of, count, said, settings};
use support::{Cluster, Proxy, pick};

#[tokio::test]
async fn locks_work_with_two_of_five_nodes_dead() {
    let cluster = Cluster::start(5);
    cluster[0].kill();
    let mut urls = cluster.urls();
    urls[1] = "redis://n2..invalid:6379".into();
    let client = client(settings(urls));
    for cycle in 0..pick(20, 100) {
        let guard = client.lock("job").acquire().await;
        let guard = guard.unwrap_or_else(|error| panic!("cycle {cycle}: {error}"));
        guard.extend().await.expect("three nodes extend");
        guard.release().await.expect("three nodes release");
    }

    // A third node fails. Every try must end within the node timeout and name the missing nodes.
    cluster[2].kill();
    for _ in 0..pick(5, 20) {
        let begin = Instant::now();
        let error = client.lock("job").try_acquire().await;
        let error = error.expect_err("no quorum");
        assert!(begin.elapsed() < NODE_TIMEOUT + SLACK, "{error}");
        assert!(matches!(error, AcquireError::Unavailable(_)), "{error}");
        let unresolved = Said::Failed(FaultKind::Unresolved);
        assert_eq!(said(&error)[1], unresolved, "{error}");
    }

    // The third node restarts, and the same client must get a lock again. On an idle machine that takes less than a
    // second.
    cluster[2].restart_empty();
    let begin = Instant::now();
    let guard = client.lock("job").acquire().await.expect("a quorum again");
    assert!(begin.elapsed() < 1000 * MS + SLACK, "{:?}", begin.elapsed());
    drop(guard);
}

#[tokio::test]
async fn client_can_be_created_while_all_nodes_are_down() {
    let cluster = Cluster::start(3);
    cluster.iter().for_each(|server| server.kill());
    let client = client_of(&cluster);
    let error = client.lock("job").try_acquire().await;
    let error = error.expect_err("all nodes are down");
    let refused = Said::Failed(FaultKind::ConnectionRefused);
    assert!(count(&said(&error), refused) >= 2, "{error}");
    cluster.iter().for_each(|server| server.restart_empty());
    let guard = client.lock("job").acquire().await;
    assert!(guard.expect("all nodes are back").is_held());
}

/// Puts proxies in front of the first two of five servers, and returns them with a client for all five.
fn partly_proxied(cluster: &Cluster) -> (Vec<Proxy>, quorumlock::Client) {
    let proxies = Proxy::in_front_of_all(cluster.ports().into_iter().take(2));
    let mut urls = cluster.urls();
    for (url, proxy) in urls.iter_mut().zip(&proxies) {
        *url = proxy.url();
    }
    (proxies, client(settings(urls)))
}

#[tokio::test]
async fn silent_nodes_hold_up_neither_acquire_nor_release() {
    let cluster = Cluster::start(5);
    let (proxies, client) = partly_proxied(&cluster);
    proxies.iter().for_each(Proxy::blackhole);
    // If the client waited for the silent nodes, each cycle would take two node timeouts.
    let cycles = pick(20, 100);
    let begin = Instant::now();
    for cycle in 0..cycles {
        let guard = client.lock("job").acquire().await;
        let guard = guard.unwrap_or_else(|error| panic!("cycle {cycle}: {error}"));
        guard.release().await.expect("three nodes release");
    }
    let whole = begin.elapsed();
    assert!(whole < cycles * NODE_TIMEOUT, "{cycles} cycles: {whole:?}");
}
