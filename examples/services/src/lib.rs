//! Helpers that the examples share.

#[path = "../../local/mod.rs"]
pub mod local;

use quorumlock::{Client, ConfigError};
use tokio::signal::ctrl_c;
use tokio::signal::unix::{SignalKind, signal};

/// Creates a client for the nodes in `QUORUMLOCK_NODES`, or else for the nodes of `scripts/cluster up`.
pub fn client() -> Result<Client, ConfigError> {
    Client::with_config(local::config())
}

/// Waits for Ctrl-C, or for SIGTERM, which systemd and Kubernetes send. A service that does not handle these signals
/// dies at once, and its locks stay held until their TTL expires.
pub async fn told_to_end() -> std::io::Result<()> {
    let mut term = signal(SignalKind::terminate())?;
    tokio::select! {
        _ = term.recv() => Ok(()),
        interrupted = ctrl_c() => interrupted,
    }
}
