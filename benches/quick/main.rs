//! `cargo bench`: the cost of a lock on five real nodes on loopback. `scripts/bench` has the comparisons.

#[cfg(unix)]
mod locks;

use std::process::ExitCode;

#[cfg(unix)]
fn main() -> ExitCode {
    if support::find_server().is_none() {
        eprintln!(
            "The benchmark starts five nodes, but neither redis-server nor valkey-server is on the PATH.\n\
             Install one (`apt-get install redis-server`, `brew install redis`), or put its path into QUORUMLOCK_SERVER."
        );
        return ExitCode::FAILURE;
    }
    divan::main();
    ExitCode::SUCCESS
}

#[cfg(not(unix))]
fn main() -> ExitCode {
    eprintln!("The benchmark starts Redis servers, which needs Unix. On Windows, run it in WSL.");
    ExitCode::FAILURE
}
