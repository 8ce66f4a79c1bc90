//! The channel to a store that takes operations in batches: PostgreSQL, etcd or ZooKeeper (P24).
//!
//! While the store works on one batch, the requests for the next batch are queued here.

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;

use crate::clock::Instant;
use crate::proto::queue::QueueOp;
use crate::proto::{Op, PendingRelease, RequestId, Work};

/// The work for a store, oldest first.
#[derive(Default)]
pub(super) struct BatchedChannel {
    queue: VecDeque<Queued>,
    /// How many entries at the front of the queue belong to the batch that the store is working on.
    dispatched: usize,
}

struct Queued {
    work: Work,
    /// When the work was queued. Dispatching the work resets this to the time of dispatch.
    since: Instant,
}

/// The nominal size of a queued request in bytes, so that the byte limits of the Redis channel also apply to this
/// channel.
const REQUEST_SIZE: usize = 512;

impl BatchedChannel {
    pub(super) fn push(&mut self, work: Work, now: Instant) {
        self.queue.push_back(Queued { work, since: now });
    }

    /// The next batch, with the oldest waiting request of each lock. `None` while a batch is outstanding.
    ///
    /// Extensions go first, so that a held lease does not expire while it is queued behind new acquisitions.
    pub(super) fn next_batch(&mut self, most: usize, now: Instant) -> Option<Vec<Op>> {
        if self.dispatched > 0 {
            return None;
        }
        let mut locks = HashSet::new();
        let is_first = |it: &Queued| match it.work.key() {
            Some(key) => locks.insert(Arc::clone(key)),
            // An admin request without a key may concern any lock, so it does not overtake requests for locks.
            None => locks.is_empty(),
        };
        let (mut first, others): (Vec<_>, Vec<_>) = self.queue.drain(..).partition(is_first);
        first.sort_by_key(|it| !matches!(it.work, Work::Request(_, Op::Extend { .. })));
        self.dispatched = first.len().min(most);
        let mut rest = first.split_off(self.dispatched);
        rest.extend(others);
        // Requests that are not in this batch keep their order of arrival.
        rest.sort_by_key(|it| it.since);
        self.queue.extend(first.into_iter().chain(rest));
        let batch = self.queue.iter_mut().take(self.dispatched).map(|it| {
            it.since = now;
            op_of(&it.work)
        });
        (self.dispatched > 0).then(|| batch.collect())
    }

    /// The work that the next reply of the outstanding batch belongs to, and when it was dispatched.
    pub(super) fn complete(&mut self) -> Option<(Work, Instant)> {
        self.dispatched = self.dispatched.checked_sub(1)?;
        let oldest = self.queue.pop_front()?;
        Some((oldest.work, oldest.since))
    }

    /// Removes the grant that `release` would undo, if it has not been dispatched yet.
    pub(super) fn withdraw_grant(&mut self, release: &PendingRelease) -> Option<RequestId> {
        let mut waiting = self.queue.iter().enumerate().skip(self.dispatched);
        let (place, id) = waiting.find_map(|(place, it)| match &it.work {
            Work::Request(
                id,
                Op::Grant { key, owner, .. }
                | Op::Queue {
                    key,
                    op: QueueOp::Grant { owner, .. },
                },
            ) => (*owner == release.owner && *key == release.key).then_some((place, *id)),
            _ => None,
        })?;
        self.queue.remove(place);
        Some(id)
    }

    /// Removes the admin requests that have not been dispatched, so that a forced release is not carried out long after
    /// it has been reported as failed.
    pub(super) fn withdraw_admin(&mut self) -> Vec<RequestId> {
        let mut withdrawn = Vec::new();
        for queued in self.queue.split_off(self.dispatched) {
            match queued.work {
                Work::Request(id, Op::Admin(_)) => withdrawn.push(id),
                _ => self.queue.push_back(queued),
            }
        }
        withdrawn
    }

    /// The nominal size in bytes of the requests that have not been dispatched.
    pub(super) fn unsent(&self) -> usize {
        (self.queue.len() - self.dispatched) * REQUEST_SIZE
    }

    pub(super) fn in_flight(&self) -> usize {
        self.queue.len()
    }

    pub(super) fn releases(&self) -> impl Iterator<Item = &PendingRelease> {
        self.queue.iter().filter_map(|it| match &it.work {
            Work::Release(release) => Some(release),
            _ => None,
        })
    }

    pub(super) fn has_leave(&self) -> bool {
        let is_leave = |op: &QueueOp| matches!(op, QueueOp::Leave { .. });
        (self.queue.iter())
            .any(|it| matches!(&it.work, Work::Request(_, Op::Queue { op, .. }) if is_leave(op)))
    }

    pub(super) fn oldest_sent(&self) -> Option<Instant> {
        Some(self.queue.front()?.since)
    }

    /// Ends the channel, and returns the work that has no reply.
    pub(super) fn close(&mut self) -> Vec<Work> {
        self.dispatched = 0;
        self.queue.drain(..).map(|it| it.work).collect()
    }
}

/// The operation that the store gets for `work`.
fn op_of(work: &Work) -> Op {
    match work {
        Work::Request(_, op) => op.clone(),
        Work::Release(release) => Op::Release {
            key: Arc::clone(&release.key),
            owner: release.owner,
            until: release.until,
            is_rollback: release.is_rollback,
        },
        Work::Subscription { key, wanted } => {
            let key = Arc::clone(key);
            match wanted {
                true => Op::Subscribe { key },
                false => Op::Unsubscribe { key },
            }
        }
    }
}
