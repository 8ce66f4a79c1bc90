//! Reports the current leader of a lock, and each change of leader (P36).

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::stream::{self, BoxStream, Stream, StreamExt};

use super::observer::{Interest, Observation, Observer};
use crate::api::client::Client;
use crate::api::guard::Announcement;
use crate::api::lock::Resource;
use crate::api::verdict::LockState;
use crate::error::AcquireError;
use crate::quorum::FencingToken;

/// The current leader, as a [`Watcher`] sees it. Use it to route requests, and never as a permission to act: the leader
/// may have changed by the time you read it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Leadership {
    /// A quorum of nodes has this leader's lock.
    Leader {
        /// The leader's fencing token.
        term: FencingToken,
        /// The value that the leader has published, such as its address.
        value: String,
    },
    /// The lock has no holder, or its holder has resigned.
    Nobody,
    /// Too few nodes answer, or the lock has a holder that has published no value.
    Unknown,
}

/// The changes of a lock's leader, from [`Client::watch`]. It is also a [`Stream`].
///
/// A watcher never reports an earlier term after a later one. Within a term, it never reports an older value after a
/// newer one. It may skip a state that lasts less than a round trip, or that passes while the watcher is not polled.
#[must_use = "a watcher does nothing unless it is polled"]
pub struct Watcher(BoxStream<'static, Leadership>);

impl Watcher {
    /// Returns the current state on the first call, and then waits for each change. Returns `None`
    /// once the client is closed.
    ///
    /// # Cancel safety
    /// Dropping the future loses no change. See [`Client::watch`] for an example.
    pub async fn next(&mut self) -> Option<Leadership> {
        self.0.next().await
    }
}

impl Stream for Watcher {
    type Item = Leadership;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Leadership>> {
        self.0.poll_next_unpin(context)
    }
}

impl fmt::Debug for Watcher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watcher").finish_non_exhaustive()
    }
}

impl Client {
    /// Watches which process is the leader for the lock on `resource`, without competing for the lock.
    ///
    /// A leader is a holder that has published a value, by [`Lock::lead`](crate::Lock::lead) or a
    /// [label](crate::Lock::label). A leader's changes are pushed to watchers, and arrive within a few round trips. A
    /// leader's death is noticed when its lock expires. If the nodes send no notifications, the watcher polls four
    /// times a second.
    ///
    /// # Errors
    /// The name is invalid, the client is closed, or its thread cannot be started. Failing nodes are
    /// reported as [`Leadership::Unknown`].
    ///
    /// # Examples
    ///
    /// ```
    /// # #[cfg(feature = "test-util")] {
    /// # futures::executor::block_on(async {
    /// # let client = quorumlock::Client::in_memory(5);
    /// use quorumlock::Leadership;
    ///
    /// let mut watcher = client.watch("scheduler")?;
    /// assert_eq!(watcher.next().await, Some(Leadership::Nobody));
    /// let guard = client.lock("scheduler").label("10.0.0.7:8080").acquire().await?;
    /// let (term, value) = (guard.fencing_token(), "10.0.0.7:8080".to_owned());
    /// assert_eq!(watcher.next().await, Some(Leadership::Leader { term, value }));
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// # }
    /// ```
    #[doc(alias("observe", "leader"))]
    pub fn watch(&self, resource: impl AsRef<[u8]>) -> Result<Watcher, AcquireError> {
        let resource = self.lock(resource).single("watch")?;
        let state = WatchState {
            observer: Observer::start(&resource, &resource.core.engine()?, Interest::Leader),
            resource,
            latest: None,
            reported: None,
        };
        let changes = stream::unfold(state, |mut state| async move {
            let change = state.next_change().await.ok()?;
            Some((change, state))
        });
        Ok(Watcher(changes.fuse().boxed()))
    }
}

struct WatchState {
    observer: Observer,
    /// Keeps the client running.
    resource: Resource,
    /// The latest leader record seen so far. An older record is never reported after it.
    latest: Option<Announcement>,
    /// The value that was last reported to the caller, and the state of the lock at the latest read.
    reported: Option<(Leadership, LockState)>,
}

impl WatchState {
    async fn next_change(&mut self) -> Result<Leadership, AcquireError> {
        loop {
            if let Some((_, state)) = &self.reported {
                self.observer.changed(state, Duration::MAX).await?;
            }
            let (leadership, state) = self.settle().await?;
            let before = self.reported.replace((leadership.clone(), state));
            if before.is_none_or(|(before, _)| before != leadership) {
                return Ok(leadership);
            }
        }
    }

    /// Reads the current leader. If the holder has not written its leader record yet, waits up to one `node_timeout`
    /// for the record, so that a normal change of leader is not reported as `Unknown`.
    async fn settle(&mut self) -> Result<(Leadership, LockState), AcquireError> {
        let mut grace = None;
        loop {
            let observation = self.observer.read().await;
            if self.resource.core.is_closed() {
                return Err(AcquireError::Closed);
            }
            if let Some(leadership) = self.judge(&observation) {
                return Ok((leadership, observation.state));
            }
            let nodes = &self.observer.nodes;
            let until = *grace.get_or_insert(nodes.now().after(nodes.node_timeout));
            let left = until.since(nodes.now());
            if left.is_zero() {
                return Ok((Leadership::Unknown, observation.state));
            }
            self.observer.changed(&observation.state, left).await?;
        }
    }

    /// Derives the leadership from one observation. Returns `None` if the lock is held, but the holder's leader record
    /// is missing or belongs to an older term than one already seen.
    fn judge(&mut self, observation: &Observation) -> Option<Leadership> {
        match observation.state {
            LockState::Held { .. } => {}
            LockState::Unknown => return Some(Leadership::Unknown),
            _ => return Some(Leadership::Nobody),
        }
        // Restarted nodes lack the leader record until the leader rewrites it. That is not a change of leader, so fall
        // back to the record seen earlier if its owner still holds the lock.
        let known = self.latest.as_ref();
        let known = known.filter(|it| Some(it.owner) == observation.state.owner());
        let seen = observation.announcement.as_ref().or(known)?.clone();
        let latest = self.latest.get_or_insert_with(|| seen.clone());
        if seen.term < latest.term {
            return None;
        }
        if (seen.term, seen.revision) > (latest.term, latest.revision) {
            *latest = seen;
        }
        let term = FencingToken::from_u64(latest.term);
        let leader = |value| Leadership::Leader { term, value };
        Some(latest.value.clone().map_or(Leadership::Nobody, leader))
    }
}
