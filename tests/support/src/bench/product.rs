//! The library as a benchmark contender.

use std::time::Duration;

use quorumlock::{Client, Config};

use super::Contender;

/// A client of these nodes with the library's defaults.
///
/// # Panics
/// If a URL is invalid.
pub fn client(urls: &[String]) -> Client {
    Client::open(urls).expect("URLs of servers that we started")
}

/// A node timeout that neither a slow disk nor a crowd of tasks on two cores reaches.
pub const PATIENT_TIMEOUT: Duration = Duration::from_secs(2);

/// A client with the library's defaults, except for [`PATIENT_TIMEOUT`].
///
/// # Panics
/// If a URL is invalid.
pub fn patient_client(urls: &[String]) -> Client {
    let config = Config::new(urls.to_vec()).node_timeout(PATIENT_TIMEOUT);
    Client::with_config(config).expect("URLs of servers that we started")
}

/// A client without fencing tokens, which does the same work as the redis-rs baseline.
///
/// # Panics
/// If a URL is invalid.
pub fn plain(urls: &[String]) -> Client {
    let config = Config::new(urls.to_vec()).fencing(false);
    Client::with_config(config).expect("URLs of servers that we started")
}

/// A contender that acquires and releases a lock through `client`.
pub fn pair(name: &str, client: Client) -> Contender {
    Contender::new(name, move |key| {
        let client = client.clone();
        async move {
            match client.lock(key).acquire().await {
                Ok(guard) => guard.release().await.is_ok(),
                Err(_) => false,
            }
        }
    })
}

/// A contender that only acquires a lock. It drops the guard, and does not wait for the release.
pub fn acquire(name: &str, config: Config) -> Contender {
    let client = Client::with_config(config).expect("a configuration of the bench");
    Contender::new(name, move |key| {
        let client = client.clone();
        async move { client.lock(key).acquire().await.is_ok() }
    })
}
