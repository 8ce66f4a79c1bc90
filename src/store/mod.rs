//! The stores in which locks are kept, one submodule for each.
//!
//! [`redis`] only encodes commands and decodes replies; the driver owns its sockets. PostgreSQL, etcd and ZooKeeper
//! implement [`Store`], and each counts as a single node with a quorum of one (P24):
//!
//! ```text
//!   Connection ── batch ────► Worker ──► its thread ── Store::serve ──► the server
//!              ◄── replies ──        ◄──            ◄── Notifier ─────
//! ```
//!
//! The engine treats each of these stores like any other node. Rounds, extensions, losses, waiting, tokens and metrics
//! are shared with Redis, so a store only has to connect and to carry out requests. `.github/ADDING_A_STORE.md` shows
//! how to add one.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use crate::proto::queue::QueueMessage;
use crate::proto::{BatchReply, Credentials, Fault, NodeIdentity, Notice, Op};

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
mod session_limit;
#[cfg(any(feature = "etcd", feature = "zookeeper"))]
mod token;
mod worker;
#[cfg(feature = "zookeeper")]
mod zookeeper;

pub(crate) use address::{Address, StoreKind};
pub(crate) use parsed_url::ParsedUrl;
pub(crate) use session_limit::SessionLimit;
pub(crate) use worker::Worker;

/// One connection to a database or consensus store. It runs on a thread of its own, and may block. Once it is
/// dropped, its tasks get a moment to end the connection as the protocol prescribes.
pub(crate) trait Store: Sized {
    /// The store's parsed URL, without the credentials.
    type Address: Clone + Send + 'static;

    /// Connects, logs in, and identifies the server. `default_ttl` is the client's `ttl` setting, which a store needs
    /// if its session timeout depends on the TTL of the leases.
    ///
    /// # Errors
    /// No connection could be made. The next attempt follows after a pause.
    async fn connect(
        address: Self::Address,
        credentials: Credentials,
        notifier: Notifier,
        default_ttl: Duration,
    ) -> Result<(Self, NodeIdentity), Fault>;

    /// Carries out a batch in any order, and returns the replies in the order of the requests. An error that affects
    /// only some requests is returned as the reply to those requests.
    ///
    /// # Errors
    /// The connection is unusable. The connection is dropped, the outcome of the batch is unknown, and the batch's
    /// releases are sent again over the next connection.
    async fn serve(&mut self, batch: &[Op]) -> Result<BatchReply, Fault>;
}

/// An event that a store's thread reports to the driver.
pub(crate) enum StoreEvent {
    /// A server has accepted a socket, so the attempt costs it work. It may be reported repeatedly before `Ready`.
    Reached,
    /// The login has succeeded, and the first query is on its way.
    #[cfg_attr(not(feature = "postgres"), allow(dead_code))]
    LoggedIn,
    Ready(NodeIdentity),
    Replies(BatchReply),
    /// The locks whose keys begin with these bytes were released.
    Released(Vec<u8>),
    /// A message about the client's place in the queue of the lock with this key (P32).
    Queue(Vec<u8>, QueueMessage),
    /// A lasting problem that fails no request.
    #[cfg_attr(not(feature = "postgres"), allow(dead_code))]
    Notice(Notice),
    Disconnected(Fault),
}

/// Lets a store report events that are not replies: releases, queue messages and the end of the connection.
#[derive(Clone)]
pub(crate) struct Notifier {
    events: UnboundedSender<StoreEvent>,
    /// Events that the worker passes on only between batches.
    deferred: UnboundedSender<StoreEvent>,
}

impl Notifier {
    /// Creates a notifier, and returns it with the receivers of the immediate and the deferred events.
    fn new() -> (Self, [UnboundedReceiver<StoreEvent>; 2]) {
        let (events, immediate) = unbounded_channel();
        let (deferred, between_batches) = unbounded_channel();
        (Notifier { events, deferred }, [immediate, between_batches])
    }

    /// Reports that the locks whose keys begin with `prefix` were released.
    pub(crate) fn released(&self, prefix: Vec<u8>) {
        self.send(StoreEvent::Released(prefix));
    }

    /// Delivers a message about the lock with this key, in whose queue the client is waiting.
    ///
    /// The engine assumes that a message which arrives before the reply to an acquire round is older than that reply,
    /// and discards the message. With these stores the message may be newer than the reply, so it is held back until
    /// the replies to the current batch have been delivered.
    pub(crate) fn queue_message(&self, key: Vec<u8>, message: QueueMessage) {
        let _ = self.deferred.send(StoreEvent::Queue(key, message));
    }

    #[cfg(feature = "postgres")]
    fn logged_in(&self) {
        self.send(StoreEvent::LoggedIn);
    }

    /// Reports a problem for the log.
    #[cfg(feature = "postgres")]
    fn notice(&self, notice: Notice) {
        self.send(StoreEvent::Notice(notice));
    }

    /// Reports that the connection has ended.
    pub(crate) fn disconnected(&self, why: Fault) {
        self.send(StoreEvent::Disconnected(why));
    }

    /// Runs a background task until the driver abandons the connection.
    #[cfg(any(feature = "etcd", feature = "zookeeper"))]
    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let events = self.events.clone();
        tokio::spawn(async move {
            tokio::select! {
                biased;
                () = events.closed() => {}
                () = task => {}
            }
        });
    }

    /// A send error is ignored. It means that the driver has abandoned the connection and needs no more events.
    fn send(&self, event: StoreEvent) {
        let _ = self.events.send(event);
    }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
