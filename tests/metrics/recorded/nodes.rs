//! Metrics of the nodes: round trips, failures, states, and the size of each write.

use std::sync::atomic::Ordering;

use futures::executor::block_on;
use futures::future::join_all;
use quorumlock::testing::Cluster;
use quorumlock::{AcquireError, Client, Config, FaultKind, RestartGuard};

use super::recorder::{BROKEN, Meters, STALL};
use super::{MS, client, manual_cluster};

fn state(node: usize, state: &str) -> String {
    format!("quorumlock_node_state{{node=memory-{node}:6379,state={state}}}")
}

fn failures(node: usize, kind: &str) -> String {
    format!("quorumlock_node_failures_total{{kind={kind},node=memory-{node}:6379}}")
}

/// Two clients contend for a lock while one node is down. The metrics must show the waits, the holds, the refusals and
/// the failed node separately.
#[test]
fn metrics_separate_contention_from_a_node_outage() {
    let meters = Meters::start();
    let (clock, cluster) = manual_cluster();
    let holder = client(&cluster, |config| config.auto_extend(false));
    let rival = client(&cluster, |config| config);
    drop(block_on(holder.lock("warm-up").acquire()).unwrap());
    drop(block_on(rival.lock("warm-up-too").acquire()).unwrap());
    meters.await_value("quorumlock_held_locks", 0.0);
    let held = meters.wait_for("quorumlock_hold_seconds", 2).len();
    cluster.node(1).kill();
    meters.await_value_advancing(&clock, &state(2, "down"), 2.0);

    let guard = block_on(holder.lock("job").acquire()).unwrap();
    for _ in 0..3 {
        let refused = block_on(rival.lock("job").try_acquire()).unwrap_err();
        assert!(matches!(refused, AcquireError::Contended(_)), "{refused}");
    }
    clock.advance(700 * MS);
    block_on(guard.release()).unwrap();
    drop(block_on(rival.lock("job").try_acquire()).unwrap());

    meters.await_value("quorumlock_acquires_total{outcome=contended}", 3.0);
    meters.await_value("quorumlock_acquires_total{outcome=granted}", 4.0);
    let waits = meters.wait_for("quorumlock_acquire_wait_seconds", 4);
    assert_eq!(waits, [0.0; 4]);
    let holds = meters.wait_for("quorumlock_hold_seconds", held + 2);
    assert!(holds.contains(&0.7), "{holds:?}");
    // Four nodes are healthy and the quorum is three, so both grants have a margin of one.
    meters.await_value("quorumlock_grants_total{margin=1}", 2.0);
    meters.await_value(&state(2, "down"), 2.0);
    for node in [1, 3, 4, 5] {
        meters.await_value(&state(node, "ready"), 2.0);
    }
}

/// The alert `QuorumlockNodeBehind` reads this series.
#[support::tier(standard, "needs servers")]
#[tokio::test]
async fn skipped_requests_count_as_overloaded() {
    let meters = Meters::start();
    let mut site = support::slow_node::SlowNode::start().await;
    let node = format!("127.0.0.1:{}", site.proxy.port());
    let series = format!("quorumlock_node_failures_total{{kind=overloaded,node={node}}}");
    let is_counted = || meters.series().contains(&series) && meters.value(&series) >= 10.0;
    assert!(site.load_until(60_000 * MS, is_counted).await);
}

#[test]
fn round_trip_metric_measures_a_slow_nodes_reply() {
    let meters = Meters::start();
    let cluster = Cluster::new(3);
    let one = client(&cluster, |config| config.node_timeout(1_000 * MS));
    let _first = block_on(one.lock("first").acquire()).unwrap();
    let series = |node| format!("quorumlock_node_round_trip_seconds{{node=memory-{node}:6379}}");
    (1..=3).for_each(|node| drop(meters.wait_for(&series(node), 1)));
    cluster.node(2).delay(30 * MS);
    let _guard = block_on(one.lock("job").acquire()).unwrap();
    // The round was decided without the slow node, but its reply is still measured.
    let slow = meters.wait_for(&series(3), 2);
    assert!((0.06..0.9).contains(&slow[1]), "{slow:?}");
    assert_eq!(meters.values(&series(1)).len(), 2);
}

