//! The latency of one uncontended acquire+release pair: five servers, one task, and a new key each time.
//!
//! The contenders run in interleaved rounds, and are compared by their ratios to plain redis-rs.
//!
//! ```text
//! cargo bench --bench round_trip
//! QUORUMLOCK_SERVER=/path/to/valkey-server QUORUMLOCK_BENCH_SEED=7 cargo bench --bench round_trip
//! ```

use std::time::Duration;

use support::bench::{
    Contender, Plan, Servers, client, interleave, is_measured, pair, plain, raw_pair,
};

const NODES: usize = 5;
const TTL: Duration = Duration::from_secs(10);

fn main() {
    let servers = Servers::start(NODES);
    let runtime = support::bench::runtime();
    let contenders = runtime.block_on(contenders(&servers.urls()));

    let rounds = runtime.spawn(async move { interleave(plan(), &contenders).await });
    println!("{}", runtime.block_on(rounds).expect("the rounds"));
}

/// The contenders. The first is the baseline.
async fn contenders(urls: &[String]) -> Vec<Contender> {
    vec![
        raw_pair(urls, TTL).await,
        pair("without tokens", plain(urls)),
        pair("quorumlock", client(urls)),
    ]
}

fn plan() -> Plan {
    let measured = is_measured();
    Plan {
        tasks: 1,
        rounds: if measured { 25 } else { 1 },
        slice: Duration::from_millis(if measured { 200 } else { 20 }),
    }
}
