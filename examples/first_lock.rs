//! The README's program.
//!
//! ```text
//! scripts/cluster up
//! cargo run --example first_lock
//! ```

mod local;

use std::time::Duration;

use quorumlock::{Client, Config, RestartGuard};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let nodes = local::nodes();
    // These nodes keep their locks in append-only files (AOF), so use them at once after a restart.
    let client = Client::with_config(Config::new(nodes).restart_guard(RestartGuard::TrustAof))?;
    // This check is optional. Without it, `run` would wait for failed nodes in silence.
    if let Err(why) = client.ready().await {
        println!("Waiting: {why}");
    }

    let lock = client.lock("report");
    lock.run(async |held| {
        println!("Locked, with fencing token {}", held.fencing_token());
        tokio::time::sleep(Duration::from_secs(15)).await; // The lock is extended meanwhile.
    })
    .await?;
    Ok(())
}
