//! Throughput and CPU time of acquire+release pairs with 1, 64 and 1,000 concurrent tasks, each on a new key. The
//! baselines are plain redis-rs and, as the upper bound, a minimal single-threaded client that sends the same commands.
//! A second part compares a cluster of three shards with three independent nodes.
//!
//! ```text
//! cargo bench --bench throughput
//! QUORUMLOCK_BENCH_ROUNDS=25 cargo bench --bench throughput
//! ```

use std::time::Duration;

use support::bench::{
    Contender, Plan, Servers, bare_pair, client, interleave, is_measured, pair, plain, raw_pair,
    setting,
};
use support::{Server, ShardedCluster};

const NODES: usize = 5;
const TTL: Duration = Duration::from_secs(10);

fn main() {
    let servers = Servers::start(NODES);
    let runtime = support::bench::runtime();
    runtime.block_on(async {
        let urls = servers.urls();
        let contenders = [
            raw_pair(&urls, TTL).await,
            pair("without tokens", plain(&urls)),
            bare_pair("bare", &urls, false),
            pair("quorumlock", client(&urls)),
            bare_pair("bare, fenced", &urls, true),
        ];
        compare(&contenders).await;
    });
    drop(servers);

    let independent = Servers::start(3);
    let cluster = ShardedCluster::start(&Server::builder(), false, TTL);
    runtime.block_on(compare(&[
        pair("three nodes", client(&independent.urls())),
        pair("three shards", client(&[cluster.url()])),
    ]));
}

async fn compare(contenders: &[Contender]) {
    for tasks in [1, 64, 1_000] {
        let plan = Plan {
            tasks,
            rounds: setting("QUORUMLOCK_BENCH_ROUNDS", 31, 1),
            slice: Duration::from_millis(if is_measured() { 300 } else { 20 }),
        };
        // Run on a worker thread of the runtime, as a service would.
        let contenders = contenders.to_vec();
        let rounds = tokio::spawn(async move { interleave(plan, &contenders).await });
        println!("{}", rounds.await.expect("the rounds"));
    }
}
