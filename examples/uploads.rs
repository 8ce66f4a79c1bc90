//! A distributed semaphore that allows three uploads at a time across all processes.
//!
//! ```text
//! scripts/cluster up
//! cargo run --example uploads      # in several terminals
//! ```
//!
//! As with `tokio::sync::Semaphore`, a task waits for a permit and returns it by dropping it. Here all hosts share the
//! permits, and the permit of a dead process becomes free after its `ttl`.

mod local;

use std::error::Error;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use futures::future::try_join_all;
use quorumlock::{AcquireError, Client, Lock};

const PERMITS: usize = 3;
const FILES: usize = 12;

/// The number of uploads in progress in this process, and its maximum so far.
static NOW: AtomicUsize = AtomicUsize::new(0);
static MOST: AtomicUsize = AtomicUsize::new(0);

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let client = Client::with_config(local::config())?;
    let uploads = client.semaphore("uploads", PERMITS);
    try_join_all((0..FILES).map(|file| upload(&uploads, file))).await?;
    println!("{FILES} files uploaded, {} at a time", MOST.load(SeqCst));
    Ok(())
}

async fn upload(uploads: &Lock, file: usize) -> Result<(), AcquireError> {
    let permit = uploads.acquire().await?;
    MOST.fetch_max(NOW.fetch_add(1, SeqCst) + 1, SeqCst);
    println!(
        "file {file} with {}",
        String::from_utf8_lossy(permit.resource())
    );
    tokio::time::sleep(Duration::from_millis(20)).await;
    NOW.fetch_sub(1, SeqCst);
    drop(permit);
    Ok(())
}
