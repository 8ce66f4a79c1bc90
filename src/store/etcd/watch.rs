//! Notes of locks that were let go, or have run out: deletions of their keys.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use h2::SendStream;
use h2::client::ResponseFuture;
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};

use super::grpc::{Answers, Channel, Status, UNAVAILABLE, framed};
use super::proto::{Message, Reader};
use crate::proto::{Fault, FaultKind};
use crate::store::Notifier;

/// A call that lasts as long as the connection, and tells of its end.
pub(super) struct Watch {
    channel: Channel,
    requests: SendStream<Bytes>,
    /// The number of each key that is watched.
    numbers: HashMap<Arc<[u8]>, i64>,
    last: i64,
    /// Whether each watch that was asked for is there, in their order.
    created: UnboundedReceiver<bool>,
}

/// Only deletions are told.
const NO_PUTS: i64 = 0;

impl Watch {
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
        Ok(Watch {
            channel: channel.clone(),
            requests,
            numbers: HashMap::new(),
            last: 0,
            created,
        })
    }

    /// Asks for the notes of a key. [`Watch::confirmed`] must follow, once for each key and in the same
    /// order.
    pub(super) fn add(&mut self, key: &Arc<[u8]>) -> Result<(), Status> {
        self.last += 1;
        self.numbers.insert(Arc::clone(key), self.last);
        let create = Message::new().bytes(1, key);
        let create = create.number(5, NO_PUTS).number(7, self.last);
        self.send(Message::new().message(1, create))
    }

    /// Whether the notes arrive from now on.
    pub(super) async fn confirmed(&mut self, key: &[u8]) -> Result<bool, Status> {
        if self.created.recv().await.unwrap_or(false) {
            return Ok(true);
        }
        // The watch keeps the login that it began with, and other calls get a new one. So a key that
        // can be read could be watched over a new connection.
        match self
            .channel
            .call("KV/Range", Message::new().bytes(1, key))
            .await
        {
            Ok(_) => Err(Status::new(UNAVAILABLE, "the login has run out")),
            Err(status) if status.is_end() => Err(status),
            Err(_) => Ok(false),
        }
    }

    pub(super) fn remove(&mut self, key: &[u8]) -> Result<(), Status> {
        match self.numbers.remove(key) {
            Some(number) => self.send(Message::new().message(2, Message::new().number(1, number))),
            None => Ok(()),
        }
    }

    fn send(&mut self, message: Message) -> Result<(), Status> {
        Ok(self.requests.send_data(framed(&message), false)?)
    }
}

async fn listen(
    response: ResponseFuture,
    notifier: &Notifier,
    confirm: &UnboundedSender<bool>,
) -> Result<(), Status> {
    const DELETED: i64 = 1;
    let mut answers = Answers::of(response).await?;
    while let Some(answer) = answers.next().await? {
        let answer = Reader(&answer);
        let (created, cancelled) = (answer.number(3) != 0, answer.number(4) != 0);
        if created {
            let _ = confirm.send(!cancelled);
        } else if cancelled && answer.number(5) != 0 {
            // It was behind what the store keeps of its past, and may have missed a release.
            return Err(Status::new(UNAVAILABLE, "a watch was compacted away"));
        }
        for event in answer.all(11).filter(|event| event.number(1) == DELETED) {
            notifier.released(event.message(2).bytes(1).to_vec());
        }
    }
    Ok(())
}
