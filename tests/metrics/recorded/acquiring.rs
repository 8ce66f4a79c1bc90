//! Acquisitions, rounds, and waiting.

use std::assert_matches;
use std::pin::pin;

use futures::executor::block_on;
use futures::future::FutureExt;
use quorumlock::testing::Cluster;
use quorumlock::{AcquireError, FaultKind, RestartGuard};
use tokio::time::{sleep, timeout};

use super::recorder::Meters;
use super::{MS, client, manual_cluster};

fn acquires(outcome: &str) -> String {
    format!("quorumlock_acquires_total{{outcome={outcome}}}")
}

fn rounds(outcome: &str) -> String {
    format!("quorumlock_rounds_total{{outcome={outcome}}}")
}

const WAITERS: &str = "quorumlock_waiters";

#[test]
fn each_outcome_of_an_acquisition_is_counted_once() {
    let meters = Meters::start();
    let (clock, cluster) = manual_cluster();
    let one = client(&cluster, |config| config);
    let lock = one.lock("job");
    let guard = block_on(lock.acquire()).unwrap();
    assert!(block_on(lock.try_acquire()).is_err());
    {
        let waiting = pin!(lock.acquire());
        assert!(waiting.now_or_never().is_none());
    }
    meters.await_value(&acquires("cancelled"), 1.0);
    block_on(guard.release()).unwrap();

    (0..3).for_each(|node| cluster.node(node).fail_with(FaultKind::Permission));
    let rejected = block_on(lock.acquire()).unwrap_err();
    assert!(matches!(rejected, AcquireError::Rejected(_)), "{rejected}");
    (0..3).for_each(|node| cluster.node(node).fail_with(FaultKind::OutOfMemory));
    let outage = block_on(lock.try_acquire()).unwrap_err();
    assert!(matches!(outage, AcquireError::Unavailable(_)), "{outage}");
    (0..3).for_each(|node| cluster.node(node).heal());
    // The nodes may have refused a rollback too. Until its key has expired, `close` would wait on the stopped clock.
    clock.advance(2 * super::TTL);

    let guard = block_on(lock.acquire()).unwrap();
    let mut waiting = Box::pin(lock.acquire());
    assert!((&mut waiting).now_or_never().is_none());
    meters.await_value(WAITERS, 1.0);
    block_on(one.close()).unwrap();
    assert_matches!(block_on(waiting), Err(AcquireError::Closed));
    drop(guard);

    for (outcome, count) in [
        ("granted", 2.0),
        ("contended", 1.0),
        ("unavailable", 1.0),
        ("rejected", 1.0),
        ("too_slow", 0.0),
        ("cancelled", 1.0),
        ("closed", 1.0),
    ] {
        meters.await_value(&acquires(outcome), count);
    }
    meters.await_value(WAITERS, 0.0);
    // No round is sent for a lock that the same client holds.
    meters.await_value(&rounds("granted"), 2.0);
    meters.await_value(&rounds("contended"), 0.0);
    meters.await_value(&rounds("unavailable"), 1.0);
    meters.await_value(&rounds("rejected"), 1.0);
}

/// A semaphore's caller tries several permits at once, and may be granted two. Releasing the surplus permit must not
/// count as a failed acquisition.
#[test]
fn releasing_a_surplus_semaphore_permit_is_not_a_failed_acquire() {
    let meters = Meters::start();
    let (_, cluster) = manual_cluster();
    let one = client(&cluster, |config| config);
    let permits = one.semaphore("uploads", 5);
    for _ in 0..20 {
        let held = block_on(permits.acquire()).unwrap();
        block_on(block_on(permits.acquire()).unwrap().release()).unwrap();
        block_on(held.release()).unwrap();
    }
    meters.await_value(&acquires("granted"), 40.0);
    meters.await_value(&acquires("unavailable"), 0.0);
}

/// A caller waits for every permit of a full semaphore. Once it has one, its other requests have not failed.
#[tokio::test(start_paused = true)]
async fn surplus_permit_request_counts_as_cancelled() {
    let meters = Meters::start();
    let cluster = Cluster::with_tokio_clock(3);
    let [holder, waiter] = [(); 2].map(|()| cluster.client().semaphore("uploads", 2));
    let held = [holder.acquire().await, holder.acquire().await];
    let mut waiting = pin!(waiter.acquire());
    assert!(timeout(1_000 * MS, &mut waiting).await.is_err());

    // The caller is not polled meanwhile, so it cannot withdraw its second request itself.
    drop(held);
    sleep(1_000 * MS).await;
    meters.await_value(&acquires("granted"), 3.0);
    meters.await_value(&acquires("cancelled"), 1.0);
    assert!(waiting.await.unwrap().is_held());
}

#[test]
fn grant_with_too_little_validity_left_is_recorded_as_too_slow() {
    let meters = Meters::start();
    let cluster = Cluster::new(3);
    let slow = client(&cluster, |config| {
        config.min_validity(2_900 * MS).node_timeout(1_000 * MS)
    });
    cluster.nodes().iter().for_each(|node| node.delay(50 * MS));
    let error = block_on(slow.lock("job").try_acquire()).unwrap_err();
    assert!(matches!(error, AcquireError::TooSlow(_)), "{error}");
    meters.await_value(&acquires("too_slow"), 1.0);
    meters.await_value(&rounds("too_slow"), 1.0);
    meters.await_value(&acquires("granted"), 0.0);
}

