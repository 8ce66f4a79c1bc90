//! The thread on which one connection to a [`Store`] lives.
//!
//! A store's client library, name lookups and password files may all block. The connection has its own thread so that
//! they cannot delay the engine, which has to report a lost lease on time.

use std::cell::RefCell;
use std::io;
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
    max_batch: usize,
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
        let (batches, inbox) = mpsc::unbounded_channel();
        let (notifier, [events, deferred]) = Notifier::new();
        let inbox = Inbox {
            batches: inbox,
            deferred,
        };
        let (address, target) = (address.clone(), target.clone());
        let (lookups, on_failure) = (Arc::clone(attempt.lookups()), notifier.clone());
        let run = move || {
            let run = || run::<S>(address, &target, default_ttl, inbox, &notifier);
            if let Err(error) = LOOKUPS.sync_scope(Arc::clone(attempt.lookups()), run) {
                notifier.disconnected(socket_fault(error));
            }
        };
        if let Err(why) = spawn("quorumlock-store", run) {
            on_failure.disconnected(why);
        }
        Worker {
            batches,
            events,
            max_batch: S::MAX_BATCH,
            lookups,
        }
    }

    /// The fault to report for an overdue attempt, if a name lookup is running.
    pub(crate) fn pending_lookup(&self) -> Option<Fault> {
        self.lookups.pending()
    }

    /// See [`Store::MAX_BATCH`].
    pub(crate) fn max_batch(&self) -> usize {
        self.max_batch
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

/// The channels on which the store's thread waits between batches.
struct Inbox {
    batches: UnboundedReceiver<Vec<Op>>,
    deferred: UnboundedReceiver<StoreEvent>,
}

impl Inbox {
    /// Waits for a batch, and meanwhile passes the deferred events on.
    async fn next_batch(&mut self, notifier: &Notifier) -> Option<Vec<Op>> {
        loop {
            tokio::select! {
                biased;
                Some(event) = self.deferred.recv() => notifier.send(event),
                batch = self.batches.recv() => return batch,
            }
        }
    }
}

/// Runs one connection, from the attempt to make it to its end.
fn run<S: Store>(
    address: S::Address,
    target: &Target,
    default_ttl: Duration,
    inbox: Inbox,
    notifier: &Notifier,
) -> io::Result<()> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        tokio::select! {
            biased;
            // The driver has abandoned the connection.
            () = notifier.events.closed() => {}
            why = serve::<S>(address, target, default_ttl, inbox, notifier) => notifier.disconnected(why),
        }
let _ = tokio::time::timeout(CLOSE_LIMIT, join_all(SOCKET_TASKS.take())).await;
    });
    // A hook's blocking task cannot be cancelled. Dropping the runtime waits for it, so that this thread counts as an
    // attempt until the task returns.
    drop(runtime);
    Ok(())
}

/// Serves batches until the connection ends, and returns the reason.
async fn serve<S: Store>(
    address: S::Address,
    target: &Target,
    default_ttl: Duration,
    mut inbox: Inbox,
    notifier: &Notifier,
) -> Fault {
    let connect = async {
        let credentials = target.credentials().await?;
        S::connect(address, credentials, notifier.clone(), default_ttl).await
    };
    let mut store = match CONNECTING.scope(notifier.clone(), connect).await {
        Ok((store, identity)) => {
            notifier.send(StoreEvent::Ready(identity));
            store
        }
        Err(why) => return why,
    };
    while let Some(batch) = inbox.next_batch(notifier).await {
        match store.serve(&batch).await {
            Ok(replies) => notifier.send(StoreEvent::Replies(replies)),
            Err(why) => return why,
        }
    }
    Fault::new(FaultKind::ConnectionLost, "the client has ended")
}
