//! etcd watches. The end of a lock (by release or expiry) and the removal of a queue entry both appear as the deletion
//! of a key.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use h2::SendStream;
use h2::client::ResponseFuture;
use tokio::sync::oneshot;

use super::fields::{
    event, key_value, watch_cancel_request, watch_create_request, watch_request, watch_response,
};
use super::grpc::{Channel, ResponseStream, Status, UNAVAILABLE, framed};
use super::protobuf::{Message, Reader};
use super::txn::range;
use crate::proto::record::is_leader_key;
use crate::proto::{Fault, FaultKind};
use crate::store::Notifier;
use crate::store::queue::watched::Queues;

/// Why a key is watched. One key may have a watch for each purpose.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Purpose {
    Subscription,
    /// The client is at the front of the lock's queue.
    QueuedLock,
    /// The key is a queue entry ahead of the client's own. The watch ends with its first event.
    Entry,
}

/// The connection's one watch stream. It stays open, so it also reports the end of the connection.
#[derive(Clone)]
pub(super) struct WatchStream {
    channel: Channel,
    state: Arc<Mutex<State>>,
}

struct State {
    requests: SendStream<Bytes>,
    ids: HashMap<(Purpose, Vec<u8>), i64>,
    /// The id of the next watch. Ids count from zero, because a gRPC proxy ignores the requested id and numbers watches
    /// that way.
    next_id: i64,
    /// The callers that wait for the server to confirm a new watch, in the order of their requests.
    unconfirmed: VecDeque<oneshot::Sender<bool>>,
}

impl WatchStream {
    pub(super) async fn open(
        channel: &Channel,
        notifier: Notifier,
        queues: Arc<Queues>,
    ) -> Result<Self, Status> {
        let token = channel.token().await;
        let (response, requests) = channel.open("Watch/Watch", token.as_deref()).await?;
        let stream = WatchStream {
            channel: channel.clone(),
            state: Arc::new(Mutex::new(State {
                requests,
                ids: HashMap::new(),
                next_id: 0,
                unconfirmed: VecDeque::new(),
            })),
        };
        let listener = stream.clone();
        tokio::spawn(async move {
            let why = match listener.listen(response, &notifier, &queues).await {
                Ok(()) => FaultKind::ConnectionLost.into(),
                Err(status) => Fault::new(FaultKind::ConnectionLost, status.fault().to_string()),
            };
            listener.state().unconfirmed.clear();
            notifier.disconnected(why);
        });
        Ok(stream)
    }

    /// Watches `key` from now on.
    pub(super) async fn add(&self, purpose: Purpose, key: &[u8]) -> Result<(), Status> {
        self.remove(purpose, key);
        let created = self.state().create(purpose, key)?;
        if created.await.unwrap_or(false) {
            return Ok(());
        }
        // The watch was refused. The stream keeps the auth token that it was opened with, while other calls renew
        // theirs. So if the key can be read, the stream's token has expired, and the error below forces a new
        // connection.
        self.channel.call("KV/Range", range(key)).await?;
        Err(Status::new(UNAVAILABLE, "the auth token has expired"))
    }

    pub(super) fn remove(&self, purpose: Purpose, key: &[u8]) {
        let mut state = self.state();
        if let Some(id) = state.ids.remove(&(purpose, key.to_vec())) {
            let request = Message::new().number(watch_cancel_request::WATCH_ID, id);
            // If the stream is broken, `listen` reports that.
            let _ = state.send(watch_request::CANCEL, request);
        }
    }

    async fn listen(
        &self,
        response: ResponseFuture,
        notifier: &Notifier,
        queues: &Queues,
    ) -> Result<(), Status> {
        let mut responses = ResponseStream::new(response).await?;
        while let Some(response) = responses.next().await? {
            let response = Reader(&response);
            let canceled = response.flag(watch_response::CANCELED);
            if response.flag(watch_response::CREATED) {
                if let Some(confirm) = self.state().unconfirmed.pop_front() {
                    let _ = confirm.send(!canceled);
                }
            } else if canceled && response.number(watch_response::COMPACT_REVISION) != 0 {
                // The watch fell behind the history that etcd keeps, and may have missed a release.
                return Err(Status::new(UNAVAILABLE, "a watch was compacted away"));
            }
            for change in response.repeated(watch_response::EVENTS) {
                let key = change.message(event::KV).bytes(key_value::KEY);
                let is_deleted = change.number(event::TYPE) == event::TYPE_DELETE;
                if is_deleted {
                    self.remove(Purpose::Entry, key);
                    queues.on_deleted(key);
                }
                let subscription = (Purpose::Subscription, key.to_vec());
                if (is_deleted || is_leader_key(key))
                    && self.state().ids.contains_key(&subscription)
                {
                    notifier.released(subscription.1);
                }
            }
        }
        Ok(())
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn create(&mut self, purpose: Purpose, key: &[u8]) -> Result<oneshot::Receiver<bool>, Status> {
        use watch_create_request::{FILTER_NO_PUT, FILTERS, KEY, WATCH_ID};
        let id = self.next_id;
        self.next_id += 1;
        self.ids.insert((purpose, key.to_vec()), id);
        let mut request = Message::new().bytes(KEY, key).number(WATCH_ID, id);
        if !is_leader_key(key) {
            request = request.number(FILTERS, FILTER_NO_PUT);
        }
        self.send(watch_request::CREATE, request)?;
        let (confirm, created) = oneshot::channel();
        self.unconfirmed.push_back(confirm);
        Ok(created)
    }

    fn send(&mut self, kind: u8, request: Message) -> Result<(), Status> {
        let request = Message::new().message(kind, request);
        Ok(self.requests.send_data(framed(&request), false)?)
    }
}
