//! The overhead of observability: acquire+release pairs with and without a metrics recorder, and with and without a
//! tracing subscriber.
//!
//! ```text
//! cargo bench --features metrics --bench observe
//! QUORUMLOCK_BENCH_ROUNDS=25 cargo bench --features metrics --bench observe
//! QUORUMLOCK_BENCH_PAIRS=50000 PROGRAM --bench     # this many pairs, 64 at a time, and no table
//! ```
//!
//! The last form is for comparing a build with the `metrics` feature to a build without it.
//!
//! A client registers its counters when it starts. A client that starts before the recorder is installed records
//! nothing, so clients with and without metrics can alternate in one process. Subscribers are set for the calling tasks
//! and not for the client's thread, so they see the spans of `acquire` and `release`. Once any subscriber exists,
//! tracing's check for an enabled span costs every contender slightly more, so the recorder is measured before any
//! subscriber is created.

use std::time::Duration;

use support::bench::{Contender, Plan, Servers, client, interleave, is_measured, pair, setting};
use tracing::instrument::WithSubscriber;
use tracing::{Dispatch, level_filters::LevelFilter};
use tracing_subscriber::layer::SubscriberExt;

const NODES: usize = 5;
const TASKS: usize = 64;

fn main() {
    let servers = Servers::start(NODES);
    let runtime = support::bench::runtime();
    runtime.block_on(async {
        let urls = servers.urls();
        let bare = pair("nobody listens", client(&urls));
        let pairs: usize = setting("QUORUMLOCK_BENCH_PAIRS", 0, 0);
        if pairs > 0 {
            return run_pairs(&bare, pairs).await;
        }
        // The client registers its counters on first use. No recorder is installed yet, so they are no-ops.
        assert!(bare.once("first".to_owned()).await);
        let mut contenders = vec![bare.clone()];
        contenders.extend(recorded(&urls));
        measure("A recorder", &contenders).await;

        let traced = [
            bare.clone(),
            with_tracing("a subscriber at INFO", &bare, LevelFilter::INFO),
            with_tracing("a subscriber at DEBUG", &bare, LevelFilter::DEBUG),
        ];
        measure("A subscriber", &traced).await;
    });
}

/// Runs `pairs` pairs without measuring or printing anything.
async fn run_pairs(bare: &Contender, pairs: usize) {
    let tasks = (0..TASKS).map(|task| {
        let bare = bare.clone();
        tokio::spawn(async move {
            for number in 0..pairs / TASKS {
                assert!(bare.once(format!("{task}-{number}")).await);
            }
        })
    });
    for task in tasks.collect::<Vec<_>>() {
        task.await.expect("a task of the bench");
    }
}

/// A contender whose metrics go to a Prometheus recorder.
#[cfg(feature = "metrics")]
fn recorded(urls: &[String]) -> Option<Contender> {
    let builder = metrics_exporter_prometheus::PrometheusBuilder::new();
    let collected = builder
        .set_buckets(&[0.0005, 0.001, 0.005, 0.01, 0.1, 1.0, 10.0])
        .and_then(|builder| builder.install_recorder());
    let collected = collected.expect("no other recorder");
    // Render periodically, as a scrape would, so that samples do not pile up.
    std::thread::spawn(move || {
        loop {
            std::thread::sleep(Duration::from_secs(1));
            drop(collected.render());
        }
    });
    Some(pair("a recorder collects", client(urls)))
}

#[cfg(not(feature = "metrics"))]
fn recorded(_: &[String]) -> Option<Contender> {
    None
}

/// A contender that runs under a tracing subscriber with this level.
fn with_tracing(name: &str, bare: &Contender, level: LevelFilter) -> Contender {
    let subscriber = tracing_subscriber::registry().with(level);
    let dispatch = Dispatch::new(subscriber);
    let bare = bare.clone();
    Contender::new(name, move |key| {
        let (bare, dispatch) = (bare.clone(), dispatch.clone());
        async move { bare.once(key).with_subscriber(dispatch).await }
    })
}

async fn measure(what: &str, contenders: &[Contender]) {
    for tasks in [1, 64, 1_000] {
        let plan = Plan {
            tasks,
            rounds: setting("QUORUMLOCK_BENCH_ROUNDS", 11, 1),
            slice: Duration::from_millis(if is_measured() { 300 } else { 20 }),
        };
        // Run on a worker thread of the runtime, as a service would.
        let contenders = contenders.to_vec();
        let rounds = tokio::spawn(async move { interleave(plan, &contenders).await });
        println!("{what}\n{}", rounds.await.expect("the rounds"));
    }
}
