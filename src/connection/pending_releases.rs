//! Releases that are still to be carried out (P2).

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use crate::clock::Instant;
use crate::proto::{OwnerToken, RequestId};

/// A key to delete where it is ours.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Release {
    /// Whoever waits for the answer, if anybody still does.
    pub(crate) id: Option<RequestId>,
    pub(crate) key: Arc<[u8]>,
    pub(crate) owner: OwnerToken,
    /// The key has expired by then.
    pub(crate) until: Instant,
    /// Whether it was sent by the digest of its script.
    pub(crate) digest: bool,
    /// Whether the key was found not to be ours.
    pub(crate) idle: bool,
}

impl Release {
    pub(crate) fn new(id: RequestId, key: Arc<[u8]>, owner: OwnerToken, until: Instant) -> Self {
        Release {
            id: Some(id),
            key,
            owner,
            until,
            digest: false,
            idle: false,
        }
    }
}

/// What a node is owed, oldest first. Each operation takes constant time, however much it is.
#[derive(Debug, Default)]
pub(crate) struct PendingReleases {
    by_key: HashMap<Arc<[u8]>, Vec<Release>>,
    /// The keys and when they came in. Those that were [taken](PendingReleases::take) stay until their turn.
    queue: VecDeque<(Instant, Arc<[u8]>)>,
    /// So many of them are older than the connection, and need no pause.
    urgent: usize,
}

/// The pause before the next try over the same connection.
const PAUSE: Duration = Duration::from_millis(100);

impl PendingReleases {
    pub(crate) fn push(&mut self, release: Release, now: Instant) {
        let releases = self.by_key.entry(Arc::clone(&release.key)).or_default();
        if releases.is_empty() {
            self.queue.push_back((now, Arc::clone(&release.key)));
        }
        releases.push(release);
    }

    /// All that is owed for one key.
    pub(crate) fn of(&self, key: &[u8]) -> impl Iterator<Item = &Release> {
        self.by_key.get(key).into_iter().flatten()
    }

    /// Whether there may be a key that a release deletes.
    pub(crate) fn are_due(&self) -> bool {
        self.by_key.values().flatten().any(|release| !release.idle)
    }

    /// All that is owed for one key: it must go before the next grant.
    pub(crate) fn take(&mut self, key: &[u8]) -> Vec<Release> {
        match self.by_key.is_empty() {
            true => Vec::new(),
            false => self.by_key.remove(key).unwrap_or_default(),
        }
    }

    /// There is a new connection: all that is owed by now is due at once.
    pub(crate) fn start(&mut self) {
        self.urgent = self.queue.len();
    }

    /// When [`PendingReleases::next`] has something.
    pub(crate) fn due(&self) -> Option<Instant> {
        let &(since, _) = self.queue.front()?;
        Some(if self.urgent > 0 {
            since
        } else {
            since.after(PAUSE)
        })
    }

    /// The next releases that are due.
    pub(crate) fn next(&mut self, now: Instant) -> Option<Vec<Release>> {
        self.due().filter(|&due| due <= now)?;
        let (_, key) = self.queue.pop_front()?;
        self.urgent = self.urgent.saturating_sub(1);
        Some(self.take(&key))
    }

    /// Forgets keys that have expired: a node that stays away for good is not remembered for good.
    pub(crate) fn expire(&mut self, now: Instant) {
        while let Some((_, key)) = self.queue.front() {
            let releases = self.by_key.get(key).into_iter().flatten();
            if releases.into_iter().any(|release| release.until > now) {
                return;
            }
            self.by_key.remove(key);
            self.queue.pop_front();
        }
    }

    /// Takes the names of all who wait for an answer.
    pub(crate) fn waiting(&mut self) -> Vec<RequestId> {
        let mut waiting = Vec::new();
        for (_, key) in &self.queue {
            let releases = self.by_key.get_mut(key).into_iter().flatten();
            waiting.extend(releases.filter_map(|release| release.id.take()));
        }
        waiting
    }
}
