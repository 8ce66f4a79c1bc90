//! The measurement of drift, on servers whose clocks run fast or slow.

use std::time::Duration;

use futures::future::join_all;
use quorumlock::admin::DriftVerdict;
use quorumlock::{Client, Config};
use support::{Cluster, running_fast};

const SPAN: Duration = Duration::from_secs(5);

fn cluster(millionths: [i32; 3]) -> Cluster {
    Cluster::with(3, |node, server| running_fast(server, millionths[node]))
}

#[tokio::test]
async fn true_rate_lies_within_the_stated_error() {
    let rates = [0, 5_000, -5_000, 20_000, -20_000, 80_000, -80_000];
    let cases = rates.into_iter().flat_map(|rate| [[rate, 0, 0], [rate; 3]]);
    let cases: Vec<_> = cases.map(|rates| (rates, cluster(rates))).collect();
    join_all(cases.iter().map(async |(rates, cluster)| {
        let config = Config::new(cluster.urls()).node_timeout(Duration::from_secs(2));
        let report = Client::with_config(config)
            .unwrap()
            .check_drift(SPAN)
            .await
            .unwrap();
        for (node, millionths) in report.nodes.iter().zip(rates) {
            let truth = f64::from(*millionths) / 1e6;
            assert!(
                (node.rate.unwrap() - truth).abs() <= node.error.unwrap(),
                "{truth}: {report}"
            );
            // On a busy machine the error can be too large for a verdict, which must then not be a false one.
            let is_beyond = node.verdict == DriftVerdict::Beyond;
            let is_unclear = truth.abs() - 2.0 * node.error.unwrap() <= report.allowed;
            assert!(
                if truth.abs() > 0.01 {
                    is_beyond || is_unclear
                } else {
                    !is_beyond
                },
                "{report}"
            );
            assert_eq!(node.step_ms, None, "{report}");
        }
        if report
            .nodes
            .iter()
            .all(|node| node.verdict != DriftVerdict::Unknown)
        {
            assert_eq!(report.good, rates[0].abs() < 10_000, "{report}");
        }
    }))
    .await;
}

#[cfg(feature = "serde")]
#[tokio::test]
async fn proposed_lines_cover_the_drift() {
    let cluster = cluster([80_000; 3]);
    let client = |lines: &[String]| {
        let text = format!("nodes = {:?}\n{}", cluster.urls(), lines.join("\n"));
        Client::with_config(Config::from_toml(&text).unwrap()).unwrap()
    };
    let report = client(&[]).check_drift(SPAN).await.unwrap();
    let (before, after) = (client(&[]), client(&report.config));
    assert!(!report.good, "{report}");
    let cut = before.lock("before").acquire().await.unwrap();
    let kept = after.lock("after").acquire().await.unwrap();
    // The measurement lasts for two extensions.
    let report = after.check_drift(Duration::from_secs(8)).await.unwrap();
    assert!(report.good, "{report}");
    // Drift beyond the allowance shortens a lease, which its extensions make up for.
    assert_eq!((cut.loss(), kept.loss()), (None, None));
}
