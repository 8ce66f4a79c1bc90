//! Three workers compete for one nightly job while workers and nodes crash.
//!
//! ```text
//! scripts/demo                  brings five nodes up, runs this, takes them down
//!
//! worker.rs     how a service uses the library: read this one
//! reporter.rs   the worker's pipes to the parent process
//! scenario.rs   the faults, and what must happen after each
//! rollback.rs   the first scene, in which a round fails and is rolled back
//! overlap_check.rs    checks that no two workers run the job at the same time
//! in_memory.rs  a short version for machines without a server
//! workers.rs, nodes.rs, events.rs    worker processes, nodes, and the events on the pipes
//! ```
//!
//! The program exits with 0 only if every step had the expected result. Otherwise it names the step that failed.
//!
//! `scripts/demo` builds this source as the package `crates/demo`, so it can use only the crates that are listed there.

use std::env;
use std::process::ExitCode;

mod events;
mod in_memory;
mod nodes;
mod overlap_check;
mod reporter;
mod rollback;
mod scenario;
mod worker;
mod workers;

#[tokio::main]
async fn main() -> ExitCode {
    let role = env::args().nth(1).unwrap_or_default();
    if role == "worker" {
        return match worker::serve(&reporter::Reporter::new()).await {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => {
                eprintln!("a worker gives up: {error}");
                ExitCode::FAILURE
            }
        };
    }
    let outcome = if role == "in-memory" {
        in_memory::run().await.map_err(|error| error.to_string())
    } else {
        scenario::run().await
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("\nThe demo failed: {failure}");
            ExitCode::FAILURE
        }
    }
}
