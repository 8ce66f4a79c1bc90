//! The README's program, on the nodes in `QUORUMLOCK_NODES`.
//!
//! ```text
//! QUORUMLOCK_NODES=$(scripts/cluster urls) cargo run --example first_lock
//! ```

use std::time::Duration;

use quorumlock::{Client, Config, RestartGuard};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let nodes = [std::env::var("QUORUMLOCK_NODES").map_err(|_| "set QUORUMLOCK_NODES")?];
    let client = Client::with_config(Config::new(nodes).restart_guard(RestartGuard::TrustAof))?;
    if let Err(why) = client.ready().await {
        println!("Waiting: {why}");
    }

    let lock = client.lock("report").ttl(Duration::from_secs(10));
    let guard = lock.wait(Duration::from_secs(90)).acquire().await?;
    println!("Locked, with fencing token {}", guard.fencing_token());
    tokio::time::sleep(Duration::from_secs(15)).await; // The guard extends the lock meanwhile.
    guard.release().await?;
    Ok(())
}
