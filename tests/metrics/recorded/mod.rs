//! Checks each metric against its definition in `src/metrics.rs`. In-memory nodes and a manual clock make the counts
//! and durations exact.
//!
//! The program that includes this module chooses the version of `metrics`, under the name `facade`.

mod acquiring;
mod fencing;
mod holding;
mod nodes;
mod recorder;

use std::time::Duration;

use futures::executor::block_on;
use quorumlock::testing::{Clock, Cluster};
use quorumlock::{Client, Config};
use recorder::Meters;

const MS: Duration = Duration::from_millis(1);

/// The TTL of the locks. With the manual clock, no extension happens unless the test advances the time.
const TTL: Duration = Duration::from_secs(3);

/// Five nodes with a manual clock.
fn manual_cluster() -> (Clock, Cluster) {
    let clock = Clock::new();
    let cluster = Cluster::with_clock(5, &clock);
    (clock, cluster)
}

fn client(cluster: &Cluster, change: impl FnOnce(Config) -> Config) -> Client {
    let config = change(cluster.config().ttl(TTL));
    cluster.client_with(config).expect("usable settings")
}

#[test]
fn every_metric_is_described_with_its_unit() {
    let meters = Meters::start();
    quorumlock::metrics::describe();
    let described = meters.described();
    let names: Vec<&str> = described.iter().map(|(name, ..)| &**name).collect();
    let mut all: Vec<&str> = quorumlock::metrics::names().collect();
    all.sort_unstable();
    assert_eq!(names, all);
    for (name, unit, help) in &described {
        let unit = unit.map(|unit| unit.as_str());
        assert_eq!(
            unit == Some("seconds"),
            name.ends_with("_seconds"),
            "{name}"
        );
        assert_eq!(unit == Some("bytes"), name.ends_with("_bytes"), "{name}");
        assert!(help.ends_with('.'), "{name}: {help}");
    }
}

/// Labels have only values from bounded sets, such as node names and causes, so the number of series is bounded.
#[test]
fn metric_labels_contain_no_lock_name_or_owner() {
    let meters = Meters::start();
    let cluster = Cluster::new(3);
    let client = cluster.client();
    for seat in 0..20 {
        let guard = block_on(client.lock(format!("seat-{seat}")).acquire()).unwrap();
        let again = block_on(client.lock(format!("seat-{seat}")).try_acquire());
        assert!(again.is_err());
        drop(guard);
    }
    cluster.node(0).kill();
    drop(block_on(client.lock("seat").acquire()).unwrap());
    for seat in 20..100 {
        drop(block_on(client.lock(format!("seat-{seat}")).acquire()).unwrap());
    }
    let count = meters.series().len();
    assert!(count < 80, "{:?}", meters.series());
    for series in meters.series() {
        assert!(!series.contains("seat"), "{series}");
        let Some((_, labels)) = series.split_once('{') else {
            continue;
        };
        for label in labels.trim_end_matches('}').split(',') {
            let (name, value) = label.split_once('=').unwrap();
            let known = ["outcome", "node", "kind", "state", "cause", "margin"];
            assert!(known.contains(&name), "{series}");
            assert!(value.len() < 20, "{series}");
        }
    }
}

/// An exporter with an idle timeout removes the series that get no update. A gauge must never be idle, because it would
/// lose its value. A counter must be back before its next event, or Prometheus would see no increase.
#[support::tier(standard, "waits five seconds")]
#[test]
fn metrics_survive_an_idle_timeout() {
    let meters = Meters::start();
    let (clock, cluster) = manual_cluster();
    let client = client(&cluster, |config| config.auto_extend(false));
    let _guard = block_on(client.lock("job").acquire()).unwrap();
    let (gauge, histogram) = ("quorumlock_held_locks", "quorumlock_hold_seconds");
    let counter = "quorumlock_losses_total{cause=expired}";
    meters.await_value(gauge, 1.0);
    meters.remove(histogram);
    meters.remove(counter);

    meters.wait_for(counter, 1);
    meters.wait_for(gauge, 2);
    assert_eq!((meters.value(counter), meters.value(gauge)), (0.0, 1.0));
    meters.await_value_advancing(&clock, counter, 1.0);
    meters.wait_for(histogram, 1);
    meters.await_value(gauge, 0.0);
}
