//! Sends admin operations, such as reads of keys and writes of records, to all nodes of a client.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{Either, join_all, select};
use tokio::sync::oneshot;

use super::core::Core;
use crate::clock::{Clock, Instant};
use crate::engine::{Command, WeakHandle};
use crate::error::AcquireError;
use crate::proto::{AdminOp, AdminReply, Fault, FaultKind, KeyState, NodeState, NodeStatus, Reply};
use crate::quorum::Quorum;

mod gather;

pub(crate) use gather::ReplyWait;

pub(crate) type NodeReply = Result<AdminReply, Fault>;

/// The reply to a read of one lock.
pub(crate) fn key_state(reply: NodeReply) -> KeyState {
    match reply {
        Ok(AdminReply::Keys(mut keys)) if keys.len() == 1 => keys.remove(0),
        Ok(_) => KeyState::Failed(FaultKind::Protocol.into()),
        Err(fault) => KeyState::Failed(fault),
    }
}

/// A handle for sending admin operations to a running client's nodes, and for sleeping on its clock. The handle does
/// not keep the client's thread alive.
#[derive(Clone)]
pub(crate) struct Broadcaster {
    pub(crate) handle: WeakHandle,
    pub(crate) names: Arc<[Arc<str>]>,
    clock: Clock,
    pub(crate) node_timeout: Duration,
    /// Why the client could not start, which is then the reply to every request.
    refusal: Option<Arc<Fault>>,
}

impl Broadcaster {
    /// Starts the client's thread if it is not running.
    pub(crate) fn start(core: &Core) -> Result<Self, AcquireError> {
        Ok(Broadcaster::new(core, core.engine()?.downgrade()))
    }

    /// Like [`Broadcaster::start`], for calls that report faults instead of failing.
    pub(crate) fn start_or_refuse(core: &Core) -> Self {
        Broadcaster::start(core).unwrap_or_else(|error| Broadcaster {
            refusal: Some(Fault::new(FaultKind::ConnectionLost, error.to_string()).into()),
            ..Broadcaster::new(core, WeakHandle::default())
        })
    }

    pub(crate) fn new(core: &Core, handle: WeakHandle) -> Self {
        let timing = core.settings().timing(None);
        Broadcaster {
            handle,
            names: Arc::clone(&core.source().names),
            clock: core.source().clock.clone(),
            node_timeout: timing.map_or(Duration::ZERO, |timing| timing.node_timeout()),
            refusal: None,
        }
    }

    pub(crate) fn quorum(&self) -> Quorum {
        Quorum::of(self.names.len())
    }

    pub(crate) fn now(&self) -> Instant {
        self.clock.now()
    }

    /// Sleeps on the client's clock.
    ///
    /// # Errors
    /// [`AcquireError::Closed`] as soon as the client's thread has ended.
    pub(crate) async fn sleep(&self, span: Duration) -> Result<(), AcquireError> {
        let (reply, alarm) = oneshot::channel();
        let at = self.now().after(span);
        self.handle.send(Command::Alarm { at, reply });
        alarm.await.map_err(|_| AcquireError::Closed)
    }

    /// Awaits `step` for at most `span` on the client's clock. Returns `None` if the time ends first.
    ///
    /// # Errors
    /// As for [`Broadcaster::sleep`].
    pub(crate) async fn timeout<T>(
        &self,
        span: Duration,
        step: impl Future<Output = T> + Unpin,
    ) -> Result<Option<T>, AcquireError> {
        match select(step, pin!(self.sleep(span))).await {
            Either::Left((output, _)) => Ok(Some(output)),
            Either::Right((slept, _)) => slept.map(|()| None),
        }
    }

    /// Sends `op` to one node immediately. The operation is executed even if the future is dropped.
    ///
    /// A proxy may drop an idle connection without notice. If the request fails that way, the future repeats it once,
    /// over the new connection.
    pub(crate) fn send(&self, node: usize, op: AdminOp) -> impl Future<Output = NodeReply> + use<> {
        self.send_with(node, op, || {})
    }

    /// Like [`Broadcaster::send`], but calls `on_repeat` if the request is repeated.
    fn send_with<F: FnOnce()>(
        &self,
        node: usize,
        op: AdminOp,
        on_repeat: F,
    ) -> impl Future<Output = NodeReply> + use<F> {
        let (handle, refusal) = (self.handle.clone(), self.refusal.clone());
        let first = query(&handle, node, op.clone());
        // If a forced release was executed after all, a second one would free the next holder's lock.
        let is_repeatable = !matches!(op, AdminOp::ForceRelease(_));
        async move {
            if let Some(fault) = refusal {
                return Err(Fault::clone(&fault));
            }
            match first.await {
                Err(fault) if fault.is_after_idle() && is_repeatable => {
                    on_repeat();
                    query(&handle, node, op).await
                }
                reply => reply,
            }
        }
    }

    /// Runs `ask` for every node concurrently, and returns the results in the order of the nodes.
    pub(crate) async fn on_each<F: Future>(&self, ask: impl Fn(usize) -> F) -> Vec<F::Output> {
        join_all((0..self.names.len()).map(ask)).await
    }

    /// Sends `op` to every node immediately. The future returns the number of nodes that confirmed it, as soon as that
    /// number reaches `enough` or all nodes have replied.
    pub(crate) fn write(&self, op: &AdminOp, enough: usize) -> impl Future<Output = usize> + use<> {
        self.gather(op, ReplyWait::Unlimited).confirmations(enough)
    }

    /// The state of each node, or nothing if the client's thread has ended.
    pub(crate) async fn statuses(&self) -> Vec<NodeStatus> {
        let (reply, statuses) = oneshot::channel();
        self.handle.send(Command::Nodes(reply));
        statuses.await.unwrap_or_default()
    }

    /// Returns one entry per node: a fault if the node restarted recently and so may have lost data, and otherwise
    /// `None`.
    pub(crate) async fn restart_faults(&self) -> Vec<Option<Fault>> {
        let mut faults = vec![None; self.names.len()];
        for (fault, status) in faults.iter_mut().zip(self.statuses().await) {
            if let (NodeState::Restarting { left }, Some(vote)) = (status.state, status.no_vote) {
                *fault = Some(vote.fault(left));
            }
        }
        faults
    }
}

fn query(
    handle: &WeakHandle,
    node: usize,
    admin_op: AdminOp,
) -> impl Future<Output = NodeReply> + use<> {
    let (reply, answer) = oneshot::channel();
    handle.send(Command::Query {
        node,
        admin_op,
        reply,
    });
    async move {
        match answer.await {
            Ok(Reply::Admin(answer)) => *answer,
            Ok(Reply::NotSent(fault) | Reply::Failed(fault)) => Err(fault),
            _ => Err(Fault::new(
                FaultKind::ConnectionLost,
                "the client is closed",
            )),
        }
    }
}
