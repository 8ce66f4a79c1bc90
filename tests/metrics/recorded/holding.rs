//! Holding, extending and losing.

use futures::executor::block_on;
use quorumlock::testing::Cluster;
use quorumlock::{FaultKind, Loss};

use super::recorder::Meters;
use super::{MS, TTL, client, manual_cluster};

fn losses(cause: &str) -> String {
    format!("quorumlock_losses_total{{cause={cause}}}")
}

fn extensions(outcome: &str) -> String {
    format!("quorumlock_extensions_total{{outcome={outcome}}}")
}

/// The lock is extended every second. Its validity is the TTL of 3 s minus 32 ms for drift.
#[test]
fn extension_records_lag_and_remaining_validity() {
    let meters = Meters::start();
    let (clock, cluster) = manual_cluster();
    let one = client(&cluster, |config| config.extend_every(1_000 * MS));
    let guard = block_on(one.lock("job").acquire()).unwrap();
    clock.advance(1_250 * MS);
    let left = meters.wait_for("quorumlock_extension_validity_left_seconds", 1);
    // The validity left is 3,000 - 32 - 1,250 ms, less the one millisecond by which the holder's deadline is early.
    assert_eq!(left, [1.717]);
    meters.await_values("quorumlock_extension_lag_seconds", &[0.25]);
    meters.await_value(&extensions("renewed"), 1.0);
    assert!(guard.is_held());

    // Without a quorum the extension is retried, and the lease keeps its old deadline.
    (0..3).for_each(|node| cluster.node(node).fail_with(FaultKind::Busy));
    clock.advance(1_000 * MS);
    meters.await_value(&extensions("unconfirmed"), 1.0);
    (0..3).for_each(|node| cluster.node(node).heal());
    clock.advance(500 * MS);
    let left = meters.wait_for("quorumlock_extension_validity_left_seconds", 2);
    assert!((left[1] - 1.467).abs() < 1e-9, "{left:?}");
    meters.await_value(&losses("expired"), 0.0);
}

#[test]
fn each_loss_is_counted_by_its_cause() {
    let meters = Meters::start();
    let (clock, cluster) = manual_cluster();
    let one = client(&cluster, |config| config.extend_every(1_000 * MS));

    let expired = block_on(one.lock("a").auto_extend(false).acquire()).unwrap();
    clock.advance(TTL);
    meters.await_value(&losses("expired"), 1.0);

    let over = one.lock("b").max_hold(500 * MS);
    let over = block_on(over.acquire()).unwrap();
    clock.advance(600 * MS);
    for (cause, count) in [
        ("expired", 1.0),
        ("max_hold", 1.0),
        ("deleted", 0.0),
        ("taken", 0.0),
        ("frozen", 0.0),
    ] {
        meters.await_value(&losses(cause), count);
    }
    meters.await_value("quorumlock_held_locks", 0.0);
    assert_eq!(meters.wait_for("quorumlock_hold_seconds", 2)[1], 0.6);
    drop((expired, over));
}

#[test]
fn forced_release_counts_as_a_loss() {
    let meters = Meters::start();
    let cluster = Cluster::new(5);
    let one = client(&cluster, |config| config.extend_every(200 * MS));
    let guard = block_on(one.lock("job").acquire()).unwrap();
    let forced = block_on(cluster.client().force_release("job")).unwrap();
    assert!(forced.was_held, "{forced}");
    assert_eq!(block_on(guard.lost()), Loss::Deleted);
    meters.await_value(&losses("deleted"), 1.0);
    meters.await_value(&extensions("lost"), 1.0);
}

/// A release of any kind is not a loss, unless it comes too late.
#[test]
fn voluntary_release_is_not_a_loss() {
    let meters = Meters::start();
    let (clock, cluster) = manual_cluster();
    let one = client(&cluster, |config| config.auto_extend(false));
    block_on(block_on(one.lock("a").acquire()).unwrap().release()).unwrap();
    drop(block_on(one.lock("b").acquire()).unwrap());
    let ticket = block_on(block_on(one.lock("c").acquire()).unwrap().detach()).unwrap();
    let guard = block_on(one.attach(&ticket)).unwrap();
    block_on(guard.release()).unwrap();
    // Attaching a ticket does not count as an acquisition.
    meters.await_value("quorumlock_acquires_total{outcome=granted}", 3.0);
    let held = ["d", "e"].map(|name| block_on(one.lock(name).acquire()).unwrap());
    block_on(one.close()).unwrap();
    drop(held);
    clock.advance(MS);
    // Metrics arrive in the background, and the counters are zero from the start. So wait for the ends of all six
    // holds first.
    meters.wait_for("quorumlock_hold_seconds", 6);
    for cause in ["expired", "deleted", "taken", "frozen", "max_hold"] {
        assert_eq!(meters.value(&losses(cause)), 0.0, "{cause}");
    }
    meters.await_value("quorumlock_held_locks", 0.0);
}

#[test]
fn only_work_without_its_lock_counts_as_unlocked() {
    let meters = Meters::start();
    let (_clock, cluster) = manual_cluster();
    let lock = client(&cluster, |config| config).lock("job").fail_open();
    block_on(lock.run(async |_| ())).unwrap();
    (0..3).for_each(|node| cluster.node(node).fail_with(FaultKind::OutOfMemory));
    // The second look finds the value, so this call has no work to do.
    let mut values = [None, Some(())].into_iter();
    let look = || std::future::ready(values.next().ok_or(()));
    assert_eq!(
        block_on(lock.fill_once(look, async |_| Err(()))).unwrap(),
        Ok(())
    );
    block_on(lock.run(async |_| ())).unwrap();
    block_on(lock.try_run(async |_| ())).unwrap();
    meters.await_value("quorumlock_unlocked_runs_total", 2.0);
}

/// The events of the stand-in would be recorded before the unlocked run.
#[test]
fn stand_in_counts_as_no_lock() {
    let meters = Meters::start();
    let (_clock, cluster) = manual_cluster();
    let one = client(&cluster, |config| config);
    let guard = block_on(one.lock("first").acquire()).unwrap();
    cluster.nodes().iter().for_each(|node| node.wipe());
    block_on(one.lock("second").try_acquire()).unwrap_err();
    let job = one.lock("job").fail_open();
    let keys = block_on(job.run(async |_| cluster.node(0).keys())).unwrap();
    assert!(
        keys.iter().any(|key| key.ends_with(":stand-in")),
        "{keys:?}"
    );
    meters.await_value("quorumlock_unlocked_runs_total", 1.0);
    assert_eq!(meters.value("quorumlock_held_locks"), 1.0);
    assert_eq!(
        meters.value("quorumlock_acquires_total{outcome=granted}"),
        1.0
    );
    drop(guard);
}
