//! Many workers write at the same time, and one migration excludes them all.
//!
//! ```text
//! scripts/cluster up
//! cargo run --example migration
//! ```
//!
//! The example uses the nodes in `QUORUMLOCK_NODES`, or else the nodes of `scripts/cluster up`. The workers and the
//! migration are tasks here, each with a client of its own, as if they ran on different hosts.
//!
//! The workers hold the lock `accounts` as readers, and do not wait for each other. The migration takes the same lock
//! exclusively, so it begins when the last worker has released the lock, and new work has to wait. After moving the
//! data, the migration downgrades to a shared lock, so that the workers can continue while it checks its result.

mod local;

use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::time::Duration;

use quorumlock::{Client, RunError};

const WORKERS: usize = 4;

/// The number of active workers, the current format, and the number of accounts written in each format.
#[derive(Default)]
struct Accounts {
    workers: AtomicU32,
    format: AtomicU32,
    written: [AtomicU32; 2],
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let config = local::config();
    let accounts = Arc::new(Accounts::default());
    let mut workers = Vec::new();
    for _ in 0..WORKERS {
        let (client, accounts) = (Client::with_config(config.clone())?, Arc::clone(&accounts));
        workers.push(tokio::spawn(async move { work(&client, &accounts).await }));
    }
    migrate(&Client::with_config(config)?, &accounts).await?;
    for worker in workers {
        worker.await??;
    }
    let [old, new] = accounts.written.each_ref().map(|count| count.load(SeqCst));
    println!("{old} accounts were written in the old format, {new} in the new one");
    Ok(())
}

/// Writes accounts under the shared lock, until this worker has written one in the new format.
async fn work(client: &Client, accounts: &Accounts) -> Result<(), RunError> {
    let lock = client.lock("accounts").shared();
    for _ in 0..1_000 {
        let format = lock.run(async |_held| {
            accounts.workers.fetch_add(1, SeqCst);
            let format = accounts.format.load(SeqCst);
            tokio::time::sleep(Duration::from_millis(5)).await;
            assert_eq!(
                format,
                accounts.format.load(SeqCst),
                "changed under a worker"
            );
            accounts.written[format as usize].fetch_add(1, SeqCst);
            accounts.workers.fetch_sub(1, SeqCst);
            format
        });
        if format.await? == 1 {
            break;
        }
    }
    Ok(())
}

/// Changes the format while no worker is active.
async fn migrate(client: &Client, accounts: &Accounts) -> Result<(), Box<dyn Error>> {
    tokio::time::sleep(Duration::from_millis(100)).await;
    let mut guard = client.lock("accounts").acquire().await?;
    println!(
        "the migration is alone, {} workers",
        accounts.workers.load(SeqCst)
    );
    tokio::time::sleep(Duration::from_millis(50)).await;
    assert_eq!(accounts.workers.load(SeqCst), 0, "somebody works");
    accounts.format.store(1, SeqCst);
    // After the downgrade the workers may continue, but a second migration still cannot start.
    guard.downgrade().await?;
    println!("the migration is done, and looks at what it did");
    tokio::time::sleep(Duration::from_millis(50)).await;
    Ok(())
}
