//! Helpers that the examples share.

use quorumlock::{Client, ConfigError};
use tokio::signal::ctrl_c;
use tokio::signal::unix::{SignalKind, signal};

/// Creates a client for the nodes in `QUORUMLOCK_NODES`, or else for the nodes of `scripts/cluster up`. It does no I/O,
/// so a service can start even while its nodes are down.
pub fn client() -> Result<Client, ConfigError> {
    let nodes = std::env::var("QUORUMLOCK_NODES").unwrap_or_else(|_| {
        let node = |port| format!("redis://127.0.0.1:{port}");
        (7101..=7105).map(node).collect::<Vec<_>>().join(",")
    });
    Client::open(nodes.split(','))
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
