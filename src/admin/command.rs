//! The administrative calls that only the command needs.

use std::time::Duration;

use super::{Finding, Report, Status};
use crate::api::broadcast::Broadcaster;
use crate::api::client::Client;
use crate::api::refusal::refused;
use crate::api::verdict::{self, read_until_settled};
use crate::config::check_resource;
use crate::error::{AcquireError, ConfigError, Printable};
use crate::proto::key;
use crate::store::{Address, StoreKind};

/// How much longer than its TTL a lease can last on etcd, which rounds it up to whole seconds and to at least two, and
/// looks for expired leases twice a second.
const ETCD_DELAY: Duration = Duration::from_secs(3);

/// The same on ZooKeeper with ticks of up to 6 s. A session lasts for the TTL and a margin of 4 s, or for two ticks if
/// that is longer, and ends only at a tick.
const ZOOKEEPER_DELAY: Duration = Duration::from_secs(18);

impl Client {
    /// For the command, which names the holder after a refusal. Like [`Client::status`], but it may return as soon as a
    /// majority agrees, without `last_run`, `waiting` and the other nodes' keys.
    #[doc(hidden)]
    pub async fn holder_status(&self, resource: &[u8]) -> Result<Status, ConfigError> {
        check_resource(resource).map_err(refused)?;
        let Ok(nodes) = Broadcaster::start(self.core()) else {
            return self.status(resource).await;
        };
        let key = key::lock_key(&self.core().settings().prefix, resource);
        let replies = read_until_settled(&nodes, key).await;
        let was_settled = verdict::is_settled(&replies);
        let keys = self.discount_restarted(replies).await;
        if was_settled && !verdict::is_settled(&keys) {
            // The majority included a node that may have lost the key.
            return self.status(resource).await;
        }
        Ok(self.status_from(resource, keys).await)
    }

    /// For the command: how long after its holder's death a lock with the client's TTL can be acquired at the latest.
    #[doc(hidden)]
    pub fn takeover_time(&self) -> Result<Duration, ConfigError> {
        let settings = self.core().settings();
        let delay = match settings.store().map(Address::kind) {
            Some(StoreKind::Etcd) => ETCD_DELAY,
            Some(StoreKind::Zookeeper) => ZOOKEEPER_DELAY,
            Some(StoreKind::Postgres) | None => Duration::ZERO,
        };
        let (timing, now) = (settings.timing(None)?, self.core().source().clock.now());
        Ok(timing.gone(now).since(now) + delay + timing.node_timeout())
    }

    /// For the command: whether a release also deletes the lock's label, and notifies the lock's watchers. On Redis and
    /// PostgreSQL, only [`Label::remove`](super::Label::remove) notifies them.
    #[doc(hidden)]
    #[must_use]
    pub fn release_removes_label(&self) -> bool {
        self.core().release_removes_label()
    }

    /// Like [`Client::check_restart`], but reports each obstacle to `progress`, with the time until it ends.
    #[doc(hidden)]
    pub async fn check_restart_with(
        &self,
        wait: Duration,
        progress: impl FnMut(&Finding, Option<Duration>),
    ) -> Result<Report, AcquireError> {
        self.await_restart(wait, progress).await
    }

    /// Like [`Client::check_with_grace`], for a grace that grows with a TTL that the report proposes.
    #[doc(hidden)]
    pub async fn check_with_grace_rule(&self, rule: impl Fn(Duration) -> Duration) -> Report {
        self.check_by_rule(rule).await
    }
}

impl AcquireError {
    /// For the command, which repeats calls: this error of the last call, for all calls together. They took `waited`.
    #[doc(hidden)]
    #[must_use]
    pub fn after_repeats(self, waited: Duration) -> Self {
        self.ended_by(None, waited)
    }
}

impl Status {
    /// Quotes and escapes a resource's name as the library's messages do, but never shortens it.
    #[doc(hidden)]
    #[must_use]
    pub fn quote_name(resource: &[u8]) -> String {
        Printable(resource).whole()
    }
}
