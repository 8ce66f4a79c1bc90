//! rslock, with the loops that a careful user would put around it.
//!
//! A try has rslock's default of three attempts. Its one error does not tell a held lock from an outage, and its
//! release reports nothing.

use std::time::Duration;

use redis::{ClientTlsConfig, TlsCertificates};
use rslock::{Lock, LockManager};
use tokio::time::{Instant, sleep, timeout_at};

use crate::history::{Outcome, now};
use crate::library::{Client, Endpoints, Library, TTL};
use crate::site::{CERTIFICATE, KEY};

/// quorumlock's default.
const WAIT: Duration = Duration::from_secs(30);
/// The mean of rslock's own pauses.
const PAUSE: Duration = Duration::from_millis(100);

pub struct Rslock(LockManager);

pub struct Lease {
    lock: Lock,
    deadline: Instant,
}

impl Lease {
    fn new(lock: Lock) -> Self {
        let deadline = Instant::now() + Duration::from_millis(lock.validity_time as u64);
        Self { lock, deadline }
    }

    /// Retries until an extension succeeds. rslock releases a lock whose extension fails, so a plain loop would lose it
    /// to any outage. This one first takes a scratch lock, which reconnects and shows that a majority answers.
    async fn extended(&self) -> Self {
        let manager = &self.lock.lock_manager;
        loop {
            let scratch = format!("scratch{}", now());
            if manager.lock(scratch.as_bytes(), TTL).await.is_ok()
                && let Ok(lock) = manager.extend(&self.lock, TTL).await
            {
                return Self::new(lock);
            }
            sleep(PAUSE).await;
        }
    }
}

impl Client for Rslock {
    const LIBRARY: Library = Library::Rslock;
    type Guard = Lease;

    fn open(endpoints: &Endpoints) -> Self {
        let open = |url: &str| {
            let Some(directory) = &endpoints.tls_files else {
                return redis::Client::open(url);
            };
            let read = |file| std::fs::read(directory.join(file));
            let certificates = TlsCertificates {
                client_tls: Some(ClientTlsConfig {
                    client_cert: read(CERTIFICATE)?,
                    client_key: read(KEY)?,
                }),
                root_cert: Some(read(CERTIFICATE)?),
            };
            redis::Client::build_with_tls(url, certificates)
        };
        let clients = endpoints
            .urls
            .iter()
            .map(|url| open(url).expect("valid settings"));
        Self(LockManager::from_clients(clients.collect()))
    }

    async fn try_acquire(&self, lock: &str) -> Result<Lease, Outcome> {
        let result = self.0.lock(lock.as_bytes(), TTL).await;
        result
            .map(Lease::new)
            .map_err(|error| Outcome::Failed(error.to_string()))
    }

    async fn acquire(&self, lock: &str) -> Result<Lease, Outcome> {
        let start = Instant::now();
        loop {
            match self.try_acquire(lock).await {
                Err(_) if start.elapsed() < WAIT => sleep(PAUSE).await,
                result => return result,
            }
        }
    }

    fn remaining(lease: &Lease) -> Duration {
        lease.deadline.saturating_duration_since(Instant::now())
    }

    async fn maintain(lease: &mut Lease) -> Result<(), String> {
        if Instant::now() + TTL * 2 / 3 >= lease.deadline {
            let extended = timeout_at(lease.deadline, lease.extended()).await;
            *lease = extended.map_err(|_| "no extension succeeded in time")?;
        }
        Ok(())
    }

    async fn release(lease: Lease) -> Result<(), Outcome> {
        lease.lock.release().await;
        Ok(())
    }
}