/// The manual clock makes the durations exact.
#[test]
fn waits_and_holds_are_counted_to_the_millisecond() {
    let meters = Meters::start();
    let (clock, cluster) = manual_cluster();
    let one = client(&cluster, |config| config.auto_extend(false));
    let lock = one.lock("job");
    let first = block_on(lock.acquire()).unwrap();
    meters.await_value("quorumlock_held_locks", 1.0);
    let mut second = Box::pin(lock.acquire());
    assert!((&mut second).now_or_never().is_none());
    meters.await_value(WAITERS, 1.0);
    clock.advance(250 * MS);
    block_on(first.release()).unwrap();
    let second = block_on(second).unwrap();
    meters.await_values("quorumlock_acquire_wait_seconds", &[0.0, 0.25]);
    meters.await_values("quorumlock_acquire_rounds", &[1.0, 1.0]);
    clock.advance(500 * MS);
    block_on(second.release()).unwrap();
    meters.await_values("quorumlock_hold_seconds", &[0.25, 0.5]);
    meters.await_value("quorumlock_held_locks", 0.0);
    meters.await_value("quorumlock_handoffs_total", 0.0);
    meters.await_value(WAITERS, 0.0);
}

#[test]
fn handover_within_a_client_is_not_counted_as_a_quorum_round() {
    let meters = Meters::start();
    let (clock, cluster) = manual_cluster();
    let one = client(&cluster, |config| config);
    let lock = one.lock("job");
    let first = block_on(lock.acquire()).unwrap();
    let mut second = Box::pin(lock.acquire());
    assert!((&mut second).now_or_never().is_none());
    meters.await_value(WAITERS, 1.0);
    clock.advance(10 * MS);
    block_on(first.release()).unwrap();
    drop(block_on(second).unwrap());
    meters.await_value("quorumlock_handoffs_total", 1.0);
    meters.await_values("quorumlock_acquire_rounds", &[1.0, 0.0]);
    let holds = meters.wait_for("quorumlock_hold_seconds", 2);
    assert_eq!(holds.iter().sum::<f64>(), 0.01);
    meters.await_value(&rounds("granted"), 1.0);
}

/// The margin is the number of healthy nodes beyond the quorum. A round is decided at the third grant of five, but the
/// margin must count the later replies too.
#[test]
fn grant_margin_metric_counts_nodes_beyond_the_quorum() {
    let meters = Meters::start();
    let (_, cluster) = manual_cluster();
    let one = client(&cluster, |config| config);
    for (down, margin) in [(0, 2), (1, 1), (2, 0)] {
        (0..down).for_each(|node| cluster.node(node).fail_with(FaultKind::OutOfMemory));
        let _guard = block_on(one.lock("job").acquire()).unwrap();
        meters.await_value(&format!("quorumlock_grants_total{{margin={margin}}}"), 1.0);
    }
    for margin in 0..3 {
        let count = meters.value(&format!("quorumlock_grants_total{{margin={margin}}}"));
        assert_eq!(count, 1.0, "{margin}");
    }
}

/// Two nodes refuse the second client, because they still have the first client's key. These nodes are healthy, so both
/// grants must have a margin of 2.
#[test]
fn grant_margin_metric_includes_nodes_with_another_clients_key() {
    let meters = Meters::start();
    let (_, cluster) = manual_cluster();
    let new = || {
        client(&cluster, |config| {
            config.auto_extend(false).restart_guard(RestartGuard::Off)
        })
    };
    let _first = block_on(new().lock("job").acquire()).unwrap();
    (0..3).for_each(|node| cluster.node(node).wipe());
    let _second = block_on(new().lock("job").acquire()).unwrap();
    meters.await_value("quorumlock_grants_total{margin=2}", 2.0);
}

#[test]
fn grant_margin_metric_excludes_restarted_nodes() {
    let meters = Meters::start();
    let (clock, cluster) = manual_cluster();
    let one = client(&cluster, |config| {
        config.restart_guard(RestartGuard::Strict)
    });
    let guard = block_on(one.lock("job").acquire()).unwrap();
    meters.await_value("quorumlock_grants_total{margin=2}", 1.0);
    drop(guard);
    cluster.node(0).restart_empty();
    clock.advance(MS);
    let state = "quorumlock_node_state{node=memory-1:6379,state=restarting}";
    for _ in 0..100 {
        if meters.value(state) == 1.0 {
            break;
        }
        drop(block_on(one.lock("other").acquire()).unwrap());
        clock.advance(20 * MS);
    }
    meters.await_value(state, 1.0);
    let _guard = block_on(one.lock("job").acquire()).unwrap();
    meters.wait_for("quorumlock_grants_total{margin=1}", 1);
    assert_eq!(meters.value("quorumlock_grants_total{margin=2}"), 1.0);
    // The gauge changes when the restart delay ends, without any request.
    clock.advance(70_000 * MS);
    meters.await_value(state, 0.0);
    meters.await_value("quorumlock_node_state{node=memory-1:6379,state=ready}", 1.0);
}

/// The caller cancels while the nodes hang, and the nodes grant the lock afterwards. All five late grants must be
/// released and counted.
#[test]
fn grants_that_arrive_after_cancellation_are_released_and_counted() {
    let meters = Meters::start();
    let cluster = Cluster::new(5);
    let one = client(&cluster, |config| config.node_timeout(1_500 * MS));
    drop(block_on(one.lock("first").acquire()).unwrap());
    // Wait until the first acquisition is recorded, so that it no longer counts as a waiter.
    meters.await_value(&acquires("granted"), 1.0);
    (0..5).for_each(|node| cluster.node(node).hang());
    let lock = one.lock("job");
    let mut waiting = Box::pin(lock.acquire());
    assert!((&mut waiting).now_or_never().is_none());
    meters.await_value(WAITERS, 1.0);
    drop(waiting);
    meters.await_value(&acquires("cancelled"), 1.0);
    (0..5).for_each(|node| cluster.node(node).resume());
    meters.await_value("quorumlock_late_grants_released_total", 5.0);
}
