//! Keeps a released lock taken for longer than ZooKeeper's longest session.
//!
//! A lock that stays taken after its release moves to a session that nobody renews, and ends with it. If the time is
//! above `maxSessionTimeout`, a *relay* moves the lock to a new such session again and again, until the rest fits into
//! one. The lock thus outlives a broken connection, and outlives its client by at least half of the limit.

use std::time::Duration;

use tokio::sync::{oneshot, watch};
use tracing::warn;

use super::group::Group;
use crate::api::background;
use crate::config::whole_millis;
use crate::error::Printable;
use crate::proto::{AdminReply, Expiry};

/// The longest pause before a move that has failed is repeated.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The locks of one guard on one ensemble. A relay does not keep their client alive.
pub(super) struct Relay {
    pub(super) group: Group,
    pub(super) resource: Vec<u8>,
    pub(super) label: String,
    /// The servers' `maxSessionTimeout`.
    pub(super) limit: Duration,
    /// Tells `Client::await_minimums` that this relay runs.
    pub(super) _running: watch::Receiver<()>,
}

impl Relay {
    /// Keeps the locks taken for `left`. The first move is sent immediately, and the future says whether it succeeded.
    pub(super) fn start(self, left: Duration) -> impl Future<Output = bool> + use<> {
        let (report, first_move) = oneshot::channel();
        background::spawn(self.run(left, report));
        async { first_move.await.unwrap_or(false) }
    }

    async fn run(self, left: Duration, first_move: oneshot::Sender<bool>) {
        let nodes = &self.group.nodes;
        let mut first_move = Some(first_move);
        let mut kept_until = nodes.now();
        let until = kept_until.after(left);
        while kept_until < until && nodes.now() < until {
            let sent = nodes.now();
            let lasts = whole_millis(until.since(sent)).min(self.limit);
            let op = self.group.label_op(&self.label, lasts, Expiry::Set);
            let reply = nodes.send(0, op).await;
            if let Some(report) = first_move.take() {
                let _ = report.send(matches!(reply, Ok(AdminReply::Done(true))));
            }
            let pause = match reply {
                Ok(AdminReply::Done(true)) => {
                    kept_until = sent.after(lasts);
                    until.since(kept_until).min(self.limit / 2)
                }
                // The lock has expired in an outage, or was released by force.
                Ok(_) => {
                    kept_until = sent;
                    break;
                }
                Err(_) => RETRY_PAUSE.min(self.limit / 8),
            };
            if !pause.is_zero() && nodes.sleep(pause).await.is_err() {
                break;
            }
        }
        if kept_until < until {
            let (resource, shortfall) = (Printable(&self.resource), until.since(kept_until));
            warn!(%resource, shortfall = %format!("{shortfall:.1?}"), "the lock is free before its minimum time, which exceeds maxSessionTimeout");
        }
    }
}
