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
    let client = Client::with_config(Config::new(nodes).restart_guard(RestartGuard::TrustAof))?;
    if let Err(why) = client.ready().await {
        println!("Waiting: {why}"); // Says why the nodes cannot grant a lock yet.
    }

    let report = client.lock("report").run(async |held| {
        println!("Locked, with fencing token {}", held.fencing_token());
        tokio::time::sleep(Duration::from_secs(15)).await; // The lock is extended meanwhile.
    });
    report.await?;
    Ok(())
}
