//! Releases that a node has not confirmed yet, and that must be sent or resent (P2).

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use crate::clock::Instant;
use crate::proto::{PendingRelease, RequestId};

/// The pending releases of one node, oldest first. Sending and adding take constant time, however many there are.
#[derive(Debug, Default)]
pub(super) struct PendingReleases {
    by_key: HashMap<Arc<[u8]>, Vec<PendingRelease>>,
    /// The keys in the order in which they were added, each with that time. A key whose releases were
    /// [taken](PendingReleases::take) stays in the queue until it reaches the front.
    queue: VecDeque<(Instant, Arc<[u8]>)>,
    /// How many entries at the front of the queue were added before the current connection, and so are sent without the
    /// retry delay.
    urgent: usize,
    /// The latest releases that the node has refused permanently. They are not sent again, but `close` reports them.
    refused: VecDeque<PendingRelease>,
}

/// The most refused releases that are remembered. One is enough to make `close` fail.
const MAX_REFUSED: usize = 256;

/// The delay before a release is sent again over the same connection.
const RETRY_DELAY: Duration = Duration::from_millis(100);

impl PendingReleases {
    pub(super) fn push(&mut self, release: PendingRelease, now: Instant) {
        let releases = self.by_key.entry(Arc::clone(&release.key)).or_default();
        if releases.is_empty() {
            self.queue.push_back((now, Arc::clone(&release.key)));
        }
        releases.push(release);
    }

    pub(super) fn on_refused(&mut self, release: PendingRelease) {
        self.refused.truncate(MAX_REFUSED - 1);
        self.refused.push_front(release);
    }

    /// The releases that are pending or were refused, in no particular order.
    pub(super) fn unconfirmed(&self) -> impl Iterator<Item = &PendingRelease> {
        self.by_key.values().flatten().chain(&self.refused)
    }

    /// The pending releases of one key.
    pub(super) fn of(&self, key: &[u8]) -> impl Iterator<Item = &PendingRelease> {
        self.by_key.get(key).into_iter().flatten()
    }

    /// Whether any of the releases may still find its key.
    pub(super) fn may_delete_a_key(&self) -> bool {
        self.by_key
            .values()
            .flatten()
            .any(|release| !release.found_nothing)
    }

    /// Removes the releases of one key, which must be sent before its next grant.
    pub(super) fn take(&mut self, key: &[u8]) -> Vec<PendingRelease> {
        match self.by_key.is_empty() {
            true => Vec::new(),
            false => self.by_key.remove(key).unwrap_or_default(),
        }
    }

    /// Lets all queued releases be sent without the retry delay. Called when a new connection is ready.
    pub(super) fn start(&mut self) {
        self.urgent = self.queue.len();
    }

    /// When [`PendingReleases::next`] has something to return.
    pub(super) fn due(&self) -> Option<Instant> {
        let &(since, _) = self.queue.front()?;
        Some(if self.urgent > 0 {
            since
        } else {
            since.after(RETRY_DELAY)
        })
    }

    /// Removes and returns the releases of the oldest key, if it is time to send them.
    pub(super) fn next(&mut self, now: Instant) -> Option<Vec<PendingRelease>> {
        self.due().filter(|&due| due <= now)?;
        let (_, key) = self.queue.pop_front()?;
        self.urgent = self.urgent.saturating_sub(1);
        Some(self.take(&key))
    }

    /// Drops releases whose keys have expired, so that a node which never returns costs no memory. Leases differ
    /// in length, so an expired release may be anywhere in the queue.
    pub(super) fn expire(&mut self, now: Instant) {
        self.by_key
            .retain(|_, releases| releases.iter().any(|release| release.until > now));
        if self.queue.len() > 2 * self.by_key.len() {
            self.queue.retain(|(_, key)| self.by_key.contains_key(key));
        }
    }

    /// Takes the ids of the requests that still wait for a reply. The releases stay pending.
    pub(super) fn take_request_ids(&mut self) -> Vec<RequestId> {
        let mut waiting = Vec::new();
        for (_, key) in &self.queue {
            let releases = self.by_key.get_mut(key).into_iter().flatten();
            waiting.extend(releases.filter_map(|release| release.id.take()));
        }
        waiting
    }
}
