//! Ninety requests miss a cache at the same moment, and one of them queries the database.
//!
//! ```text
//! scripts/cluster up
//! cargo run --example cache
//! scripts/cluster kill 1 2 3
//! cargo run --example cache    # without a majority, each of the three clients queries once
//! ```
//!
//! The cache is the Redis server in `CACHE_URL`, or else the last node. The example overwrites its key `demo:prices`.

#[path = "../local/mod.rs"]
mod local;
mod recipe;

use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use anyhow::Context;
use futures::future::try_join_all;
use quorumlock::Client;
use redis::AsyncCommands;

/// Each client stands for one process of a service.
const CLIENTS: usize = 3;
const REQUESTS: usize = 90;

/// This is far longer than a query, and leaves time for one within a request timeout of 5 s.
const WAIT: Duration = Duration::from_secs(3);

static QUERIES: AtomicUsize = AtomicUsize::new(0);

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let config = local::config();
    let clients = (0..CLIENTS).map(|_| Client::with_config(config.clone()));
    let clients = clients.collect::<Result<Vec<_>, _>>()?;

    let mut cache = redis::Client::open(cache_url())?
        .get_multiplexed_async_connection()
        .await
        .context("cannot reach the cache; start the last node, or set CACHE_URL")?;
    // An earlier run may have left the value there.
    let () = cache.del("demo:prices").await?;

    let callers = clients.iter().cycle().take(REQUESTS);
    try_join_all(callers.map(|client| recipe::prices(client, &cache, WAIT, query))).await?;
    println!("requests: {REQUESTS}, queries: {}", QUERIES.load(SeqCst));
    Ok(())
}

fn cache_url() -> String {
    std::env::var("CACHE_URL").unwrap_or_else(|_| {
        let nodes = local::nodes().join(",");
        nodes.rsplit(',').take(1).collect()
    })
}

async fn query() -> anyhow::Result<String> {
    QUERIES.fetch_add(1, SeqCst);
    tokio::time::sleep(Duration::from_millis(100)).await;
    Ok(String::from("tea 3, coffee 4"))
}
