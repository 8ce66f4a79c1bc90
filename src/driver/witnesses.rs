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

use futures::future::OptionFuture;
use tokio::sync::{Notify, mpsc};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use self::redial::Redial;
use self::session::{Server, Session};
use super::side_connection::TIMEOUT;
use crate::clock::{Clock, Instant};
use crate::connection::Budget;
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
                    candidate: None,
                    fault: None,
                    redial: Redial::default(),
                    client: Arc::clone(&client),
                    clock: clock.clone(),
                    waker: Arc::default(),
                    budget: Budget::new(TIMEOUT, TIMEOUT, getrandom::u64().unwrap_or(0)),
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

    /// Lets the tasks know whether the client holds a lock, after a step of the hub.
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
    /// A connection that is being opened, because the session is missing, stalled, or due for a [`Redial`].
    candidate: Option<JoinHandle<Result<Candidate, Fault>>>,
    /// Why there is no session that answers.
    fault: Option<Fault>,
    budget: Budget,
    redial: Redial,
    client: Arc<ClientState>,
    clock: Clock,
    /// Ends the pause between two rounds of questions.
    waker: Arc<Notify>,
}

/// A new session, with the number of nodes for which it has named a primary.
struct Candidate {
    session: Session,
    named: usize,
}

impl Witness {
    async fn run(mut self, replies: mpsc::Sender<(usize, WitnessReply)>) {
        let mut answers = Vec::new();
        while !replies.is_closed() {
            self.dial_if_due(&answers);
            let is_new = self.pause(answers.iter().flatten().count()).await;
            answers = self.ask(&replies).await;
            if is_new && self.fault.is_none() {
                self.budget.reset();
            }
            // This pause lets the nodes' connections act on the answers.
            sleep(MIN_PAUSE).await;
        }
    }

    /// Asks for the primary of each node, and passes the replies on. After a failure the remaining questions are
    /// skipped, as each would run into the same timeout.
    async fn ask(
        &mut self,
        replies: &mpsc::Sender<(usize, WitnessReply)>,
    ) -> Vec<Option<HostPort>> {
        let mut answers = Vec::with_capacity(self.nodes.len());
        for (node, keyspace) in Arc::clone(&self.nodes).iter() {
            let asked = self.clock.now();
            let primary = match (&self.fault, &mut self.session) {
                (Some(fault), _) => Err(fault.clone()),
                (None, Some(session)) => session
                    .ask(keyspace)
                    .await
                    .inspect_err(|why| self.on_failure(why)),
                (None, None) => break,
            };
            let (primary, mut report) = (primary.and_then(|named| named), None);
            if let (Ok(primary), Some(session)) = (&primary, &mut self.session) {
                match session.ask_report(keyspace, primary).await {
                    Ok(known) => report = known,
                    Err(why) => self.on_failure(&why),
                }
            }
            answers.push(primary.as_ref().ok().cloned());
            let reply = WitnessReply {
                witness: self.index,
                asked,
                primary,
                report,
            };
            let _ = replies.send((*node, reply)).await;
        }
        answers
    }

    /// Drops the session, unless it has only stalled.
    fn on_failure(&mut self, why: &Fault) {
        self.fault = Some(why.clone());
        if self
            .session
            .take_if(|session| !session.connection.is_stalled())
            .is_some()
        {
            self.budget.on_failure(why, true, self.clock.now());
        }
    }

    /// Starts a candidate if one is needed and the budget allows it. The session stays in use meanwhile, because the
    /// server may refuse new connections.
    fn dial_if_due(&mut self, answers: &[Option<HostPort>]) {
        let (now, holds_a_lock) = (self.clock.now(), self.client.holds_a_lock.load(Relaxed));
        if self.candidate.is_some() || self.budget.next_attempt(now, holds_a_lock) > now {
            return;
        }
        let has_rival = self.session.is_some();
        if has_rival && self.fault.is_none() {
            let connected = self.client.connected_primaries();
            let useful = (self.nodes.iter().zip(answers))
                .filter(|((node, _), named)| {
                    named.is_some() && connected.get(node) == named.as_ref()
                })
                .count();
            if !self
                .redial
                .is_due(answers, useful, holds_a_lock, self.budget.draw(), now)
            {
                return;
            }
        }
        // An attempt that the server accepts lasts until the next may start. The first one reports its obstacle early.
        self.budget.on_accepted(now);
        let until = if answers.is_empty() {
            now
        } else {
            self.budget.next_attempt(now, true)
        };
        let open = Session::open(Arc::clone(&self.server), until.since(now));
        let nodes = Arc::clone(&self.nodes);
        self.candidate = Some(tokio::spawn(async move {
            let (mut session, mut named) = (open.await?, 0);
            for (_, keyspace) in nodes.iter().filter(|_| has_rival) {
                named += usize::from(session.ask(keyspace).await?.is_ok());
            }
            Ok(Candidate { session, named })
        }));
    }

    /// Waits for the next round of questions, and returns whether a candidate has completed. It is adopted if it has
    /// named at least as many primaries as the session, which named `named`.
    async fn pause(&mut self, named: usize) -> bool {
        let stalled = self.session.as_mut().filter(|_| self.fault.is_some());
        let late_reply = OptionFuture::from(stalled.map(|session| session.connection.reply()));
        tokio::select! {
            biased;
            Some(late) = late_reply => match late {
                Ok(_) => self.fault = None,
                Err(why) => self.on_failure(&why),
            },
            Some(made) = OptionFuture::from(self.candidate.as_mut()) => {
                self.candidate = None;
                match made.unwrap_or_else(|_| Err(not_connected())) {
                    Ok(new) => {
                        if new.named >= named || self.fault.is_some() {
                            (self.session, self.fault) = (Some(new.session), None);
                        }
                        return true;
                    }
                    Err(why) => self.on_candidate_failed(why),
                }
            }
            () = self.waker.notified() => {}
            () = sleep(ASK_EVERY - MIN_PAUSE) => {}
        }
        false
    }

    fn on_candidate_failed(&mut self, why: Fault) {
        use FaultKind::{ConnectionRefused, Timeout, Unreachable, Unresolved};
        let now = self.clock.now();
        let is_rejected = self.budget.next_attempt(now, true) > now
            && !matches!(
                why.kind(),
                ConnectionRefused | Timeout | Unreachable | Unresolved
            );
        self.budget.on_failure(&why, is_rejected, now);
        if self.session.is_none() {
            self.fault = Some(why);
        }
    }
}

fn not_connected() -> Fault {
    FaultKind::ConnectionLost.into()
}
