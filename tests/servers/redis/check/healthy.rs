//! Tests of `Client::check` on healthy nodes.

use std::collections::BTreeSet;
use std::time::Duration;

use quorumlock::{Client, NodeState};

use super::common::{check, name, patient, settings};
use support::Cluster;

#[tokio::test]
async fn healthy_nodes_have_no_findings() {
    let cluster = Cluster::start(5);
    let report = check(patient(cluster.urls())).await;
    assert!(report.good, "{report}");
    assert_eq!(report.quorum, 3);
    assert_eq!((report.votes, report.may_fail), (5, 2));
    let second = Duration::from_secs(1);
    assert!(report.clock_spread.is_some_and(|spread| spread < second));
    let text = report.to_string();
    let mut processes = BTreeSet::new();
    for (node, server) in report.nodes.iter().zip(cluster.iter()) {
        assert_eq!(node.name, name(server));
        assert!(text.contains(&node.name), "{text}");
        assert!(node.votes && node.fault.is_none(), "{report}");
        assert_eq!(node.state, NodeState::Ready);
        let info = server.probe().info("server");
        assert_eq!(node.run_id.as_ref(), info.get("run_id"));
        processes.insert(node.run_id.clone());
        let valkey = info.get("valkey_version");
        let product = if valkey.is_some() { "Valkey" } else { "Redis" };
        assert_eq!(node.product.as_deref(), Some(product));
        assert_eq!(node.version.as_ref(), valkey.or(info.get("redis_version")));
        assert_eq!(node.follows, None);
        assert!(node.uptime.is_some_and(|uptime| uptime < 600 * second));
        assert_eq!((node.aof, node.rdb), (Some(false), Some(false)));
        assert_eq!(node.eviction_policy.as_deref(), Some("noeviction"));
        assert!(node.missing_permissions.is_empty(), "{report}");
        assert!(node.round_trips >= 3, "{report}");
        assert!(node.p50 <= node.p99 && node.p99.is_some(), "{report}");
        let clock = node.clock.expect("TIME was answered");
        // All servers share this machine's clock, so the true offset is zero.
        assert!(
            clock.offset_ms.abs() <= clock.offset_doubt_ms + 100.0,
            "{report}"
        );
    }
    assert_eq!(processes.len(), 5);
}

#[tokio::test]
async fn check_does_not_disturb_a_held_lock() {
    let cluster = Cluster::start(3);
    let ttl = Duration::from_secs(4);
    let config = settings(cluster.urls()).max_ttl(ttl).ttl(ttl);
    let client = Client::with_config(config).expect("usable settings");
    let guard = client.lock("job").acquire().await.expect("a free lock");
    let (one, other) = tokio::join!(client.check(), client.check());
    assert!(guard.is_held());
    guard.release().await.expect("a quorum");
    for report in [one, other] {
        assert_eq!(report.votes, 3, "{report}");
        let seen: Vec<_> = report.nodes.iter().map(|node| &node.state).collect();
        assert_eq!(seen, [&NodeState::Ready; 3], "{report}");
    }
}

/// Runs the check on an executor other than tokio.
#[test]
fn check_needs_no_tokio_runtime() {
    let cluster = Cluster::start(1);
    let client = Client::with_config(patient(cluster.urls())).expect("usable settings");
    let report = futures::executor::block_on(client.check());
    assert_eq!(report.votes, 1, "{report}");
    assert!(report.good, "{report}");
}
