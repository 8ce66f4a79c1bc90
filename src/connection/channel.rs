//! A common interface over the two ways to reach a store: pipelined Redis commands, or batches of operations.

use std::collections::VecDeque;
use std::sync::Arc;

use super::batched::BatchedChannel;
use crate::clock::Instant;
use crate::proto::{Event, Fault, Op, PendingRelease, Reply, RequestId, Work};
use crate::store::redis::RedisChannel;

/// The requests in flight on one transport connection. Each reconnect starts with a new channel.
#[expect(
    clippy::large_enum_variant,
    reason = "there is one for each node, and the large variant is the hot path"
)]
pub(super) enum Channel {
    /// Commands are pipelined as bytes.
    Redis(RedisChannel),
    /// Operations are handed to a store's own thread in batches.
    Batched(BatchedChannel),
}

/// `Channel::releases` does not scan the requests in flight if there are more than this many.
const MAX_SEARCHED: usize = 1000;

impl Channel {
    pub(super) fn redis(&mut self) -> Option<&mut RedisChannel> {
        match self {
            Channel::Redis(redis) => Some(redis),
            Channel::Batched(_) => None,
        }
    }

    /// See [`RedisChannel::is_identifying`].
    pub(super) fn is_identifying(&self) -> bool {
        matches!(self, Channel::Redis(redis) if redis.is_identifying())
    }

    /// Sends a request. Returns the reply at once if the channel can answer without contacting the store.
    pub(super) fn send_request(&mut self, id: RequestId, op: Op, now: Instant) -> Option<Reply> {
        match self {
            Channel::Redis(redis) => redis.send_request(id, op, now),
            Channel::Batched(batched) => {
                batched.push(Work::Request(id, op), now);
                None
            }
        }
    }

    pub(super) fn send_release(&mut self, release: PendingRelease, now: Instant) {
        match self {
            Channel::Redis(redis) => redis.send_release(release, now),
            Channel::Batched(batched) => batched.push(Work::Release(release), now),
        }
    }

    pub(super) fn send_subscription(&mut self, key: Arc<[u8]>, wanted: bool, now: Instant) {
        match self {
            Channel::Redis(redis) => redis.send_subscription(key, wanted, now),
            Channel::Batched(batched) => batched.push(Work::Subscription { key, wanted }, now),
        }
    }

    /// Appends an event to `events`, keeping the order in which the store produced the events.
    pub(super) fn emit(
        &mut self,
        event: Event,
        depends_on_data: bool,
        events: &mut VecDeque<Event>,
    ) {
        match self {
            Channel::Redis(redis) => redis.watch.emit(event, depends_on_data, events),
            Channel::Batched(_) => events.push_back(event),
        }
    }

    /// Whether the store can push notifications.
    pub(super) fn can_notify(&self) -> bool {
        match self {
            Channel::Redis(redis) => redis.can_notify(),
            Channel::Batched(_) => true,
        }
    }

    /// How many bytes wait to be sent.
    pub(super) fn unsent(&self) -> usize {
        match self {
            Channel::Redis(redis) => redis.unsent(),
            Channel::Batched(batched) => batched.unsent(),
        }
    }

    /// How many requests wait for replies.
    pub(super) fn in_flight(&self) -> usize {
        match self {
            Channel::Redis(redis) => redis.in_flight(),
            Channel::Batched(batched) => batched.in_flight(),
        }
    }

    /// When the oldest unanswered request was sent.
    pub(super) fn oldest_sent(&self) -> Option<Instant> {
        match self {
            Channel::Redis(redis) => redis.oldest_sent(),
            Channel::Batched(batched) => batched.oldest_sent(),
        }
    }

    /// The releases of `key` that wait for replies. `None` if too much is in flight to search it.
    pub(super) fn releases(&self, key: &[u8]) -> Option<Vec<&PendingRelease>> {
        let of_key = |release: &&PendingRelease| *release.key == *key;
        (self.in_flight() <= MAX_SEARCHED).then(|| self.all_releases().filter(of_key).collect())
    }

    /// The releases that wait for replies.
    pub(super) fn all_releases(&self) -> Box<dyn Iterator<Item = &PendingRelease> + '_> {
        match self {
            Channel::Redis(redis) => Box::new(redis.releases()),
            Channel::Batched(batched) => Box::new(batched.releases()),
        }
    }

    /// Ends the channel, and returns the work that has no reply.
    pub(super) fn close(&mut self, why: &Fault, events: &mut VecDeque<Event>) -> Vec<Work> {
        match self {
            Channel::Redis(redis) => redis.close(why, events),
            Channel::Batched(batched) => batched.close(),
        }
    }
}
