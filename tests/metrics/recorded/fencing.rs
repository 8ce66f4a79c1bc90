//! Nearly all grants get their fencing token in one round trip.

use futures::executor::block_on;
use futures::future::join_all;
use quorumlock::testing::Cluster;
use quorumlock::{Client, RestartGuard};

use super::recorder::Meters;

const SECOND_TRIPS: &str = "quorumlock_fencing_second_trips_total";

/// Waits for `grants` grants, and returns the fraction that needed a second round trip.
fn share(meters: &Meters, grants: usize) -> f64 {
    // Metrics reach the recorder asynchronously but in order, so once all grants are counted, the second trips are too.
    meters.await_value("quorumlock_acquires_total{outcome=granted}", grants as f64);
    // The sum of no values is -0.0, and adding 0.0 removes the sign.
    let share = (meters.value(SECOND_TRIPS) + 0.0) / grants as f64;
    println!(
        "{:.3} % of {grants} grants took a second trip",
        share * 100.0
    );
    share
}

fn grants() -> usize {
    support::pick(5_000, 50_000)
}

/// Takes and releases locks, one after the other, each with a name of its own.
async fn use_names(client: Client, who: usize, count: usize) {
    for number in 0..count {
        let guard = client.lock(format!("{who}/{number}")).acquire().await;
        guard
            .expect("a free lock")
            .release()
            .await
            .expect("released");
    }
}

/// Each client proposes fencing tokens without knowing the other clients' proposals, and different locks share the
/// registers in which nodes store the last token. Even so, at most 0.5 % of the grants may need a second round trip.
#[support::tier(standard, "takes a large sample")]
#[test]
fn fencing_token_of_a_free_lock_rarely_needs_a_second_round_trip() {
    let meters = Meters::start();
    let cluster = Cluster::new(5);
    let clients = (0..5).map(|who| use_names(cluster.client(), who, grants() / 5));
    block_on(join_all(clients));
    let share = share(&meters, grants());
    assert!(share <= 0.005, "{share}");
}

#[support::tier(standard, "takes a large sample")]
#[test]
fn fencing_token_of_a_contended_lock_rarely_needs_a_second_round_trip() {
    let meters = Meters::start();
    let cluster = Cluster::new(5);
    let each = grants() / 25;
    let contend = |client: Client| async move {
        for _ in 0..each {
            let guard = client.lock("job").wait_forever().acquire().await;
            guard.expect("a turn").release().await.expect("released");
        }
    };
    block_on(join_all((0..5).map(|_| contend(cluster.client()))));
    let share = share(&meters, 5 * each);
    assert!(share <= 0.05, "{share}");
}

#[test]
fn stale_fencing_counters_on_a_minority_cause_no_second_round_trip() {
    let meters = Meters::start();
    let cluster = Cluster::new(5);
    let config = cluster.config().restart_guard(RestartGuard::Off);
    let client = cluster.client_with(config).expect("usable settings");
    block_on(use_names(client.clone(), 0, 100));
    // Two nodes are down during one grant of each name, so the fencing tokens that they store fall behind.
    (0..2).for_each(|node| cluster.node(node).kill());
    block_on(use_names(client.clone(), 0, 100));
    cluster.node(0).restart_empty();
    cluster.node(1).restart_with_data();
    // Kill two other nodes, so that every quorum includes the two nodes with stale tokens.
    (2..4).for_each(|node| cluster.node(node).kill());
    block_on(use_names(client.clone(), 0, 100));
    assert_eq!(share(&meters, 300), 0.0);
}
