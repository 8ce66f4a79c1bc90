//! Release notifications. A lock that is released or expires shows as the deletion of its key.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use h2::SendStream;
use h2::client::ResponseFuture;
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};

use super::fields::{
    event, key_value, watch_cancel_request, watch_create_request, watch_request, watch_response,
};
use super::grpc::{Channel, ResponseStream, Status, UNAVAILABLE, framed};
use super::protobuf::{Message, Reader};
use super::txn::range;
use crate::proto::record::is_leader_key;
use crate::proto::{Fault, FaultKind};
use crate::store::Notifier;

/// The connection's one watch stream. It stays open, so it also reports the end of the connection.
pub(super) struct WatchStream {
    channel: Channel,
    requests: SendStream<Bytes>,
    /// The watch id of each watched key.
    ids: HashMap<Arc<[u8]>, i64>,
    /// A gRPC proxy ignores the requested id and counts from zero, so this does too.
    next_id: i64,
    /// Whether each requested watch was created, in the order of the requests.
    created: UnboundedReceiver<bool>,
}

impl WatchStream {
    pub(super) async fn open(channel: &Channel, notifier: Notifier) -> Result<Self, Status> {
        let token = channel.token().await;
        let (response, requests) = channel.open("Watch/Watch", token.as_deref()).await?;
        let (confirm, created) = mpsc::unbounded_channel();
        tokio::spawn(async move {
            let why = match listen(response, &notifier, &confirm).await {
                Ok(()) => FaultKind::ConnectionLost.into(),
                Err(status) => Fault::new(FaultKind::ConnectionLost, status.fault().to_string()),
            };
            notifier.disconnected(why);
        });
        Ok(WatchStream {
            channel: channel.clone(),
            requests,
            ids: HashMap::new(),
            next_id: 0,
            created,
        })
    }

    /// Requests a watch. [`Self::confirmed`] must follow, once for each key and in the same order.
    pub(super) fn add(&mut self, key: &Arc<[u8]>) -> Result<(), Status> {
        use watch_create_request::{FILTER_NO_PUT, FILTERS, KEY, WATCH_ID};
        let id = self.next_id;
        self.next_id += 1;
        self.ids.insert(Arc::clone(key), id);
        let mut request = Message::new().bytes(KEY, key).number(WATCH_ID, id);
        if !is_leader_key(key) {
            request = request.number(FILTERS, FILTER_NO_PUT);
        }
        self.send(watch_request::CREATE, request)
    }

    /// Waits for the server's answer to [`Self::add`]. Returns whether the key is now watched.
    pub(super) async fn confirmed(&mut self, key: &[u8]) -> Result<bool, Status> {
        if self.created.recv().await.unwrap_or(false) {
            return Ok(true);
        }
        // The stream keeps the auth token that it was opened with, while other calls renew theirs. So
        // if the key can be read, a new connection could watch it.
        match self.channel.call("KV/Range", range(key)).await {
            Ok(_) => Err(Status::new(UNAVAILABLE, "the auth token has expired")),
            Err(status) if status.ends_connection() => Err(status),
            Err(_) => Ok(false),
        }
    }

    pub(super) fn remove(&mut self, key: &[u8]) -> Result<(), Status> {
        let Some(id) = self.ids.remove(key) else {
            return Ok(());
        };
        let request = Message::new().number(watch_cancel_request::WATCH_ID, id);
        self.send(watch_request::CANCEL, request)
    }

    fn send(&mut self, kind: u8, request: Message) -> Result<(), Status> {
        let request = Message::new().message(kind, request);
        Ok(self.requests.send_data(framed(&request), false)?)
    }
}

async fn listen(
    response: ResponseFuture,
    notifier: &Notifier,
    confirm: &UnboundedSender<bool>,
) -> Result<(), Status> {
    let mut responses = ResponseStream::new(response).await?;
    while let Some(response) = responses.next().await? {
        let response = Reader(&response);
        let canceled = response.flag(watch_response::CANCELED);
        if response.flag(watch_response::CREATED) {
            let _ = confirm.send(!canceled);
        } else if canceled && response.number(watch_response::COMPACT_REVISION) != 0 {
            // The watch fell behind the history that etcd keeps, and may have missed a release.
            return Err(Status::new(UNAVAILABLE, "a watch was compacted away"));
        }
        for change in response.repeated(watch_response::EVENTS) {
            let key = change.message(event::KV).bytes(key_value::KEY);
            if change.number(event::TYPE) == event::TYPE_DELETE || is_leader_key(key) {
                notifier.released(key.to_vec());
            }
        }
    }
    Ok(())
}
