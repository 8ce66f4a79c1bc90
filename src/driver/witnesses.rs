//! Asks sentinels and cluster members which servers are the primaries (P28).
//!
//! These sentinels and cluster members are called witnesses. Each witness has one task on the client's thread and one
//! connection, which all nodes that list the witness share. The tasks only collect answers. The `connection` module
//! decides which primary to trust.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::sync::{Notify, mpsc};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use self::redial::Redial;
use self::session::{Server, Session};
use crate::clock::{Clock, Instant};
use crate::hub::Hub;
use crate::net::discovery::Discovery;
use crate::proto::{Fault, FaultKind, HostPort, WitnessReply};
use crate::store::redis::Keyspace;

mod redial;
mod session;

/// The interval at which a witness is queried. An idle client keeps querying, so that its next lock need not wait for
/// an answer.
const ASK_EVERY: Duration = Duration::from_millis(500);

/// The shortest interval between queries, which applies when a node has lost its connection.
const MIN_PAUSE: Duration = Duration::from_millis(50);

/// The additional pause after a witness has rejected this client. It doubles with each refused login, because
/// providers ban addresses that fail to log in too often.
const REJECTED_PAUSE: Duration = Duration::from_secs(1);
const MAX_LOGIN_PAUSE: Duration = Duration::from_secs(30);

/// The state of the client that the witnesses' tasks need.
#[derive(Default)]
struct ClientState {
    holds_a_lock: AtomicBool,
    /// For each node index, the primary to which the node had a ready connection when the last witness reply about it
    /// arrived.
    connected_primaries: Mutex<HashMap<usize, HostPort>>,
}

impl ClientState {
    /// Locks the map. Only the client's thread takes this mutex, so the call never blocks.
    fn connected_primaries(&self) -> MutexGuard<'_, HashMap<usize, HostPort>> {
        (self.connected_primaries.lock()).unwrap_or_else(PoisonError::into_inner)
    }
}

/// The tasks of all witnesses of a client. They end with the client's runtime.
pub(super) struct Witnesses {
    /// Each reply comes with the index of its node.
    replies: mpsc::Receiver<(usize, WitnessReply)>,
    wakers: Vec<Arc<Notify>>,
    client: Arc<ClientState>,
}

impl Witnesses {
    /// Starts the tasks that ask for the primaries of `nodes`, each of which is given with its index. Returns `None` if
    /// there is no witness to ask.
    pub(super) fn start(nodes: &[(usize, &Discovery, &Keyspace)], clock: &Clock) -> Option<Self> {
        let (sender, replies) = mpsc::channel(64);
        let (mut wakers, client) = (Vec::new(), Arc::<ClientState>::default());
        // The nodes that are slots of the same cluster are adjacent in `nodes`, and share their witnesses.
        for group in nodes.chunk_by(|one, other| one.1.is_same_cluster(other.1)) {
            let discovery = group[0].1;
            for (index, address) in discovery.witnesses.iter().enumerate() {
                let nodes = group.iter().map(|(node, _, keys)| (*node, (*keys).clone()));
                let task = Witness {
                    index,
                    server: Arc::new(Server::new(discovery.clone(), address.clone())),
                    nodes: nodes.collect(),
                    session: None,
                    replacement: None,
                    redial: Redial::default(),
                    client: Arc::clone(&client),
                    clock: clock.clone(),
                    waker: Arc::default(),
                    refusals: 0,
                };
                wakers.push(Arc::clone(&task.waker));
                tokio::spawn(task.run(sender.clone()));
            }
        }
        (!wakers.is_empty()).then_some(Witnesses {
            replies,
            wakers,
            client,
        })
    }

    /// Lets the tasks know whether the client holds a lock, after a turn of the hub.
    pub(super) fn update(&self, hub: &Hub) {
        (self.client.holds_a_lock).store(hub.holds_a_lock(), Relaxed);
    }

    /// Passes the replies that have arrived to the connections of their nodes.
    pub(super) fn deliver_replies(
        &mut self,
        hub: &mut Hub,
        now: Instant,
        context: &mut Context<'_>,
    ) {
        while let Poll::Ready(Some((node, reply))) = self.replies.poll_recv(context) {
            let connection = hub.node(node);
            connection.on_witness_reply(reply, now);
            let mut connected = self.client.connected_primaries();
            match connection.connected_primary() {
                Some(primary) => connected.insert(node, primary.clone()),
                None => connected.remove(&node),
            };
        }
    }

    /// Makes every task query its witness without the usual pause, because a failover may have happened.
    pub(super) fn ask_now(&self) {
        self.wakers.iter().for_each(|waker| waker.notify_one());
    }
}

/// The task of one witness.
struct Witness {
    /// The position of the witness in the URL's list of addresses.
    index: usize,
    server: Arc<Server>,
    /// The nodes whose primaries this witness is asked for, each with its index.
    nodes: Arc<[(usize, Keyspace)]>,
    session: Option<Session>,
    /// A second connection that is being opened. It may replace a session that does not name the primaries to which the
    /// client is connected.
    replacement: Option<JoinHandle<Result<Replacement, Fault>>>,
    redial: Redial,
    client: Arc<ClientState>,
    clock: Clock,
    /// Ends the pause between two rounds of questions.
    waker: Arc<Notify>,
    /// How many logins the witness has refused since it last answered.
    refusals: u32,
}

