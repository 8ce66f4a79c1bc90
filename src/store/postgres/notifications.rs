//! The task that carries a connection's bytes, and passes on what the server sends unasked.

use std::future::poll_fn;

use tokio::sync::watch;
use tokio_postgres::AsyncMessage;

use super::errors::fault;
use super::stream::Connection;
use crate::proto::queue::QueueMessage;
use crate::proto::{Cause, Fault, FaultKind};
use crate::store::Notifier;
use crate::store::worker::spawn_socket_task;

/// Drives `connection` until it ends or the returned handle is dropped.
///
/// Several addresses may be tried at once, and the end of a connection that lost is no news. So
/// the end is reported only once the handle is set to `true`.
pub(super) fn spawn(connection: Connection, notifier: Notifier) -> watch::Sender<bool> {
    let (chosen, mut is_chosen) = watch::channel(false);
    spawn_socket_task(async move {
        let why = tokio::select! {
            // The client is dropped with the handle, so the connection's last poll sends `Terminate`.
            biased;
            why = carry(connection, &notifier) => why,
            _dropped = is_chosen.wait_for(|_| false) => return,
        };
        if is_chosen.wait_for(|chosen| *chosen).await.is_ok() {
            notifier.disconnected(why.caused_by(Cause::SessionEnded));
        }
    });
    chosen
}

async fn carry(mut connection: Connection, notifier: &Notifier) -> Fault {
    loop {
        match poll_fn(|context| connection.poll_message(context)).await {
            Some(Ok(AsyncMessage::Notification(notification))) => {
                match notification.payload().split_once(' ') {
                    Some((what, key)) => {
                        if let Some(key) = from_hex(key) {
                            notifier.queue_message(key, queue_message(what));
                        }
                    }
                    None => from_hex(notification.payload())
                        .into_iter()
                        .for_each(|it| notifier.released(it)),
                }
            }
            // If the wait for a synchronous standby is cancelled, the server warns and then reports
            // success. A failover could lose that commit, so its reply must not be delivered.
            Some(Ok(AsyncMessage::Notice(it))) if it.routine() == Some("SyncRepWaitForLSN") => {
                let detail = "a commit was not confirmed by a synchronous standby";
                return Fault::new(FaultKind::ConnectionLost, detail);
            }
            Some(Ok(_)) => {}
            Some(Err(error)) => return fault(error),
            None => return FaultKind::ConnectionLost.into(),
        }
    }
}

/// The message that `notify.sql` has sent to a client of a queue.
///
/// The table does not show whether clients outside the queue wait too. So one turn in eight is taken as if
/// one did, with a short delay that lets it win (P33).
fn queue_message(what: &str) -> QueueMessage {
    match what {
        "turn" if getrandom::u32().is_ok_and(|random| random.is_multiple_of(8)) => {
            QueueMessage::DelayedTurn
        }
        "turn" => QueueMessage::Turn { listeners: 0 },
        _ => QueueMessage::Next,
    }
}

/// The bytes that `encode(…, 'hex')` has written.
fn from_hex(text: &str) -> Option<Vec<u8>> {
    let digits = text.as_bytes().chunks(2);
    let byte = |pair: &[u8]| u8::from_str_radix(std::str::from_utf8(pair).ok()?, 16).ok();
    digits.map(byte).collect()
}