#[test]
fn failures_are_counted_by_node_and_kind() {
    let meters = Meters::start();
    let (_, cluster) = manual_cluster();
    let one = client(&cluster, |config| config);
    cluster.node(3).fail_with(FaultKind::Permission);
    drop(block_on(one.lock("connects").acquire()).unwrap());
    for node in [1, 2, 3, 5] {
        meters.await_value(&state(node, "ready"), 1.0);
    }
    meters.await_value(&state(4, "excluded"), 1.0);
    cluster.node(2).fail_next(FaultKind::OutOfMemory, 1);
    let guard = block_on(one.lock("job").acquire()).unwrap();
    meters.await_value("quorumlock_grants_total{margin=0}", 1.0);
    meters.await_value(&failures(3, "out_of_memory"), 1.0);
    for node in [1, 2, 5] {
        meters.await_value(&state(node, "ready"), 1.0);
    }
    drop(guard);
}

#[test]
fn node_state_gauge_shows_one_state_and_clears_on_close() {
    let meters = Meters::start();
    let (clock, cluster) = manual_cluster();
    let one = client(&cluster, |config| {
        config.restart_guard(RestartGuard::Strict)
    });
    let sum = |node: usize| -> f64 {
        let prefix = format!("quorumlock_node_state{{node=memory-{node}:6379,");
        let all = meters.series().into_iter();
        all.filter(|series| series.starts_with(&prefix))
            .map(|series| meters.value(&series))
            .sum()
    };
    drop(block_on(one.lock("job").acquire()).unwrap());
    (1..=5).for_each(|node| meters.await_value(&state(node, "ready"), 1.0));
    cluster.node(0).kill();
    meters.await_value_advancing(&clock, &state(1, "down"), 1.0);
    assert_eq!((sum(1), sum(2)), (1.0, 1.0));
    cluster.node(0).restart_with_data();
    meters.await_value_advancing(&clock, &state(1, "restarting"), 1.0);
    assert_eq!(sum(1), 1.0);
    block_on(one.close()).unwrap();
    (1..=5).for_each(|node| meters.await_value(&state(node, "ready"), 0.0));
    meters.await_value(&state(1, "restarting"), 0.0);
    assert_eq!(sum(1), 0.0);
}

/// This test uses real servers, since only the socket driver records flushes.
#[support::tier(standard, "needs Redis")]
#[test]
fn socket_write_records_its_byte_and_request_counts() {
    let meters = Meters::start();
    let cluster = support::Cluster::start(3);
    let config = Config::new(cluster.urls()).restart_guard(RestartGuard::Off);
    let one = Client::with_config(config.node_timeout(2_000 * MS)).unwrap();
    block_on(block_on(one.lock("job").acquire()).unwrap().release()).unwrap();
    // At least two nodes got a grant and a release, each in a write of its own.
    let requests = meters.wait_for("quorumlock_flush_requests", 4);
    let bytes = meters.wait_for("quorumlock_flush_bytes", requests.len());
    // One write to each node may also carry the client's shared settings.
    let larger: Vec<_> = requests.iter().filter(|count| **count != 1.0).collect();
    assert!(
        larger.len() <= 3 && larger.iter().all(|count| **count == 2.0),
        "{requests:?}"
    );
    assert!(bytes.iter().all(|bytes| *bytes > 100.0), "{bytes:?}");
    // The third node may have connected only after the release.
    let trips = cluster.ports().into_iter().map(|port| {
        let node = format!("127.0.0.1:{port}");
        meters.values(&format!(
            "quorumlock_node_round_trip_seconds{{node={node}}}"
        ))
    });
    let trips: Vec<Vec<f64>> = trips.filter(|trips| !trips.is_empty()).collect();
    assert!(trips.len() >= 2, "{trips:?}");
    assert!(trips.iter().flatten().all(|trip| *trip < 2.0), "{trips:?}");
}

