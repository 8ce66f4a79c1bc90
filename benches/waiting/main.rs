//! The cost of waiting as the number of waiters grows, on five nodes.

mod bare;
mod crowds;
mod handovers;
mod memory;
mod refusals;
mod tries;

use harness::library::Library;

fn main() {
    harness::run_parts(&[
        ("handovers", handovers::run),
        // These parts print the rows of one table, which the first of them begins.
        ("tries", tries::run),
        ("semaphore", crowds::semaphore),
        ("refusals", refusals::run),
        ("growth", crowds::growth),
        ("memory", || memory::run(Library::Today)),
        ("released-memory", || memory::run(Library::Released)),
    ]);
}

fn client(urls: &[String]) -> quorumlock::Client {
    quorumlock::Client::open(urls).expect("valid URLs")
}
