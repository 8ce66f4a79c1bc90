//! The stores that keep locks, side by side.
//!
//! [`redis`] only encodes commands and decodes replies; the driver owns its sockets. PostgreSQL,
//! etcd and ZooKeeper implement [`Store`], and each is a set of one node (P24):
//!
//! ```text
//!   Connection ── batch ────► Worker ──► its thread ── Store::serve ──► the server
//!              ◄── replies ──        ◄──            ◄── Notifier ─────
//! ```
//!
//! To the engine such a store is a node like any other. Rounds, extensions, losses, waiting, tokens
//! and metrics are shared with Redis, so a store only has to connect and to carry out requests.
//! `docs/design.md` shows how to add one.

use std::time::Duration;

use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use crate::proto::queue::QueueMessage;
use crate::proto::{BatchReply, Credentials, Fault, NodeIdentity, Op};

mod address;
#[cfg(feature = "etcd")]
mod etcd;
#[cfg(any(feature = "etcd", feature = "zookeeper"))]
mod members;
mod parsed_url;
#[cfg(feature = "postgres")]
pub(crate) mod postgres;
#[cfg(any(feature = "etcd", feature = "postgres", feature = "zookeeper"))]
mod queue;
pub(crate) mod redis;
mod replies;
#[cfg(any(feature = "etcd", feature = "zookeeper"))]
mod token;
mod worker;
#[cfg(feature = "zookeeper")]
mod zookeeper;

pub(crate) use address::{Address, StoreKind};
pub(crate) use parsed_url::ParsedUrl;
pub(crate) use worker::Worker;

/// One connection to a database or consensus store. It runs on a thread of its own, and may block.
pub(crate) trait Store: Sized {
    /// What the store's URL says, without the credentials.
    type Address: Clone + Send + 'static;

    /// The most requests in a batch. A store that needs several round trips for each request takes
    /// fewer, because an extension that comes meanwhile waits for the whole batch.
    const MAX_BATCH: usize = 128;

    /// Connects, logs in, and identifies the server. `default_ttl` is the setting `ttl`, for a store
    /// whose sessions must fit its leases.
    ///
    /// # Errors
    /// No connection could be made. The next attempt follows after a pause.
    async fn connect(
        address: Self::Address,
        credentials: Credentials,
        notifier: Notifier,
        default_ttl: Duration,
    ) -> Result<(Self, NodeIdentity), Fault>;

    /// Carries out a batch in any order, and returns the replies in the order of the requests. An
    /// error that concerns only some requests is their reply.
    ///
    /// # Errors
    /// The connection is unusable. It is dropped, the outcome of the batch is unknown, and its
    /// releases are sent again over the next connection.
    async fn serve(&mut self, batch: &[Op]) -> Result<BatchReply, Fault>;
}

/// What a store's thread reports to the driver.
pub(crate) enum StoreEvent {
    Ready(NodeIdentity),
    Replies(BatchReply),
    /// The locks whose keys begin with these bytes were released.
    Released(Vec<u8>),
    /// A message about the client's place in the queue of the lock with this key (P32).
    Queue(Vec<u8>, QueueMessage),
    Disconnected(Fault),
}

/// Lets a store report what happens between batches.
#[derive(Clone)]
pub(crate) struct Notifier {
    events: UnboundedSender<StoreEvent>,
    /// Events that the worker passes on only between batches.
    deferred: UnboundedSender<StoreEvent>,
}

impl Notifier {
    /// Also returns the receivers of the immediate and the deferred events.
    fn new() -> (Self, [UnboundedReceiver<StoreEvent>; 2]) {
        let (events, immediate) = unbounded_channel();
        let (deferred, between_batches) = unbounded_channel();
        (Notifier { events, deferred }, [immediate, between_batches])
    }

    /// The locks whose keys begin with `prefix` were released.
    pub(crate) fn released(&self, prefix: Vec<u8>) {
        self.send(StoreEvent::Released(prefix));
    }

    /// The client should look at a lock in whose queue it waits.
    ///
    /// The engine discards a message that arrives before the reply to its round, as older than that reply. Here
    /// it may be newer, so it is delivered after the replies to the batch that is being served.
    pub(crate) fn queue_message(&self, key: Vec<u8>, message: QueueMessage) {
        let _ = self.deferred.send(StoreEvent::Queue(key, message));
    }

    /// The connection has ended.
    pub(crate) fn disconnected(&self, why: Fault) {
        self.send(StoreEvent::Disconnected(why));
    }

    /// Sending fails only if the driver has given the connection up, and then needs no events.
    fn send(&self, event: StoreEvent) {
        let _ = self.events.send(event);
    }
}