/// The node stays connected, but answers grants with errors. Its state must be "down" until it grants a lock again.
#[test]
fn node_that_refuses_grants_counts_as_down() {
    let meters = Meters::start();
    let cluster = Cluster::new(3);
    let one = client(&cluster, |config| config);
    drop(block_on(one.lock("first").acquire()).unwrap());
    meters.await_value(&state(1, "ready"), 1.0);
    cluster.node(0).fail_with(FaultKind::OutOfMemory);
    drop(block_on(one.lock("job").acquire()).unwrap());
    meters.await_value(&state(1, "down"), 1.0);
    cluster.node(0).heal();
    drop(block_on(one.lock("other").acquire()).unwrap());
    meters.await_value(&state(1, "ready"), 1.0);
}

/// A panic in the recorder ends only the thread that records metrics, so the lock stays held.
#[test]
fn lock_stays_held_if_metrics_recorder_panics() {
    let meters = Meters::start();
    let cluster = Cluster::new(3);
    let one = client(&cluster, |config| config);
    drop(block_on(one.lock("first").acquire()).unwrap());
    meters.await_value(&state(1, "ready"), 1.0);
    BROKEN.store(true, Ordering::SeqCst);
    let guard = block_on(one.lock("job").acquire()).unwrap();
    std::thread::sleep(200 * MS);
    BROKEN.store(false, Ordering::SeqCst);
    assert!(guard.is_held());
}

#[test]
fn gauges_are_right_after_the_recorder_was_blocked() {
    let meters = Meters::start();
    let (_clock, cluster) = manual_cluster();
    let one = client(&cluster, |config| config);
    let take = |name: &str| block_on(one.lock(name).acquire()).unwrap();
    let _kept = take("kept");
    let guards = [take("first"), take("second")];
    meters.await_value("quorumlock_held_locks", 3.0);
    meters.await_value(&state(1, "ready"), 1.0);

    // `flood` overflows the queue of metric events. It is called both before and after the gauges change.
    let flood = |thousands| {
        let busy = one.lock("kept");
        for _ in 0..thousands {
            block_on(join_all((0..1_000).map(|_| busy.try_acquire())));
        }
    };
    let stall = STALL.lock().unwrap();
    flood(110);
    cluster.node(0).kill();
    for guard in guards {
        block_on(guard.release()).unwrap();
    }
    flood(55);
    drop(stall);

    meters.await_value("quorumlock_held_locks", 1.0);
    meters.await_value("quorumlock_waiters", 0.0);
    meters.await_value(&state(1, "ready"), 0.0);
}

/// Two clients see the same clock, so their estimates must not add up.
#[tokio::test(start_paused = true)]
async fn drift_gauge_follows_a_slewing_clock() {
    let meters = Meters::start();
    let used = |node: usize| {
        format!("quorumlock_node_drift_allowance_used_ratio{{node=memory-{node}:6379}}")
    };
    let cluster = Cluster::with_tokio_clock(3);
    cluster.node(0).run_fast(7_000);
    let _one = cluster.client().lock("one").acquire().await.unwrap();
    let _other = cluster.client().lock("other").acquire().await.unwrap();
    meters.await_value("quorumlock_held_locks", 2.0);
    tokio::time::sleep(20_000 * MS).await;
    meters.until(|| (0.6..0.7).contains(&meters.value(&used(1))), &used(1));
    assert_eq!(meters.value(&used(2)), 0.0);
    cluster.node(0).run_fast(0);
    tokio::time::sleep(10_000 * MS).await;
    meters.await_value(&used(1), 0.0);
}
