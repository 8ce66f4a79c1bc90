//! Stores that decide by themselves, as a database does: each is a set of one node (P24).
//!
//! ```text
//!   Connection ── batch ────► Wire ──► a thread of its own ── Store::serve ──► the database
//!              ◄── answers ──      ◄──                     ◄── News ──────────
//! ```
//!
//! To the engine such a store is a node like any other. So rounds, extensions, losses, waiting, tokens
//! and metrics are those of Redis, and a store has two things to do: connect, and carry out requests.
//! `docs/stores.md` shows how to add one.

use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::thread;

use tokio::runtime::Builder;
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};

use crate::clock::Instant;
use crate::connection::Connection;
use crate::net::dial::{Target, Tries};
use crate::proto::{BatchReply, Credentials, Fault, FaultKind, NodeIdentity, Op};

mod address;
#[cfg(feature = "etcd")]
mod etcd;
#[cfg(any(feature = "etcd", feature = "zookeeper"))]
mod members;
#[cfg(feature = "postgres")]
pub(crate) mod postgres;
pub(crate) mod redis;
mod replies;
#[cfg(any(feature = "etcd", feature = "zookeeper"))]
mod token;
#[cfg(feature = "zookeeper")]
mod zookeeper;

pub(crate) use address::{Address, Located};

/// A connection to a store that decides by itself. It runs on a thread of its own, where it may block.
pub(crate) trait Store: Sized {
    /// Where such a store is.
    type Address: Clone + Send + 'static;

    /// The most requests in a batch. A store that needs several trips for each takes fewer: whatever
    /// comes meanwhile has to wait for the whole batch.
    const AT_ONCE: usize = 128;

    /// Connects, and says who is there. `news` takes what comes unasked later: that a lock was let go,
    /// and that the connection has ended.
    ///
    /// # Errors
    /// There is no connection. The next try follows after a pause.
    async fn connect(
        address: Self::Address,
        who: Credentials,
        news: News,
    ) -> Result<(Self, NodeIdentity), Fault>;

    /// Carries out a batch, in any order, and answers each request in its place. An error that
    /// concerns some requests is their answer.
    ///
    /// # Errors
    /// The connection is of no use any more. It is dropped, and the outcome of the batch is unknown:
    /// its releases come again over the next one.
    async fn serve(&mut self, batch: &[Op]) -> Result<BatchReply, Fault>;
}

/// What a store's thread says.
enum Said {
    Ready(NodeIdentity),
    BatchReply(BatchReply),
    Freed(Vec<u8>),
    Ended(Fault),
}

/// For what a store hears unasked.
#[derive(Clone)]
pub(crate) struct News(UnboundedSender<Said>);

impl News {
    /// The locks were let go whose keys begin like this.
    pub(crate) fn freed(&self, start: Vec<u8>) {
        let _ = self.0.send(Said::Freed(start));
    }

    /// The connection has ended.
    pub(crate) fn ended(&self, why: Fault) {
        let _ = self.0.send(Said::Ended(why));
    }
}

/// The client's end of a store's thread, which ends when this is dropped.
pub(crate) struct Wire {
    batches: UnboundedSender<Vec<Op>>,
    said: UnboundedReceiver<Said>,
    /// The most requests that the store takes at once.
    at_once: usize,
}

/// The most that is taken in at once. Then the engine has its turn.
const READS: usize = 256;

impl Wire {
    /// Starts a thread that connects to a store. `a_try` is dropped when it ends.
    fn open<S: Store>(address: &S::Address, target: &Target, a_try: Arc<Tries>) -> Wire {
        let (batches, inbox) = mpsc::unbounded_channel();
        let (outbox, said) = mpsc::unbounded_channel();
        let (address, target) = (address.clone(), target.clone());
        let run = move || {
            let _a_try = a_try;
            if let Err(error) = run::<S>(address, &target, inbox, &outbox) {
                let fault = Fault::new(FaultKind::Unreachable, error.to_string());
                let _ = outbox.send(Said::Ended(fault));
            }
        };
        // Without a thread the channels end, which says enough.
        let thread = thread::Builder::new().name("quorumlock-store".into());
        let _ = thread.spawn(run);
        Wire {
            batches,
            said,
            at_once: S::AT_ONCE,
        }
    }

    /// Takes in what the store has said. `true` if there may be more.
    ///
    /// # Errors
    /// The connection has ended, or could not be made.
    pub(crate) fn receive(
        &mut self,
        node: &mut Connection,
        now: Instant,
        context: &mut Context<'_>,
    ) -> Result<bool, Fault> {
        for _ in 0..READS {
            match self.said.poll_recv(context) {
                Poll::Ready(Some(Said::Ready(identity))) => node.joined(identity, now),
                Poll::Ready(Some(Said::BatchReply(answers))) => node.served(answers, now),
                Poll::Ready(Some(Said::Freed(start))) => node.told(&start),
                Poll::Ready(Some(Said::Ended(why))) => return Err(why),
                Poll::Ready(None) => {
                    let detail = "the store's thread has ended";
                    return Err(Fault::new(FaultKind::Unreachable, detail));
                }
                Poll::Pending => return Ok(false),
            }
        }
        Ok(true)
    }

    /// Hands the next requests over, if the store is ready for them.
    pub(crate) fn send(&mut self, node: &mut Connection, now: Instant) {
        if let Some(batch) = node.batch(self.at_once, now) {
            let _ = self.batches.send(batch);
        }
    }
}

/// One connection, from the first try to its end.
fn run<S: Store>(
    address: S::Address,
    target: &Target,
    inbox: UnboundedReceiver<Vec<Op>>,
    outbox: &UnboundedSender<Said>,
) -> io::Result<()> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        tokio::select! {
            biased;
            // The client has given it up.
            () = outbox.closed() => {}
            why = talk::<S>(address, target, inbox, outbox) => News(outbox.clone()).ended(why),
        }
    });
    // A name that is being looked up cannot be stopped. This thread ends with it, and counts until then.
    drop(runtime);
    Ok(())
}

/// Serves batches until the connection ends, and says why it did.
async fn talk<S: Store>(
    address: S::Address,
    target: &Target,
    mut inbox: UnboundedReceiver<Vec<Op>>,
    outbox: &UnboundedSender<Said>,
) -> Fault {
    let connect = async {
        let who = target.credentials().await?;
        S::connect(address, who, News(outbox.clone())).await
    };
    let mut store = match connect.await {
        Ok((store, identity)) => {
            let _ = outbox.send(Said::Ready(identity));
            store
        }
        Err(why) => return why,
    };
    while let Some(batch) = inbox.recv().await {
        match store.serve(&batch).await {
            Ok(answers) => {
                let _ = outbox.send(Said::BatchReply(answers));
            }
            Err(why) => return why,
        }
    }
    Fault::new(FaultKind::ConnectionLost, "the client has ended")
}
