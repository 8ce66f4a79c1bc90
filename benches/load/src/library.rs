//! One interface to the three libraries.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use support::bench::today;
use tokio::task::JoinSet;

/// The default `ttl` and `node_timeout`.
pub const TTL: Duration = Duration::from_secs(10);
pub const TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Library {
    Rslock,
    Released,
    Today,
}

impl Library {
    pub const ALL: [Library; 3] = [Library::Rslock, Library::Released, Library::Today];

    /// A client that has taken its first lock. rslock has no node timeout.
    pub async fn connect(self, urls: &[String], node_timeout: Duration) -> Client {
        macro_rules! open {
            ($version:ident) => {
                $version::Client::with_config(
                    $version::Config::new(urls).node_timeout(node_timeout),
                )
                .expect("valid settings")
            };
        }
        let client = match self {
            Library::Rslock => {
                let mut manager = rslock::LockManager::new(urls.to_vec());
                manager.set_retry(1, Duration::from_millis(1));
                Client::Rslock(manager)
            }
            Library::Released => Client::Released(open!(release)),
            Library::Today => Client::Today(open!(today)),
        };
        client.pair(TTL).await;
        client
    }
}

#[derive(Clone)]
pub enum Client {
    Rslock(rslock::LockManager),
    Released(release::Client),
    Today(today::Client),
}

/// Keeps a lock, and tells whether it is still held.
pub type Held = Box<dyn Fn() -> bool + Send>;

/// Evaluates `$ours` with a client of either version, or `$theirs` with rslock's.
macro_rules! either {
    ($self:expr, $client:ident => $ours:expr, $manager:pat => $theirs:expr) => {
        match $self {
            Client::Released($client) => $ours,
            Client::Today($client) => $ours,
            Client::Rslock($manager) => $theirs,
        }
    };
}

pub fn new_name() -> String {
    static NEXT: AtomicU64 = AtomicU64::new(10_000_000);
    format!("order/{}", NEXT.fetch_add(1, Ordering::Relaxed))
}

impl Client {
    /// Acquires and releases a new name, and returns the time that the acquisition took. rslock tries only once.
    pub async fn pair(&self, wait: Duration) -> Option<Duration> {
        let (name, start) = (new_name(), Instant::now());
        either!(self, client => {
            let guard = client.lock(name).wait(wait).acquire().await.ok()?;
            let took = start.elapsed();
            guard.release().await.ok().map(|()| took)
        }, manager => {
            let lock = manager.lock(name.as_bytes(), TTL).await.ok()?;
            let took = start.elapsed();
            manager.unlock(&lock).await;
            Some(took)
        })
    }

    /// Waits for a lock, or for one of several permits. Returns `None` for rslock, which neither queues nor extends.
    pub async fn hold(self, name: String, permits: usize) -> Option<Held> {
        either!(self, client => {
            let lock = if permits > 1 { client.semaphore(name, permits) } else { client.lock(name) };
            let guard = lock.wait_forever().acquire().await.expect("healthy nodes");
            Some(Box::new(move || guard.is_held()))
        }, _ => None)
    }

    /// Asks for `count` new names at once, and returns the locks that it has after a minute at the latest.
    pub async fn hold_many(&self, count: usize) -> Vec<Held> {
        let hold = |_| tokio::time::timeout(6 * TTL, self.clone().hold(new_name(), 1));
        let results = (0..count)
            .map(hold)
            .collect::<JoinSet<_>>()
            .join_all()
            .await;
        results.into_iter().flatten().flatten().collect()
    }
}

pub fn lost(locks: &[Held]) -> usize {
    locks.iter().filter(|is_held| !is_held()).count()
}

/// The table cells for the results of [`Client::pair`]: the p99 of an acquire, and the failures.
pub fn p99_and_failures(results: &[Option<Duration>]) -> String {
    let mut times: Vec<_> = results.iter().copied().flatten().collect();
    times.sort_unstable();
    let p99 = times
        .get(times.len() * 99 / 100)
        .map_or(f64::NAN, Duration::as_secs_f64);
    format!("{:.0} | {}", p99 * 1e3, results.len() - times.len())
}
