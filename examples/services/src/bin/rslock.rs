//! A service that still locks with rslock. While it holds `nightly`, `quorumlock run --plain nightly` waits, and the
//! other way round.
//!
//! It tries the lock once, and holds it until its standard input ends.

use std::error::Error;
use std::time::Duration;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let nodes = std::env::var("QUORUMLOCK_NODES").map_err(|_| "set QUORUMLOCK_NODES")?;
    let manager = rslock::LockManager::new(nodes.split(',').collect());
    let Ok(lock) = manager.lock(b"nightly", Duration::from_secs(60)).await else {
        println!("refused");
        return Ok(());
    };
    println!("held");
    std::io::read_to_string(std::io::stdin())?;
    manager.unlock(&lock).await;
    Ok(())
}
