//! The thread on which one connection to a [`Store`] lives.
//!
//! A store's client library, name lookups and password files may all block. The connection has its own thread so that
//! they cannot delay the engine, which has to report a lost lease on time.

use std::cell::RefCell;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::join_all;
use tokio::runtime::Builder;
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};
use tokio::task::JoinHandle;

use super::{Notifier, Store, StoreEvent};
use crate::net::attempts::{DialAttempts, LOOKUPS, Lookups, spawn};
use crate::net::dial::{Target, socket_fault};
use crate::net::socket::RESETS_SOCKETS;
use crate::proto::queue::QueueOp;
use crate::proto::{Fault, FaultKind, Op};

/// How long a connection may take to end cleanly.
pub(super) const CLOSE_LIMIT: Duration = Duration::from_millis(500);

tokio::task_local! {
    /// The notifier of the [`Store::connect`] that is running.
    static CONNECTING: Notifier;
}

thread_local! {
    static SOCKET_TASKS: RefCell<Vec<JoinHandle<()>>> = RefCell::default();
}

/// Spawns a task that owns a socket. The thread waits for it up to [`CLOSE_LIMIT`] after the store is dropped.
pub(super) fn spawn_socket_task(task: impl Future<Output = ()> + Send + 'static) {
    SOCKET_TASKS.with_borrow_mut(|tasks| {
        tasks.retain(|task| !task.is_finished());
        tasks.push(tokio::spawn(task));
    });
}

/// Reports [`StoreEvent::Reached`], if the store is still connecting.
pub(super) fn report_reached() {
    let _ = CONNECTING.try_with(|notifier| notifier.send(StoreEvent::Reached));
}

/// The driver's handle on a store's thread. Dropping it ends the connection and the thread.
pub(crate) struct Worker {
    batches: UnboundedSender<Vec<Op>>,
    events: UnboundedReceiver<StoreEvent>,
    lookups: Arc<Lookups>,
}

impl Worker {
    /// Starts a thread that connects to a store. The thread holds `attempt` until it ends, so that the driver can count
    /// and limit the threads that are stuck.
    pub(super) fn spawn<S: Store>(
        address: &S::Address,
        target: &Target,
        default_ttl: Duration,
        attempt: Arc<DialAttempts>,
    ) -> Worker {
        let (batches, mut inbox) = mpsc::unbounded_channel::<Vec<Op>>();
        let (notifier, [events, mut deferred]) = Notifier::new();
        let (address, target) = (address.clone(), target.clone());
        let (lookups, on_failure) = (Arc::clone(attempt.lookups()), notifier.clone());
        let run = move || {
            let connection = async {
                let credentials = target.credentials().await?;
                let connect = S::connect(address, credentials, notifier.clone(), default_ttl);
                let (mut store, identity) = CONNECTING.scope(notifier.clone(), connect).await?;
                notifier.send(StoreEvent::Ready(identity));
                loop {
                    tokio::select! {
                        biased;
                        Some(event) = deferred.recv() => notifier.send(event),
                        batch = inbox.recv() => {
                            let batch = batch.ok_or(FaultKind::ConnectionLost)?;
                            // If the connection ends now, the rollback goes over the next one. The kernel must not
                            // retransmit the grant after that (P2).
                            RESETS_SOCKETS.set(batch.iter().any(is_grant));
                            notifier.send(StoreEvent::Replies(store.serve(&batch).await?));
                            RESETS_SOCKETS.set(false);
                        }
                    }
                }
            };
            LOOKUPS.sync_scope(Arc::clone(attempt.lookups()), || run(connection, &notifier));
        };
        if let Err(why) = spawn("quorumlock-store", run) {
            on_failure.disconnected(why);
        }
        Worker {
            batches,
            events,
            lookups,
        }
    }

    /// The fault to report for an overdue attempt, if a name lookup is running.
    pub(crate) fn pending_lookup(&self) -> Option<Fault> {
        self.lookups.pending()
    }

    /// Queues a batch. If the thread has ended, `poll_event` reports that.
    pub(crate) fn send(&self, batch: Vec<Op>) {
        let _ = self.batches.send(batch);
    }

    /// The next event. [`StoreEvent::Disconnected`] is the last one.
    pub(crate) fn poll_event(&mut self, context: &mut Context<'_>) -> Poll<StoreEvent> {
        let ended = || Fault::new(FaultKind::Unreachable, "the store's thread has ended");
        let event = self.events.poll_recv(context);
        event.map(|event| event.unwrap_or_else(|| StoreEvent::Disconnected(ended())))
    }
}

pub(super) fn is_grant(op: &Op) -> bool {
    match op {
        Op::Queue { op, .. } => matches!(op, QueueOp::Grant { .. }),
        op => matches!(op, Op::Grant { .. }),
    }
}

/// Runs one connection until it ends or the driver abandons it.
fn run(connection: impl Future<Output = Result<(), Fault>>, notifier: &Notifier) {
    let runtime = match Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return notifier.disconnected(socket_fault(error)),
    };
    runtime.block_on(async {
        tokio::select! {
            biased;
            () = notifier.events.closed() => {}
            Err(why) = connection => notifier.disconnected(why),
        }
        if !RESETS_SOCKETS.get() {
            let _ = tokio::time::timeout(CLOSE_LIMIT, join_all(SOCKET_TASKS.take())).await;
        }
    });
    // A hook's blocking task cannot be cancelled. Dropping the runtime waits for it, so that this thread counts as an
    // attempt until the task returns.
    drop(runtime);
}
