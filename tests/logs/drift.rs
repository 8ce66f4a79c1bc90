//! A running client warns of a clock that uses over half of the drift allowance, or exceeds it.

use std::time::Duration;

use quorumlock::testing::Cluster;
use support::eventually;

use super::alert_table::Alert;
use super::capture::Log;

#[tokio::test(start_paused = true)]
async fn drift_is_logged_once_and_only_over_half() {
    let log = Log::start();
    let cluster = Cluster::with_tokio_clock(3);
    cluster.node(0).run_fast(4_900);
    cluster.node(1).run_fast(-7_000);
    let guard = cluster.client().lock("drifting").acquire().await.unwrap();
    tokio::time::sleep(Duration::from_secs(60)).await;
    // Lines are written in order, so a last warning shows that the earlier ones have arrived.
    cluster.node(2).run_fast(7_000);
    tokio::time::sleep(Duration::from_secs(20)).await;
    let warnings = |node| log.alerts(Alert::Drift, &[node]);
    assert!(eventually(Duration::from_secs(10), || warnings("memory-3") == 1));
    assert_eq!((warnings("memory-1"), warnings("memory-2")), (0, 1));
    assert!(guard.is_held());
}

#[tokio::test(start_paused = true)]
async fn gain_is_logged_once_a_minute() {
    let log = Log::start();
    let cluster = Cluster::with_tokio_clock(5);
    cluster.node(3).run_fast(45_000);
    let guard = cluster.client().lock("gaining").acquire().await.unwrap();
    tokio::time::sleep(Duration::from_secs(90)).await;
    // Lines are written in order, so a last warning shows that the earlier ones have arrived.
    cluster.node(4).run_fast(45_000);
    tokio::time::sleep(Duration::from_secs(10)).await;
    let warnings = |node| log.alerts(Alert::ClockGained, &[node]);
    assert!(eventually(Duration::from_secs(10), || warnings("memory-5") == 1));
    assert_eq!(warnings("memory-4"), 2);
    assert!(guard.is_held());
}

/// All clients must change a drift setting together, so the first value that they are given has to suffice.
#[tokio::test(start_paused = true)]
async fn only_proposal_for_drift_ends_the_warnings() {
    let log = Log::start();
    // No other test has nodes with these numbers, so the warnings about them are this test's.
    let cluster = Cluster::with_tokio_clock(8);
    let warnings = |node, words| log.warnings(&[node, words]);
    cluster.node(5).run_fast(50_000);
    let client = cluster.client();
    let guard = client.lock("before").acquire().await.unwrap();
    tokio::time::sleep(Duration::from_secs(30)).await;
    let is_advised = || log.alerts(Alert::ClockGained, &["memory-6", "check --drift"]) == 1;
    assert!(eventually(Duration::from_secs(10), is_advised));
    assert_eq!(warnings("memory-6", "drift.factor ="), 0);
    assert_eq!(warnings("memory-6", "drift.margin ="), 0);
    let report = client.check_drift(Duration::from_secs(10)).await.unwrap();
    assert_eq!(report.config, ["drift.factor = 0.11"]);
    drop(guard);

    let cluster = Cluster::with_tokio_clock(8);
    cluster.node(6).run_fast(50_000);
    let config = cluster.config().drift_factor(0.11);
    let client = cluster.client_with(config).unwrap();
    let guard = client.lock("after").acquire().await.unwrap();
    tokio::time::sleep(Duration::from_secs(90)).await;
    let report = client.check_drift(Duration::from_secs(10)).await.unwrap();
    assert!(report.good && report.config.is_empty(), "{report}");
    // Lines are written in order, so a last warning shows that the earlier ones have arrived.
    cluster.node(7).run_fast(150_000);
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert!(eventually(Duration::from_secs(10), || warnings(
        "memory-8", "clock"
    ) > 0));
    assert_eq!(warnings("memory-7", "clock"), 0);
    assert!(guard.is_held());
}
