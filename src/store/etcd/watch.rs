//! etcd watches. The end of a lock (by release or expiry) and the removal of a queue entry both appear as the deletion
//! of a key.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use h2::SendStream;
use h2::client::ResponseFuture;
use tokio::sync::oneshot;

use super::grpc::{Channel, ResponseStream, Status, UNAVAILABLE, decode, framed};
use super::messages::{
    Event, WatchCancelRequest, WatchChange, WatchCreateRequest, WatchRequest, WatchResponse,
};
use super::txn::range;
use crate::proto::record::is_followed_record;
use crate::proto::{Fault, FaultKind};
use crate::store::queue::watched::Queues;
use crate::store::{Notifier, locked};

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
    unconfirmed: Vec<oneshot::Sender<bool>>,
    /// The answers that have arrived for them: whether a watch was created.
    answers: Vec<bool>,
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
                unconfirmed: Vec::new(),
                answers: Vec::new(),
            })),
        };
        let listener = stream.clone();
        notifier.clone().spawn(async move {
            let why = match listener.listen(response, &notifier, &queues).await {
                Ok(()) => FaultKind::ConnectionLost.into(),
                Err(status) => Fault::new(FaultKind::ConnectionLost, status.fault().to_string()),
            };
            locked(&listener.state).unconfirmed.clear();
            notifier.disconnected(why);
        });
        Ok(stream)
    }

    /// Watches `key` from now on.
    pub(super) async fn add(&self, purpose: Purpose, key: &[u8]) -> Result<(), Status> {
        self.remove(purpose, key);
        let created = locked(&self.state).create(purpose, key)?;
        if created.await.unwrap_or(false) {
            return Ok(());
        }
        // The watch was refused. The stream keeps the auth token that it was opened with, while other calls renew
        // theirs. So if the key can be read, the stream's token has expired, and the error below forces a new
        // connection.
        self.channel.call::<()>("KV/Range", range(key)).await?;
        Err(Status::new(UNAVAILABLE, "the auth token has expired"))
    }

    pub(super) fn remove(&self, purpose: Purpose, key: &[u8]) {
        let mut state = locked(&self.state);
        if let Some(id) = state.ids.remove(&(purpose, key.to_vec())) {
            let request = WatchCancelRequest { watch_id: id };
            // If the stream is broken, `listen` reports that.
            let _ = state.send(WatchChange::Cancel(request));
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
            let response: WatchResponse = decode(response)?;
            let canceled = response.canceled;
            if response.created {
                locked(&self.state).on_answer(!canceled);
            } else if canceled && response.compact_revision != 0 {
                // The watch fell behind the history that etcd keeps, and may have missed a release.
                return Err(Status::new(UNAVAILABLE, "a watch was compacted away"));
            }
            for change in response.events {
                let key = &change.kv.unwrap_or_default().key[..];
                let is_deleted = change.kind == Event::DELETE;
                if is_deleted {
                    self.remove(Purpose::Entry, key);
                    queues.on_deleted(key);
                }
                let subscription = (Purpose::Subscription, key.to_vec());
                if (is_deleted || is_followed_record(key))
                    && locked(&self.state).ids.contains_key(&subscription)
                {
                    notifier.released(subscription.1);
                }
            }
        }
        Ok(())
    }
}

impl State {
    fn create(&mut self, purpose: Purpose, key: &[u8]) -> Result<oneshot::Receiver<bool>, Status> {
        let id = self.next_id;
        self.next_id += 1;
        self.ids.insert((purpose, key.to_vec()), id);
        let filter = (!is_followed_record(key)).then_some(WatchCreateRequest::NO_PUT);
        self.send(WatchChange::Create(WatchCreateRequest {
            key: key.to_vec(),
            filters: Vec::from_iter(filter),
            watch_id: id,
        }))?;
        let (confirm, created) = oneshot::channel();
        self.unconfirmed.push(confirm);
        Ok(created)
    }

    /// Confirms the new watches once all of them are answered, because a proxy answers in any order. A caller that went
    /// on before its own watch exists could miss a deletion.
    fn on_answer(&mut self, is_created: bool) {
        self.answers.push(is_created);
        if self.answers.len() >= self.unconfirmed.len() {
            for (confirm, is_created) in self.unconfirmed.drain(..).zip(self.answers.drain(..)) {
                let _ = confirm.send(is_created);
            }
        }
    }

    fn send(&mut self, change: WatchChange) -> Result<(), Status> {
        let request = WatchRequest {
            request: Some(change),
        };
        Ok(self.requests.send_data(framed(&request), false)?)
    }
}
