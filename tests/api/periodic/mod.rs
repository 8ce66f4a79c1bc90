//! The periodic work of examples/refresh.md, on three instances whose timers are offset.

mod refresh;

use std::cell::Cell;
use std::future::pending;
use std::time::Duration;

use quorumlock::Client;
use quorumlock::testing::{Cluster, Node};
use tokio::time::{sleep, timeout};

use self::refresh::refresh;

const SECOND: Duration = Duration::from_secs(1);
const PERIOD: Duration = Duration::from_secs(60);

/// Lets each instance call once in one period, and counts the runs of the work.
async fn runs_in_a_period(instances: &[Client; 3]) -> u32 {
    let runs = Cell::new(0);
    for client in instances {
        let work = async {
            sleep(SECOND).await;
            runs.set(runs.get() + 1);
            Ok(())
        };
        let (outcome, ()) = tokio::join!(refresh(client, work), sleep(PERIOD / 3));
        outcome.unwrap();
    }
    runs.get()
}

#[test]
fn page_shows_the_tested_code() {
    let (_, code) = include_str!("refresh.rs").split_once("\n\n").unwrap();
    assert!(include_str!("../../../examples/refresh.md").contains(code));
}

#[tokio::test(start_paused = true)]
async fn one_run_in_health_and_none_missed_in_an_outage() {
    for fault in [Node::hang, Node::kill] {
        let cluster = Cluster::with_tokio_clock(5);
        let instances = [(); 3].map(|()| cluster.client());
        for (failed, runs) in [(0, 1), (2, 1), (3, 3)] {
            (0..failed).for_each(|node| fault(&cluster.node(node)));
            for _ in 0..3 {
                assert_eq!(runs_in_a_period(&instances).await, runs, "{failed} failed");
            }
        }
        (0..3).for_each(|node| cluster.node(node).heal());
        // A restarted node counts again after a little more than one period.
        for _ in 0..2 {
            assert_ne!(runs_in_a_period(&instances).await, 0);
        }
        assert_eq!(runs_in_a_period(&instances).await, 1);
    }
}

#[tokio::test(start_paused = true)]
async fn error_of_the_work_is_returned() {
    let cluster = Cluster::with_tokio_clock(3);
    let client = cluster.client();
    let fail = async || {
        let outcome = refresh(&client, async { anyhow::bail!("no prices") }).await;
        outcome.map_err(|error| error.to_string())
    };
    assert_eq!(fail().await.unwrap_err(), "no prices");
    assert_eq!(fail().await, Ok(()), "a failed run keeps its minimum");
    cluster.nodes().iter().for_each(Node::hang);
    assert_eq!(fail().await.unwrap_err(), "no prices");
}

#[tokio::test(start_paused = true)]
async fn cancelled_run_costs_only_its_period() {
    let cluster = Cluster::with_tokio_clock(3);
    let instances = [(); 3].map(|()| cluster.client());
    let hung = refresh(&instances[0], pending());
    timeout(SECOND, hung).await.unwrap_err();
    assert_eq!(runs_in_a_period(&instances).await, 0);
    assert_eq!(runs_in_a_period(&instances).await, 1);
}

#[tokio::test(start_paused = true)]
async fn hung_run_stops_no_later_period() {
    let cluster = Cluster::with_tokio_clock(3);
    let instances = [(); 3].map(|()| cluster.client());
    let client = instances[0].clone();
    let hung = tokio::spawn(async move { refresh(&client, pending()).await });
    sleep(PERIOD).await;
    assert!(hung.is_finished() && hung.await.unwrap().is_err());
    for _ in 0..3 {
        assert_eq!(runs_in_a_period(&instances).await, 1);
    }
}
