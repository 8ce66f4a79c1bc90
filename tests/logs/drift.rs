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
    let warnings = |node, remedy| log.alerts(Alert::ClockGained, &[node, remedy]);
    assert!(eventually(Duration::from_secs(10), || warnings(
        "memory-5",
        "drift.margin"
    ) == 1));
    assert_eq!(warnings("memory-4", "drift.factor = 0.05"), 2);
    assert!(guard.is_held());
}
