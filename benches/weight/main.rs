//! A small Tokio program that holds one lock, with the library that a feature selects, and prints its number of threads.

use std::error::Error;
use std::time::Duration;

#[tokio::main(worker_threads = 2)]
async fn main() -> Result<(), Box<dyn Error>> {
    #[cfg(feature = "quorumlock")]
    let client = quorumlock::Client::open(std::env::args().skip(1))?;
    #[cfg(feature = "quorumlock")]
    let guard = client.lock("report").acquire().await?;

    #[cfg(feature = "rslock")]
    let manager = rslock::LockManager::new(std::env::args().skip(1).collect());
    #[cfg(feature = "rslock")]
    let lock = manager.lock("report", Duration::from_secs(10)).await?;

    tokio::time::sleep(Duration::from_secs(1)).await;
    println!("{}", std::fs::read_dir("/proc/self/task")?.count());

    #[cfg(feature = "quorumlock")]
    guard.release().await?;
    #[cfg(feature = "rslock")]
    manager.unlock(&lock).await;
    Ok(())
}
