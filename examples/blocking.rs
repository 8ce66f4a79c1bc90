//! A program without async: one process at a time writes a report.
//!
//! ```text
//! scripts/cluster up
//! cargo run --example blocking
//! ```
//!
//! Every call blocks its thread. The client extends the lock on a thread of its own.

mod local;

use std::error::Error;
use std::thread::sleep;
use std::time::Duration;

use quorumlock::blocking::Client;
use quorumlock::{AcquireError, Held, RunError};

/// The number of pages in the report. Writing each page takes `PAGE`.
const PAGES: u32 = 5;
const PAGE: Duration = Duration::from_millis(100);

fn main() -> Result<(), Box<dyn Error>> {
    let client = Client::with_config(local::config())?;
    // Wait up to half a minute for another process to finish its report.
    let lock = client.lock("report").wait(Duration::from_secs(30));

    match lock.run(|held| write_report(&held)) {
        Ok(pages) => println!("{} pages written", pages?),
        Err(RunError::Acquire(AcquireError::Contended(attempt))) => println!("later: {attempt}"),
        // Another client may hold the lock by now, so the last page may be invalid.
        Err(RunError::Lost(loss)) => println!("lost: {loss}"),
        Err(error) => return Err(error.into()),
    }

    // A lock can also be held through a guard, which releases the lock when it goes out of scope.
    let guard = client.lock("index").acquire()?;
    println!("indexing, token {}", guard.fencing_token());
    Ok(())
}

/// Blocking work cannot be cancelled when the lock is lost, so it checks the lock before each page.
fn write_report(held: &Held) -> Result<u32, std::io::Error> {
    for page in 1..=PAGES {
        if !held.is_held() {
            return Ok(page - 1);
        }
        sleep(PAGE);
        println!(
            "page {page}, token {}, good for {:?}",
            held.fencing_token(),
            held.remaining()
        );
    }
    Ok(PAGES)
}
