//! Node state transitions, as `Client::nodes` reports them.

use std::time::{Duration, Instant};

use quorumlock::{Client, FaultKind, NodeState};

use support::nodes::{MS, SLACK, client, settings};
use support::{Cluster, Proxy, Server, median};

/// The node timeout. It is long enough for a busy machine, and short enough to keep the tests fast.
const NODE_TIMEOUT: Duration = Duration::from_millis(300);

/// The deadline for a recovered node to become ready again.
const BACK: Duration = Duration::from_secs(1);

async fn cycle(client: &Client) -> Duration {
    let begin = Instant::now();
    let guard = client.lock("job").acquire().await.expect("a quorum");
    let took = begin.elapsed();
    guard.release().await.expect("a quorum");
    took
}

/// Polls until the node's state satisfies `fits`, and returns how long that took.
async fn becomes(client: &Client, node: usize, fits: impl Fn(&NodeState) -> bool) -> Duration {
    let begin = Instant::now();
    loop {
        let nodes = client.nodes().await;
        if fits(nodes[node].state()) {
            return begin.elapsed();
        }
        assert!(begin.elapsed() < BACK + SLACK, "still {}", nodes[node]);
        tokio::time::sleep(2 * MS).await;
    }
}

#[tokio::test]
async fn stopped_node_adds_no_latency_and_recovers() {
    let cluster = Cluster::start(5);
    let client = client(settings(cluster.urls()).node_timeout(NODE_TIMEOUT));
    let is_ready = |state: &NodeState| *state == NodeState::Ready;
    cycle(&client).await;
    for node in 0..5 {
        becomes(&client, node, is_ready).await;
    }
    cluster[0].pause();
    cycle(&client).await;
    becomes(&client, 0, |state| !is_ready(state)).await;
    let nodes = client.nodes().await;
    assert!(!nodes[0].votes() && nodes[1..].iter().all(|node| node.votes()));
    let mut costs = Vec::new();
    for _ in 0..20 {
        costs.push(cycle(&client).await);
    }
    // If the client waited for the stopped node, every acquire would take a whole node timeout.
    assert!(median(&costs) < NODE_TIMEOUT / 3, "{costs:?}");
    cluster[0].resume();
    let back = becomes(&client, 0, is_ready).await;
    assert!(back < BACK, "{back:?}");
}

#[tokio::test]
async fn unusable_nodes_are_excluded_with_a_reason() {
    let cluster = Cluster::with(4, |index, server| match index {
        3 => server.args(["--requirepass", "right"]),
        _ => server,
    });
    let port = cluster[0].port().to_string();
    let replicaof = ["--replicaof", "127.0.0.1", port.as_str()];
    let replica = Server::builder().args(replicaof).start();
    let again = Proxy::in_front_of(cluster[1].port());
    let mut urls = cluster.urls();
    urls[3] = format!("redis://:wrong@127.0.0.1:{}", cluster[3].port());
    urls.extend([replica.url(), again.url()]);
    let client = client(settings(urls));
    // The quorum is four of the six nodes, but only three are usable.
    let refused = client.lock("job").try_acquire().await;
    assert!(refused.is_err());
    let reasons = [
        (3, FaultKind::Auth),
        (4, FaultKind::ReadOnly),
        (5, FaultKind::Duplicate),
    ];
    for (node, kind) in reasons {
        let excluded = |state: &NodeState| {
            let why = state.why().map(|why| why.kind());
            matches!(state, NodeState::Excluded { .. }) && why == Some(kind)
        };
        becomes(&client, node, excluded).await;
    }
    let votes = client.nodes().await;
    let votes: Vec<_> = votes.iter().map(|node| node.votes()).collect();
    assert_eq!(votes, [true, true, true, false, false, false]);
}
