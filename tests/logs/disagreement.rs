//! Clients whose settings endanger exclusion warn once each.

use std::time::Duration;

use quorumlock::Client;
use quorumlock::testing::Cluster;
use support::eventually_async;
use support::nodes::SLACK;

use super::alert_table::Alert;
use super::capture::Log;

#[tokio::test(start_paused = true)]
async fn other_max_ttl_is_logged_once_by_each_client() {
    let log = Log::start();
    let cluster = Cluster::with_tokio_clock(3);
    let mut guards = Vec::new();
    for max_ttl in [17, 43] {
        let config = cluster.config().max_ttl(Duration::from_secs(max_ttl));
        let lock = cluster
            .client_with(config)
            .unwrap()
            .lock(format!("differs-{max_ttl}"));
        guards.push(lock.max_hold(Duration::from_secs(60)).await.unwrap());
    }
    for guard in &guards {
        guard.lost().await;
    }
    // A client's lines are written in order, so all others precede the one about its loss.
    tokio::time::resume();
    assert!(eventually_async(10 * SLACK, || log.count(&["lock lost", "differs-"]) == 2).await);
    assert_eq!(
        log.alerts(Alert::Disagreement, &["max_ttl is 17s here, but 43s"]),
        1
    );
    assert_eq!(
        log.alerts(Alert::Disagreement, &["max_ttl is 43s here, but 17s"]),
        1
    );
}

#[tokio::test]
async fn other_list_of_nodes_is_logged() {
    let log = Log::start();
    let cluster = support::Cluster::start(5);
    let urls = cluster.urls();
    // Three of the five nodes are a majority that has nothing in common with two of the first three.
    let clients = [&urls[..], &urls[..3]].map(|urls| Client::open(urls).unwrap());
    for client in &clients {
        client.lock("job").run(async |_held| ()).await.unwrap();
    }
    let ours = format!("{}] here", cluster[2].port());
    assert!(eventually_async(10 * SLACK, || log.warnings(&["nodes is [", &ours]) == 1).await);
}
