//! Operator tasks: show the status of a lock, list locks, or force a release.
//!
//! ```text
//! cargo run --example operator -- status nightly
//! cargo run --example operator -- list seat/
//! cargo run --example operator -- force-release nightly
//! ```
//!
//! The example uses the nodes in `QUORUMLOCK_NODES`, or else the nodes of `scripts/cluster up`. It exits with 0 if the
//! lock is held or was released, with 1 if the lock is free, and with 2 if too few nodes answer.

mod local;

use std::error::Error;
use std::process::ExitCode;

use futures::executor::block_on;
use quorumlock::{Client, ForceReleaseError, LockState};

fn main() -> Result<ExitCode, Box<dyn Error>> {
    let client = Client::with_config(local::config())?;
    let mut args = std::env::args().skip(1);
    let (verb, name) = (args.next().unwrap_or_default(), args.next());
    let name = name.unwrap_or_default();
    let code = match verb.as_str() {
        "status" => {
            let status = block_on(client.status(&name))?;
            println!("{status}");
            match status.state {
                _ if status.state.is_held() => 0,
                LockState::Free => 1,
                _ => 2,
            }
        }
        "list" => {
            let listing = block_on(client.list(&name));
            println!("{listing}");
            if listing.complete { 0 } else { 2 }
        }
        "force-release" => match block_on(client.force_release(&name)) {
            Ok(freed) => {
                println!("{freed}");
                println!("The holder, if it lives, works on until its next extension.");
                if freed.was_held { 0 } else { 1 }
            }
            Err(error @ ForceReleaseError::Unconfirmed(_)) => {
                eprintln!("{error}");
                2
            }
            Err(error) => return Err(error.into()),
        },
        _ => return Err("usage: operator status|list|force-release NAME".into()),
    };
    Ok(ExitCode::from(code))
}
