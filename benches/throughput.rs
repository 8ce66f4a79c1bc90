//! How many acquire+release pairs a process gets done with 1, 64 and 1,000 tasks at once, and what
//! each costs it in CPU time, beside redis-rs alone, and beside the limit: the same commands from one
//! thread, written by hand. Every task uses a key of its own each time. A second part sets a cluster of three
//! shards beside three independent nodes.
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
        // On a worker of the runtime, as a service would be.
        let contenders = contenders.to_vec();
        let rounds = tokio::spawn(async move { interleave(plan, &contenders).await });
        println!("{}", rounds.await.expect("the rounds"));
    }
}
