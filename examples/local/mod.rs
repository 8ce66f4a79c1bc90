//! Finds the nodes for the examples. A real program has its nodes in its own settings.

use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::time::Duration;
use std::{env, process};

use quorumlock::{Config, RestartGuard};

/// Windows takes seconds to report a closed port, even on loopback.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(200);

/// Returns the settings for [`nodes`].
#[allow(dead_code, reason = "`first_lock` writes its settings out")]
pub fn config() -> Config {
    let config = Config::new(nodes());
    if env::var("QUORUMLOCK_NODES").is_ok() {
        return config;
    }
    // The local nodes have append-only files, so an example need not wait a minute after you restart them.
    config.restart_guard(RestartGuard::TrustAof)
}

/// Returns the URLs in `QUORUMLOCK_NODES`, or else those of the five local nodes.
///
/// A client waits for missing nodes, which would look like a hang. So this says how to start the local nodes if most
/// of them are down, and exits with 2 if all are.
pub fn nodes() -> Vec<String> {
    if let Ok(urls) = env::var("QUORUMLOCK_NODES") {
        // The library splits a list of URLs itself.
        return vec![urls];
    }
    // `scripts/cluster` reads the same variable.
    let base = env::var("QUORUMLOCK_CLUSTER_BASE_PORT").unwrap_or_default();
    let first: u16 = base.parse().unwrap_or(7101);
    let last = first.saturating_add(4);
    let addresses = (first..=last).map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
    let is_up = |address: &SocketAddr| TcpStream::connect_timeout(address, CONNECT_TIMEOUT).is_ok();
    let up = addresses.clone().filter(is_up).count();
    if up < 3 {
        eprintln!(
            "A lock needs 3 of the 5 nodes on 127.0.0.1:{first} to {last}, and {up} can be reached.\n\
             Start them with `scripts/cluster up` or `docker compose up -d --wait`,\n\
             or name other nodes in QUORUMLOCK_NODES."
        );
    }
    if up == 0 {
        process::exit(2);
    }
    addresses
        .map(|address| format!("redis://{address}"))
        .collect()
}