/// A new session, with the number of nodes for which it has named a primary.
struct Replacement {
    session: Session,
    named: usize,
}

impl Witness {
    async fn run(mut self, replies: mpsc::Sender<(usize, WitnessReply)>) {
        loop {
            // After a failure the queries for the remaining nodes are skipped, as each would run into the same timeout.
            let mut failed = self.connect().await.err();
            let mut answers = Vec::with_capacity(self.nodes.len());
            for (node, keyspace) in self.nodes.iter() {
                let asked = self.clock.now();
                let primary = match (&failed, &mut self.session) {
                    (None, Some(session)) => session.ask(keyspace).await,
                    (failed, _) => Err(failed.clone().unwrap_or_else(not_connected)),
                };
                failed = primary.as_ref().err().cloned();
                let primary = primary.and_then(|named| named);
                let mut report = None;
                if let (Ok(primary), Some(session)) = (&primary, &mut self.session) {
                    match session.ask_report(keyspace, primary).await {
                        Ok(known) => report = known,
                        Err(fault) => failed = Some(fault),
                    }
                }
                answers.push(primary.as_ref().ok().cloned());
                let reply = WitnessReply {
                    witness: self.index,
                    asked,
                    primary,
                    report,
                };
                if replies.send((*node, reply)).await.is_err() {
                    return;
                }
            }
            match failed {
                Some(fault) => self.on_failure(&fault).await,
                None => self.refusals = 0,
            }
            // This pause lets the nodes' connections act on the answers.
            sleep(MIN_PAUSE).await;
            self.redial_if_useless(&answers);
            let _ = timeout(ASK_EVERY - MIN_PAUSE, self.waker.notified()).await;
            self.adopt_replacement(answers.iter().flatten().count())
                .await;
        }
    }

    /// Drops the connection unless it has only stalled, and
    /// pauses if the witness has rejected this client. A node that loses its connection does
    /// not shorten the pause. The pause does end early while the client holds a lock, whose extension may depend on
    /// this witness.
    async fn on_failure(&mut self, fault: &Fault) {
        self.session.take_if(|session| !session.is_stalled());
        if let Some(replacement) = self.replacement.take() {
            replacement.abort();
        }
        if !fault.is_permanent() {
            return;
        }
        let mut left = REJECTED_PAUSE;
        if fault.kind() == FaultKind::Auth {
            left = MAX_LOGIN_PAUSE.min(left * (1 << self.refusals.min(5)));
            self.refusals = self.refusals.saturating_add(1);
        }
        while !left.is_zero() {
            sleep(ASK_EVERY).await;
            left = match self.client.holds_a_lock.load(Relaxed) {
                true => Duration::ZERO,
                false => left.saturating_sub(ASK_EVERY),
            };
        }
    }

    async fn connect(&mut self) -> Result<(), Fault> {
        match &mut self.session {
            Some(session) if session.is_stalled() => session.recover().await?,
            Some(_) => {}
            None => self.session = Some(Session::open(Arc::clone(&self.server)).await?),
        }
        Ok(())
    }

    /// Opens a second connection to the witness's address if [`Redial`] decides to. The current session stays in use
    /// meanwhile, because other nodes may still need it and the server may refuse new connections.
    fn redial_if_useless(&mut self, answers: &[Option<HostPort>]) {
        if self.session.as_ref().is_none_or(Session::is_stalled) || self.replacement.is_some() {
            return;
        }
        let connected = self.client.connected_primaries();
        let useful = (self.nodes.iter().zip(answers))
            .filter(|((node, _), named)| named.is_some() && connected.get(node) == named.as_ref())
            .count();
        drop(connected);
        let holds_a_lock = self.client.holds_a_lock.load(Relaxed);
        if !(self.redial).is_due(answers, useful, holds_a_lock, self.clock.now()) {
            return;
        }
        let (server, nodes) = (Arc::clone(&self.server), Arc::clone(&self.nodes));
        let waker = Arc::clone(&self.waker);
        self.replacement = Some(tokio::spawn(async move {
            let mut session = Session::open(server).await?;
            let mut named = 0;
            for (_, keyspace) in nodes.iter() {
                named += usize::from(session.ask(keyspace).await?.is_ok());
            }
            waker.notify_one();
            Ok(Replacement { session, named })
        }));
    }

    /// Switches to the second connection if it is ready and has named at least as many primaries as the current
    /// session, which named `named`.
    async fn adopt_replacement(&mut self, named: usize) {
        let Some(finished) = self.replacement.take_if(|it| it.is_finished()) else {
            return;
        };
        match finished.await {
            Ok(Ok(new)) if new.named >= named => self.session = Some(new.session),
            Ok(Err(fault)) if fault.is_permanent() => {
                (self.redial).postpone(self.clock.now().after(MAX_LOGIN_PAUSE));
            }
            _ => {}
        }
    }
}

fn not_connected() -> Fault {
    FaultKind::ConnectionLost.into()
}
