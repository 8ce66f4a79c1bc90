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

impl Status {
    /// Quotes and escapes a resource's name as the library's messages do, but never shortens it.
    #[doc(hidden)]
    #[must_use]
    pub fn quote_name(resource: &[u8]) -> String {
        Printable(resource).whole()
    }
}
