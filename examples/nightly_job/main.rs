//! Three workers compete for one nightly job while workers and nodes crash.
//!
//! ```text
//! scripts/demo                  brings five nodes up, runs this, takes them down
//!
//! worker.rs     how a service uses the library: read this one
//! reporter.rs   the worker's pipes to the parent process
//! scenario.rs   the faults, and what must happen after each
//! overlap_check.rs    checks that no two workers run the job at the same time
//! workers.rs, nodes.rs, events.rs    worker processes, nodes, and the events on the pipes
//! ```
//!
//! The program exits with 0 only if every step had the expected result. Otherwise it names the step that failed.

use std::env;
use std::process::ExitCode;

mod events;
mod nodes;
mod overlap_check;
mod reporter;
mod scenario;
mod worker;
mod workers;

#[tokio::main]
async fn main() -> ExitCode {
    let is_worker = env::args()
        .nth(1)
        .is_some_and(|argument| argument == "worker");
    if is_worker {
        return match worker::serve(&reporter::Reporter::new()).await {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => {
                eprintln!("a worker gives up: {error}");
                ExitCode::FAILURE
            }
        };
    }
    match scenario::run().await {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("\nNot as it should be: {failure}");
            ExitCode::FAILURE
        }
    }
}
