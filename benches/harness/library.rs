//! One interface to the three libraries.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tokio::task::JoinSet;

/// The default `ttl` and `node_timeout`.
pub const TTL: Duration = Duration::from_secs(10);
pub const TIMEOUT: Duration = Duration::from_millis(500);

/// A node timeout that neither a slow disk nor a crowd of tasks on two cores reaches.
pub const PATIENT_TIMEOUT: Duration = Duration::from_secs(2);

/// A wait that outlasts every benchmark.
pub const FOREVER: Duration = Duration::from_secs(3_600);

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Library {
    Rslock,
    Released,
    Today,
}

impl fmt::Display for Library {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl Library {
    pub const fn name(self) -> &'static str {
        match self {
            Library::Rslock => "rslock",
            Library::Released => concat!(
                "version ",
                include_str!("../../target/last-release/VERSION")
            ),
            Library::Today => "quorumlock",
        }
    }

    /// A client that has taken its first lock.
    pub async fn connect(self, urls: &[String], node_timeout: Duration) -> Client {
        let client = self.open(urls, node_timeout);
        client.pair(&new_name(), TTL).await;
        client
    }

    /// A client with default settings, apart from `node_timeout`, which rslock does not have.
    pub fn open(self, urls: &[String], node_timeout: Duration) -> Client {
        macro_rules! open {
            ($version:ident) => {
                $version::Client::with_config(
                    $version::Config::new(urls).node_timeout(node_timeout),
                )
                .expect("valid settings")
            };
        }
        match self {
            Library::Rslock => {
                let mut manager = rslock::LockManager::new(urls.to_vec());
                manager.set_retry(1, Duration::from_millis(1));
                Client::Rslock(manager)
            }
            Library::Released => Client::Released(open!(release)),
            Library::Today => Client::Today(open!(quorumlock)),
        }
    }
}

#[derive(Clone)]
pub enum Client {
    Rslock(rslock::LockManager),
    Released(release::Client),
    Today(quorumlock::Client),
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
    /// Acquires and releases a lock, and returns the time that the acquisition took. rslock tries only once.
    pub async fn pair(&self, name: &str, wait: Duration) -> Option<Duration> {
        let start = Instant::now();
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

    /// Tries a lock once, and returns whether it was granted, however its release ends.
    pub async fn try_once(&self, name: &str) -> bool {
        match self {
            Client::Rslock(_) => self.pair(name, Duration::ZERO).await.is_some(),
            _ => self.hold(name, 1, Duration::ZERO).await.is_some(),
        }
    }

    /// Waits for a lock, or for one of several permits. rslock neither queues nor extends, and always fails.
    pub async fn hold(&self, name: &str, permits: usize, wait: Duration) -> Option<Held> {
        either!(self, client => {
            let lock = if permits > 1 { client.semaphore(name, permits) } else { client.lock(name) };
            let guard = lock.wait(wait).acquire().await.ok()?;
            Some(Box::new(move || guard.is_held()))
        }, _ => None)
    }

    /// Asks for `count` new names at once, and returns the locks that it has after a minute at the latest.
    pub async fn hold_many(&self, count: usize) -> Vec<Held> {
        let hold = |client: Client| async move { client.hold(&new_name(), 1, 6 * TTL).await };
        let tasks = JoinSet::from_iter(std::iter::repeat_n(self.clone(), count).map(hold));
        tasks.join_all().await.into_iter().flatten().collect()
    }

    /// Starts a task that waits for a lock, and that has no other state.
    pub fn spawn_waiter(&self, name: String) {
        either!(self, client => {
            let lock = client.lock(name).wait_forever();
            tokio::spawn(async move { drop(lock.acquire().await) });
        }, _ => panic!("rslock has no waiters"));
    }

    /// Releases all locks. Those that are not released in time expire.
    pub async fn close(&self) {
        either!(self, client => drop(client.close().await), _ => ());
    }
}

pub fn lost(locks: &[Held]) -> usize {
    locks.iter().filter(|is_held| !is_held()).count()
}
