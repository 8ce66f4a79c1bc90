//! Transfers money between two accounts under both accounts' locks. Callers may name the accounts in any order.
//!
//! ```text
//! scripts/cluster up
//! cargo run --example transfer
//! ```
//!
//! Two tasks transfer money in opposite directions at the same time. If they took the locks one by one, each could hold
//! the lock that the other task needs, and deadlock. `lock_all` acquires both locks or neither.

mod local;

use std::error::Error;
use std::sync::Mutex;
use std::time::Duration;

use quorumlock::fence::Highest;
use quorumlock::{Client, RunError};

/// An account that refuses writes with a stale fencing token.
struct Account {
    name: &'static str,
    cents: Mutex<i64>,
    highest: Highest,
}

impl Account {
    fn new(name: &'static str, cents: i64) -> Self {
        Account {
            name,
            cents: Mutex::new(cents),
            highest: Highest::new(),
        }
    }

    fn cents(&self) -> i64 {
        *self.cents.lock().unwrap_or_else(|error| error.into_inner())
    }

    fn set(&self, cents: i64) {
        *self.cents.lock().unwrap_or_else(|error| error.into_inner()) = cents;
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let client = Client::with_config(local::config())?;
    let (ada, bob) = (
        Account::new("account/ada", 10_000),
        Account::new("account/bob", 10_000),
    );
    let there = async {
        for _ in 0..20 {
            transfer(&client, &ada, &bob, 300).await?;
        }
        Ok::<(), RunError>(())
    };
    let back = async {
        for _ in 0..20 {
            transfer(&client, &bob, &ada, 200).await?;
        }
        Ok(())
    };
    tokio::try_join!(there, back)?;
    println!("ada has {}, bob has {}", ada.cents(), bob.cents());
    Ok(())
}

async fn transfer(
    client: &Client,
    from: &Account,
    to: &Account,
    cents: i64,
) -> Result<(), RunError> {
    // `lock_all` accepts a repeated name, but the writes below need two accounts.
    if from.name == to.name {
        return Ok(());
    }
    // The wait must leave time for the work within the timeout of the customer's request.
    let both = client
        .lock_all([from.name, to.name])
        .wait(Duration::from_secs(5));
    both.run(async |held| {
        let (left, more) = (from.cents() - cents, to.cents() + cents);
        // However long this takes, no other client changes the two accounts while the lock is held.
        tokio::task::yield_now().await;
        // One token covers both accounts. Each account refuses a token below the highest that it has seen, and nothing
        // is written until both have accepted. In a database this would be one transaction.
        let token = held.fencing_token();
        let set = || (from.set(left), to.set(more));
        // All transfers check the accounts in the same order, to avoid a deadlock.
        let (one, other) = if from.name < to.name {
            (from, to)
        } else {
            (to, from)
        };
        let written = one.highest.write(token, || other.highest.write(token, set));
        let written = matches!(written, Ok(Ok(_)));
        println!(
            "{} → {}: {cents}, token {token}, written: {written}",
            from.name, to.name
        );
    })
    .await
}
