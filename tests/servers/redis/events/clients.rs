//! The clients of a cell, and the record of what they were granted.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use quorumlock::{Client, Config, Guard, RestartGuard, RunError};
use support::helpers::MS;

/// The `ttl` and `max_ttl` of all clients. A lock needs a TTL this long to outlast the switchover to a new primary on a
/// busy machine.
pub(super) const TTL: Duration = Duration::from_secs(9);

/// How long a new primary grants no locks: the switchover plus the `restart_delay` for this `max_ttl`, rounded up.
pub(super) const VOTE_DELAY: Duration = Duration::from_millis(13_100);

/// The lock that the holder, the waiter and the client that starts after the event all compete for.
pub(super) const JOB: &str = "job";

const RETRY_PAUSE: Duration = Duration::from_millis(200);

pub(super) fn settings(urls: &[String], guard: RestartGuard) -> Config {
    let config = Config::new(urls.to_vec())
        .ttl(TTL)
        .max_ttl(TTL)
        .restart_guard(guard);
    config.node_timeout(1_000 * MS).wait(6 * VOTE_DELAY)
}

#[derive(Default)]
pub(super) struct GrantLog {
    /// The guards of [`JOB`], in the order of their grants. They are kept until the cell releases them.
    pub(super) guards: Vec<Guard>,
    /// Whether two of those guards were ever valid at the same time.
    pub(super) had_two_holders: bool,
    /// The times at which the client that runs throughout the cell was granted an uncontended lock.
    pub(super) grants: Vec<Instant>,
    /// How many tries of that client have failed.
    pub(super) failed_tries: usize,
    /// When the client that starts after the event was granted an uncontended lock, or the error that ended its wait.
    pub(super) later_grant: Option<Result<Instant, String>>,
}

#[derive(Clone, Default)]
pub(super) struct Recorder(Arc<Mutex<GrantLog>>);

impl Recorder {
    pub(super) fn record(&self) -> MutexGuard<'_, GrantLog> {
        self.0.lock().expect("no panic while recording")
    }

    /// Acquires [`JOB`], retrying after any error, and stores the guard in the log.
    pub(super) async fn take_job(self, client: Client) {
        let guard = loop {
            match client.lock(JOB).acquire().await {
                Ok(guard) => break guard,
                Err(_) => tokio::time::sleep(RETRY_PAUSE).await,
            }
        };
        let mut record = self.record();
        // A guard never becomes valid again after a loss. So if an older guard is valid now, it was also valid when the
        // new one was granted.
        record.had_two_holders |= record.guards.iter().any(Guard::is_held);
        record.guards.push(guard);
    }

    /// Repeatedly tries uncontended locks, and records the time of each grant.
    pub(super) async fn try_free_locks(self, client: Client) {
        for number in 0..u64::MAX {
            if let Ok(guard) = client.lock(format!("free-{number}")).try_acquire().await {
                self.record().grants.push(Instant::now());
                drop(guard);
            } else {
                self.record().failed_tries += 1;
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Makes one waiting acquire of an uncontended lock, as a newly started job would, and records the result.
    pub(super) async fn wait_for_free_lock(self, client: Client) {
        let granted = client.lock("later").acquire().await;
        let granted = granted.map(|_| Instant::now());
        self.record().later_grant = Some(granted.map_err(|error| error.to_string()));
    }
}

/// A client that locks as rarely as a periodic job: once before the event, and once after the event's wait.
pub(super) struct IdleClient(Client);

impl IdleClient {
    const LOCK: &str = "periodic";

    /// Takes the first lock, and releases it.
    pub(super) async fn start(client: Client) -> Self {
        let first = client.lock(Self::LOCK).run(async |_held| ()).await;
        first.expect("the idle client's first lock");
        IdleClient(client)
    }

    /// Ends the client, and leaves the try to one that has not connected yet.
    pub(super) fn replace_with(&mut self, client: Client) {
        self.0 = client;
    }

    /// Makes the one try. The result is `Ok(None)` if the lock, which no other client uses, was reported as held.
    pub(super) async fn try_once(self) -> Result<Option<()>, RunError> {
        self.0.lock(Self::LOCK).try_run(async |_held| ()).await
    }
}

/// Runs `status` and `list` on a new client. Returns whether both show that [`JOB`] is held.
pub(super) async fn operator_sees_holder(operator: Client) -> bool {
    let status = operator.status(JOB).await.expect("a valid name");
    let listing = operator.list(JOB).await;
    status.state.is_held() && listing.locks.len() == 1
}
