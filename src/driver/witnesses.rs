//! Asks sentinels and cluster members which servers are the primaries (P28).
//!
//! Each witness has one task on the client's thread and one connection, shared by all nodes that name it.
//! The tasks only collect answers. What follows from them is decided in `connection`.

use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::sync::{Notify, mpsc};
use tokio::time::{sleep, timeout};

use super::side_connection::SideConnection;
use crate::clock::Clock;
use crate::net::dial::{DialAttempts, Endpoint, Target};
use crate::net::discovery::Discovery;
use crate::proto::{Fault, FaultKind, HostPort, Locator, WitnessReply};
use crate::store::redis::{Keyspace, witness};

/// The pause between two questions. An idle client keeps asking, so that its next lock need not wait.
const ASK_EVERY: Duration = Duration::from_millis(500);

/// The shortest pause, when a node has lost its connection.
const MIN_PAUSE: Duration = Duration::from_millis(50);

/// The tasks of all witnesses of a client. They end with the client's runtime.
pub(super) struct Witnesses {
    /// Each reply comes with the index of its node.
    replies: mpsc::Receiver<(usize, WitnessReply)>,
    wakers: Vec<Arc<Notify>>,
}

impl Witnesses {
    /// Starts asking about `nodes`, each given with its index. `None` if there are none.
    pub(super) fn start(nodes: &[(usize, &Discovery, &Keyspace)], clock: &Clock) -> Option<Self> {
        let (sender, replies) = mpsc::channel(64);
        let mut wakers = Vec::new();
        // The slots of one URL are next to each other.
        for group in nodes.chunk_by(|one, other| one.1.is_same_cluster(other.1)) {
            let discovery = group[0].1;
            for (index, address) in discovery.witnesses.iter().enumerate() {
                let nodes = group.iter().map(|(node, _, keys)| (*node, (*keys).clone()));
                let task = Witness {
                    index,
                    host: Arc::clone(&address.host),
                    server: discovery.witness(address),
                    attempts: Arc::default(),
                    session: None,
                };
                let waker = Arc::new(Notify::new());
                wakers.push(Arc::clone(&waker));
                tokio::spawn(task.run(nodes.collect(), clock.clone(), waker, sender.clone()));
            }
        }
        (!wakers.is_empty()).then_some(Witnesses { replies, wakers })
    }

    /// The next reply that has arrived, with the index of its node.
    pub(super) fn poll_reply(
        &mut self,
        context: &mut Context<'_>,
    ) -> Option<(usize, WitnessReply)> {
        match self.replies.poll_recv(context) {
            Poll::Ready(reply) => reply,
            Poll::Pending => None,
        }
    }

    /// Asks again without the usual pause, because a failover may have happened.
    pub(super) fn ask_now(&self) {
        self.wakers.iter().for_each(|waker| waker.notify_one());
    }
}

struct Witness {
    /// Its place in the URL.
    index: usize,
    host: Arc<str>,
    server: (Target, Endpoint),
    attempts: Arc<DialAttempts>,
    session: Option<Session>,
}

struct Session {
    connection: SideConnection,
    /// The address under which the rest of the cluster knows this member.
    own_address: Option<HostPort>,
}

impl Witness {
    async fn run(
        mut self,
        nodes: Vec<(usize, Keyspace)>,
        clock: Clock,
        waker: Arc<Notify>,
        replies: mpsc::Sender<(usize, WitnessReply)>,
    ) {
        loop {
            // After a failure the other nodes are not asked about, as each would take the same timeout.
            let mut failed = self.connect().await.err();
            for (node, keyspace) in &nodes {
                let asked = clock.now();
                let primary = match (&failed, &mut self.session) {
                    (None, Some(session)) => session.ask(keyspace, &self.host).await,
                    (failed, _) => Err(failed.clone().unwrap_or_else(not_connected)),
                };
                failed = primary.as_ref().err().cloned();
                let reply = WitnessReply {
                    witness: self.index,
                    asked,
                    primary: primary.and_then(|named| named),
                };
                if replies.send((*node, reply)).await.is_err() {
                    return;
                }
            }
            if failed.is_some() {
                self.session = None;
            }
            // Rejected credentials are not tried more often because a node is down.
            if failed.is_some_and(|fault| fault.is_permanent()) {
                sleep(REJECTED_PAUSE).await;
            }
            sleep(MIN_PAUSE).await;
            let _ = timeout(ASK_EVERY - MIN_PAUSE, waker.notified()).await;
        }
    }

    async fn connect(&mut self) -> Result<(), Fault> {
        if self.session.is_none() {
            self.session = Some(Session {
                connection: SideConnection::open(self.server.clone(), &self.attempts).await?,
                own_address: None,
            });
        }
        Ok(())
    }
}

/// The additional pause after a witness has rejected this client.
const REJECTED_PAUSE: Duration = Duration::from_secs(1);

fn not_connected() -> Fault {
    FaultKind::ConnectionLost.into()
}

/// The primary that a witness names, or why it names none for this node.
type Named = Result<HostPort, Fault>;

impl Session {
    /// Asks the witness on `host` for the primary of one node.
    ///
    /// # Errors
    /// The connection should be replaced: it is broken, or its next login may fare better.
    async fn ask(&mut self, keyspace: &Keyspace, host: &str) -> Result<Named, Fault> {
        let named = match keyspace.locator() {
            Some(Locator::Service(service)) => {
                let reply = self
                    .connection
                    .call(&witness::ask_sentinel(service))
                    .await?;
                witness::read_sentinel(&reply, service)
            }
            Some(Locator::Slot(slot)) => self.ask_member(keyspace, *slot, host).await?,
            None => return Err(not_connected()),
        };
        match named {
            Err(fault) if fault.is_permanent() => Err(fault),
            named => Ok(named),
        }
    }

    async fn ask_member(
        &mut self,
        keyspace: &Keyspace,
        slot: u16,
        host: &str,
    ) -> Result<Named, Fault> {
        let question = witness::ask_member(keyspace);
        // A member that owns the slot does not say its address, so that is taken from the slot map. It is its
        // own only if it owned the slot both before and after the map was read.
        let mut candidate = None;
        loop {
            match witness::read_member(&self.connection.call(&question).await?, host) {
                Ok(Some(other)) => return Ok(Ok(other)),
                Ok(None) => {}
                Err(fault) => return Ok(Err(fault)),
            }
            if let Some(own) = candidate.or(self.own_address.take()) {
                return Ok(Ok(self.own_address.insert(own).clone()));
            }
            let map = self.connection.call(&witness::ask_slots()).await?;
            match witness::read_slots(&map, slot, host) {
                Ok(owner) => candidate = Some(owner),
                Err(fault) => return Ok(Err(fault)),
            }
        }
    }
}
