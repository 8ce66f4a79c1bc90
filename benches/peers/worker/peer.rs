//! One interface for the Rust libraries, each with its default settings.

use std::{sync::Arc, time::Duration};

use distributed_lock_core::traits::{DistributedLock, LockHandle, LockProvider};
use distributed_lock_redis::{RedisLockHandle, RedisLockProvider};
use rand::RngExt;

use crate::contenders::{PLAIN, RELEASED, RSLOCK, TODAY};

/// The TTL where a library has no default.
const TTL: Duration = Duration::from_secs(10);

/// The maximum random pause before a retry, for a library that does not wait itself. The value matches the retry delay
/// of rslock and pottery.
const RETRY_DELAY_MS: u64 = 200;

/// A connected client of one library.
#[derive(Clone)]
pub enum Peer {
    Quorumlock(quorumlock::Client),
    Released(release::Client),
    Rslock(rslock::LockManager),
    Distributed(Arc<RedisLockProvider>),
}

/// A lock that is held.
pub enum Held {
    Quorumlock(quorumlock::Guard),
    Released(release::Guard),
    Rslock(rslock::LockGuard),
    Distributed(RedisLockHandle),
}

impl Peer {
    pub async fn connect(name: &str, urls: &[String]) -> Result<Self, String> {
        match name {
            TODAY | PLAIN => {
                let config = quorumlock::Config::new(urls.to_vec()).fencing(name != PLAIN);
                quorumlock::Client::with_config(config)
                    .map(Self::Quorumlock)
                    .map_err(|error| error.to_string())
            }
            RELEASED => release::Client::open(urls)
                .map(Self::Released)
                .map_err(|error| error.to_string()),
            RSLOCK => {
                let urls = urls.iter().map(String::as_str).collect();
                Ok(Self::Rslock(rslock::LockManager::new(urls)))
            }
            "distributed-lock-redis" => RedisLockProvider::builder()
                .urls(urls)
                .build()
                .await
                .map(|provider| Self::Distributed(Arc::new(provider)))
                .map_err(|error| error.to_string()),
            _ => Err(format!("no such library: {name}")),
        }
    }

    /// Takes the lock with the library's own waiting. Returns `None` if the library fails or gives up.
    pub async fn acquire(&self, key: &str) -> Option<Held> {
        match self {
            Self::Quorumlock(client) => {
                let guard = client.lock(key).acquire().await.ok()?;
                Some(Held::Quorumlock(guard))
            }
            Self::Released(client) => client.lock(key).acquire().await.ok().map(Held::Released),
            Self::Rslock(manager) => {
                let guard = manager.acquire(key.as_bytes(), TTL).await.ok()?;
                Some(Held::Rslock(guard))
            }
            Self::Distributed(provider) => {
                let handle = provider.create_lock(key).acquire(None).await.ok()?;
                Some(Held::Distributed(handle))
            }
        }
    }

    /// Pauses before a retry, unless the library has already waited.
    pub async fn pause(&self) {
        if let Self::Distributed(_) = self {
            let millis = rand::rng().random_range(0..RETRY_DELAY_MS);
            tokio::time::sleep(Duration::from_millis(millis)).await;
        }
    }
}

impl Held {
    /// Whether the library reports a successful release. rslock reports no result, so it always counts as success.
    pub async fn release(self) -> bool {
        match self {
            Self::Quorumlock(guard) => guard.release().await.is_ok(),
            Self::Released(guard) => guard.release().await.is_ok(),
            Self::Rslock(guard) => {
                guard.release().await;
                true
            }
            Self::Distributed(handle) => handle.release().await.is_ok(),
        }
    }
}
