//! One session and its connection: requests, heartbeats and watch events.
//!
//! A session is never resumed over a second connection, because a server with a lower `maxSessionTimeout` would shorten
//! it. A session with locks is never closed explicitly either. When its connection ends, it expires on its own, and not
//! before any deadline for which it was confirmed.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::{self, BoxFuture, FutureExt};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};
use tokio::sync::oneshot;
use tokio::time::MissedTickBehavior;

use super::budget::{Budget, SESSION_BYTES, cost};
use super::error::{Error, if_exists};
use super::jute::{Reader, Writer};
use super::messages::{Acl, Multi, Node, Stat, opcode};
use super::renewal::{Proof, Renewals};
use super::{locked, now};
use crate::clock::Instant;
use crate::net::dial::socket_fault;
use crate::proto::{Fault, FaultKind};
use crate::store::members::{Account, Endpoint};
use crate::store::worker::{CLOSE_LIMIT, spawn_socket_task};

// The xids of messages that are not replies to numbered requests.
const WATCH_EVENT_XID: i32 = -1;
const PING_XID: i32 = -2;
const AUTH_XID: i32 = -4;

/// The size limit of a reply. The largest one is the list of all locks and registers.
pub(super) const MAX_REPLY_BYTES: usize = 64 << 20;

/// The size of the xid, zxid and error code with which each reply begins.
const HEADER_BYTES: usize = 16;

/// The size limit of a request. A server closes the connection if a request exceeds `jute.maxbuffer`.
const MAX_REQUEST_BYTES: usize = 1000 << 10;

/// No more heartbeats are sent to a server that has left this many unanswered.
const MAX_UNANSWERED_HEARTBEATS: usize = 64;

/// An event that a session reports without a request.
pub(super) enum SessionEvent<'a> {
    /// A watched node has changed. The number is one of `Watcher.Event.EventType`.
    Watch(i32, &'a [u8]),
    Disconnected(Fault),
}

type Listener = Box<dyn Fn(SessionEvent<'_>) + Send>;

type SharedSync = future::Shared<BoxFuture<'static, Result<Vec<u8>, Error>>>;

/// A session. Requests are answered in order, and many may be in flight.
pub(super) struct Session {
    pub(super) id: i64,
    /// The timeout that the server granted.
    pub(super) timeout: Duration,
    requests: UnboundedSender<Request>,
    shared: Arc<Mutex<Shared>>,
    /// The latest `sync`, and the value of `Shared::sends` when it was queued. While that value is unchanged, the
    /// `sync` has not been sent.
    last_sync: Mutex<Option<(u64, SharedSync)>>,
    budget: Mutex<Budget>,
    /// Held while the server counts the session's nodes.
    counting: tokio::sync::Mutex<()>,
}

/// The state that the session's task updates.
struct Shared {
    renewals: Renewals,
    /// The requests that await a reply, oldest first.
    in_flight: VecDeque<InFlight>,
    /// When each unanswered heartbeat was sent.
    heartbeats: VecDeque<Instant>,
    /// How many requests the task has taken from the queue.
    sends: u64,
    /// The value of `sends` at the latest [`Session::take_activity`].
    sends_seen: u64,
    listener: Option<Listener>,
    /// Why the connection has ended.
    ended: Option<Error>,
}

struct Request {
    opcode: i32,
    body: Writer,
    reply: oneshot::Sender<Result<Vec<u8>, Error>>,
}

struct InFlight {
    xid: i32,
    proof: Option<Proof>,
    reply: oneshot::Sender<Result<Vec<u8>, Error>>,
}

impl Session {
    /// Creates a session, which needs a quorum. The server may grant a timeout that differs from `timeout`.
    pub(super) async fn open(
        endpoint: &Endpoint,
        account: Option<&Account>,
        timeout: Duration,
    ) -> Result<Session, Fault> {
        let mut stream = endpoint.dial(&[]).await?;
        let millis = i32::try_from(timeout.as_nanos().div_ceil(1_000_000)).unwrap_or(i32::MAX);
        let (protocol_version, last_zxid, new_session, read_only) = (0, 0, 0, false);
        let request = Writer::new()
            .int(protocol_version)
            .long(last_zxid)
            .int(millis);
        let request = request.long(new_session).buffer([0; 16]).flag(read_only);
        let requested = now();
        let handshake = async {
            write(&mut stream, &request.framed()).await?;
            read_frame(&mut stream).await
        };
        let reply = handshake.await.map_err(explain_refusal)?;
        let mut reply = Reader(&reply);
        let (_protocol_version, millis, id) = (reply.int()?, reply.int()?, reply.long()?);
        let Ok(millis @ 1..) = u64::try_from(millis) else {
            return Err(Fault::new(FaultKind::NotServing, "it gave no session"));
        };
        if let Some(Account { username, password }) = account {
            // The server handles this before any later request, so nothing waits for its reply.
            let login = Writer::new().int(AUTH_XID).int(opcode::AUTH).int(0);
            let login = login
                .buffer("digest")
                .buffer(format!("{username}:{password}"));
            write(&mut stream, &login.framed()).await?;
        }
        let timeout = Duration::from_millis(millis);
        let shared = Arc::new(Mutex::new(Shared {
            renewals: Renewals::new(timeout, requested),
            in_flight: VecDeque::new(),
            heartbeats: VecDeque::new(),
            sends: 0,
            sends_seen: 0,
            listener: None,
            ended: None,
        }));
        let (requests, queue) = mpsc::unbounded_channel();
        spawn_socket_task(run(stream, queue, Arc::clone(&shared)));
        Ok(Session {
            id,
            timeout,
            requests,
            shared,
            last_sync: Mutex::default(),
            budget: Mutex::new(Budget::new(requested)),
            counting: tokio::sync::Mutex::default(),
        })
    }

    /// Passes events to `listener` from now on. The listener must not call the session, because it runs with the
    /// session's state locked.
    pub(super) fn listen(&self, listener: impl Fn(SessionEvent<'_>) + Send + 'static) {
        let mut shared = locked(&self.shared);
        if let Some(why) = shared.ended.clone() {
            listener(SessionEvent::Disconnected(why.fault("/")));
        }
        shared.listener = Some(Box::new(listener));
    }

    /// Queues a request at once, so that several can be pipelined before the first is awaited.
    pub(super) fn call(
        &self,
        opcode: i32,
        body: Writer,
    ) -> impl Future<Output = Result<Vec<u8>, Error>> + use<> {
        let (reply, replied) = oneshot::channel();
        if body.len() > MAX_REQUEST_BYTES {
            let detail = "the request is too large for ZooKeeper: shorten the lock's name";
            let _ = reply.send(Err(Fault::new(FaultKind::NotSetUp, detail).into()));
        } else {
            let _ = self.requests.send(Request {
                opcode,
                body,
                reply,
            });
        }
        let shared = Arc::clone(&self.shared);
        async move {
            replied.await.unwrap_or_else(|_| {
                let ended = locked(&shared).ended.clone();
                Err(ended.unwrap_or(Error::Fault(FaultKind::ConnectionLost.into())))
            })
        }
    }

    /// Makes later reads see everything that the leader has committed by now.
    ///
    /// A `sync` that is queued but not yet sent gives the same guarantee as a new one, so it is reused. The reads of a
    /// batch thus share one `sync`, and the server need not wait for its leader between them.
    pub(super) fn sync(&self) -> impl Future<Output = Result<Vec<u8>, Error>> + use<> {
        let sends = locked(&self.shared).sends;
        let mut last = locked(&self.last_sync);
        last.take_if(|(queued_at, _)| *queued_at != sends);
        let queue = || self.call(opcode::SYNC, Writer::new().buffer("/"));
        let (_, sync) = last.get_or_insert_with(|| (sends, queue().boxed().shared()));
        sync.clone()
    }

    /// Reads a node. Returns `None` if it does not exist.
    pub(super) fn get(
        &self,
        path: &str,
    ) -> impl Future<Output = Result<Option<Node>, Error>> + use<> {
        let watch = false;
        let reply = self.call(opcode::GET_DATA, Writer::new().buffer(path).flag(watch));
        async {
            let node = if_exists(reply.await)?.map(|reply| Node::read(Reader(&reply)));
            Ok(node.transpose()?)
        }
    }

    pub(super) fn acl(&self, path: &str) -> impl Future<Output = Result<Vec<Acl>, Error>> + use<> {
        let reply = self.call(opcode::GET_ACL, Writer::new().buffer(path));
        async { Ok(Acl::read_list(Reader(&reply.await?))?) }
    }

    /// Watches a node for its next change. Returns `false`, and sets no watch, if it does not exist.
    pub(super) async fn watch_once(&self, path: &str) -> Result<bool, Error> {
        let watch = true;
        let reply = self.call(opcode::GET_DATA, Writer::new().buffer(path).flag(watch));
        Ok(if_exists(reply.await)?.is_some())
    }

    /// The names of a node's children. A node that does not exist has none.
    pub(super) fn children(
        &self,
        path: &str,
    ) -> impl Future<Output = Result<Vec<Vec<u8>>, Error>> + use<> {
        let watch = false;
        let reply = self.call(opcode::GET_CHILDREN, Writer::new().buffer(path).flag(watch));
        async {
            let Some(reply) = if_exists(reply.await)? else {
                return Ok(Vec::new());
            };
            let mut reply = Reader(&reply);
            let names = (0..reply.int()?).map(|_| Ok(reply.buffer()?.to_vec()));
            names.collect()
        }
    }

    /// Commits all operations or none. If the first one sets data, returns that node's new `Stat`.
    ///
    /// Every ephemeral node is created here, and only if the session's [`Budget`] has room for it.
    pub(super) fn commit(
        &self,
        multi: Multi,
    ) -> impl Future<Output = Result<Option<Stat>, Error>> + use<> {
        let charged = locked(&self.budget).charge(multi.ephemeral_bytes);
        let reply = charged.map(|()| self.call(opcode::MULTI, multi.finish()));
        async { Multi::read_result(Reader(&reply?.await?)) }
    }

    /// Deletes a node, and returns whether it existed.
    pub(super) async fn delete(&self, path: &str) -> Result<bool, Error> {
        Ok(if_exists(self.commit(Multi::new().delete(path)).await)?.is_some())
    }

    /// [Reclaims](Session::reclaim) the room for the nodes that `multi` creates.
    pub(super) async fn make_room(&self, multi: &Multi) -> Result<(), Error> {
        self.reclaim(multi.ephemeral_bytes, SESSION_BYTES).await
    }

    /// Whether the session is known to stay within `limit` after `bytes` more of ephemeral nodes are created.
    pub(super) fn has_room(&self, bytes: usize, limit: usize) -> bool {
        locked(&self.budget).has_room(bytes, limit)
    }

    /// If the session seems to have no room for `bytes` within `limit`, recounts its nodes on the server, since some
    /// may have been deleted.
    pub(super) async fn reclaim(&self, bytes: usize, limit: usize) -> Result<(), Error> {
        if self.has_room(bytes, limit) {
            return Ok(());
        }
        let _counting = self.counting.lock().await;
        let count = locked(&self.budget).start_count(now());
        let Some(count) = count.filter(|_| !self.has_room(bytes, limit)) else {
            return Ok(());
        };
        // A server answers a session's read only after it has applied that session's earlier writes.
        let reply = self.call(opcode::GET_EPHEMERALS, Writer::new().buffer("/"));
        let reply = reply.await?;
        let mut paths = Reader(&reply);
        let costs = (0..paths.int()?).map(|_| paths.buffer().map(cost));
        let total = costs.sum::<Result<_, _>>()?;
        locked(&self.budget).finish_count(&count, total, now());
        Ok(())
    }

    /// Whether [`Session::confirm`] can succeed for this deadline.
    pub(super) fn can_last_until(&self, deadline: Instant) -> bool {
        locked(&self.shared)
            .renewals
            .can_last_until(deadline, now())
    }

    /// Makes certain that the leader does not expire the session before `deadline`.
    ///
    /// This relies on a new leader restarting every session's timer. So the caller must also commit a write after it
    /// has chosen the deadline. The commit proves that no new leader had been elected by then, so any new leader
    /// restarts the timer later than that.
    pub(super) async fn confirm(&self, deadline: Instant) -> Result<(), Error> {
        let is_confirmed = || locked(&self.shared).renewals.lasts_until(deadline);
        for _ in 0..2 {
            if !is_confirmed() {
                self.sync().await?;
            }
        }
        let detail = "the session's heartbeats are not confirmed yet";
        match is_confirmed() {
            true => Ok(()),
            false => Err(Fault::new(FaultKind::Busy, detail).into()),
        }
    }

    /// See [`Renewals::on_min_timeout`].
    pub(super) fn on_min_timeout(&self, min_timeout: Duration) {
        locked(&self.shared).renewals.on_min_timeout(min_timeout);
    }

    /// Whether a request was sent since the last call.
    pub(super) fn take_activity(&self) -> bool {
        let shared = &mut *locked(&self.shared);
        std::mem::replace(&mut shared.sends_seen, shared.sends) != shared.sends
    }

    pub(super) fn is_standalone(&self) -> bool {
        locked(&self.shared).renewals.is_standalone()
    }
}

/// Adds the usual causes to the fault for a connection that the server closed at once. The server itself gives no
/// reason.
fn explain_refusal(fault: Fault) -> Fault {
    let observed = "the server closed it at once: this host has reached maxClientCnxns, or the \
                    server has no quorum";
    let detail = Fault::tls_guess(observed, "needs TLS, write zookeepers://");
    match fault.kind() {
        FaultKind::ConnectionLost => Fault::new(FaultKind::ConnectionLost, detail),
        _ => fault,
    }
}

/// Serves the connection until it fails or the [`Session`] is dropped.
async fn run(
    stream: impl AsyncRead + AsyncWrite,
    mut queue: UnboundedReceiver<Request>,
    shared: Arc<Mutex<Shared>>,
) {
    let (input, output) = tokio::io::split(stream);
    let result = tokio::select! {
        result = send(output, &mut queue, &shared) => result,
        result = receive(BufReader::new(input), &shared) => result,
    };
    let mut shared = locked(&shared);
    shared.ended = result.err();
    shared.in_flight.clear();
    if let (Some(why), Some(listener)) = (shared.ended.clone(), &shared.listener) {
        listener(SessionEvent::Disconnected(why.fault("/")));
    }
}

async fn send(
    mut output: impl AsyncWrite + Unpin,
    queue: &mut UnboundedReceiver<Request>,
    shared: &Mutex<Shared>,
) -> Result<(), Error> {
    let interval = locked(shared).renewals.heartbeat_interval();
    let mut heartbeats = tokio::time::interval_at(tokio::time::Instant::now() + interval, interval);
    heartbeats.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut xid, mut requests, mut bytes) = (0, Vec::new(), Vec::new());
    loop {
        tokio::select! {
            count = queue.recv_many(&mut requests, 1024) => if count == 0 {
                locked(shared).listener = None;
                return tokio::time::timeout(CLOSE_LIMIT, close_if_empty(output, shared)).await.unwrap_or(Ok(()));
            },
            _ = heartbeats.tick() => {
                let unanswered = &mut locked(shared).heartbeats;
                if unanswered.len() < MAX_UNANSWERED_HEARTBEATS {
                    unanswered.push_back(now());
                    bytes.extend(Writer::new().int(PING_XID).int(opcode::PING).framed());
                }
            }
        }
        for request in requests.drain(..) {
            // Negative xids are reserved.
            xid = xid % i32::MAX + 1;
            let mut shared = locked(shared);
            shared.sends += 1;
            let through_leader = matches!(request.opcode, opcode::SYNC | opcode::MULTI);
            let proof = through_leader.then(|| shared.renewals.on_request(now()));
            let reply = request.reply;
            shared.in_flight.push_back(InFlight { xid, proof, reply });
            let header = Writer::new().int(xid).int(request.opcode);
            bytes.extend(header.record(&request.body).framed());
        }
        write(&mut output, &bytes).await?;
        bytes.clear();
    }
}

/// Closes a session that has no ephemeral nodes, which the server would otherwise log as broken and keep until it expires.
/// The server lists them only after it has applied the session's earlier writes, and no write follows.
async fn close_if_empty(
    mut output: impl AsyncWrite + Unpin,
    shared: &Mutex<Shared>,
) -> Result<(), Error> {
    for (opcode, body) in [
        (opcode::GET_EPHEMERALS, Writer::new().buffer("/")),
        (opcode::CLOSE_SESSION, Writer::new()),
    ] {
        let (xid, proof, (reply, replied)) = (0, None, oneshot::channel());
        locked(shared)
            .in_flight
            .push_back(InFlight { xid, proof, reply });
        write(
            &mut output,
            &Writer::new().int(xid).int(opcode).record(&body).framed(),
        )
        .await?;
        if replied.await != Ok(Ok(0_i32.to_be_bytes().to_vec())) {
            break;
        }
    }
    Ok(())
}

async fn receive(mut input: impl AsyncRead + Unpin, shared: &Mutex<Shared>) -> Result<(), Error> {
    loop {
        let length = input.read_u32().await.map_err(socket_fault)? as usize;
        // An oversized reply fails only its own request, because held locks need the connection.
        let is_oversized = length > MAX_REPLY_BYTES;
        let mut frame = vec![0; if is_oversized { HEADER_BYTES } else { length }];
        input.read_exact(&mut frame).await.map_err(socket_fault)?;
        locked(shared).on_frame(Reader(&frame), is_oversized)?;
        if is_oversized {
            let mut rest = (&mut input).take((length - HEADER_BYTES) as u64);
            let skipped = tokio::io::copy(&mut rest, &mut tokio::io::sink()).await;
            skipped.map_err(socket_fault)?;
        }
    }
}

impl Shared {
    fn on_frame(&mut self, mut frame: Reader<'_>, is_oversized: bool) -> Result<(), Error> {
        let (xid, zxid, code) = (frame.int()?, frame.long()?, frame.int()?);
        match xid {
            PING_XID | AUTH_XID if code != 0 => return Err(Error::Code(code)),
            AUTH_XID => {}
            PING_XID => {
                if let Some(sent) = self.heartbeats.pop_front() {
                    self.renewals.on_heartbeat(sent, now());
                }
            }
            WATCH_EVENT_XID => {
                let (kind, _state, path) = (frame.int()?, frame.int()?, frame.buffer()?);
                if let Some(listener) = &self.listener {
                    listener(SessionEvent::Watch(kind, path));
                }
            }
            _ => {
                let Some(request) = self.in_flight.pop_front().filter(|it| it.xid == xid) else {
                    let fault = Fault::new(FaultKind::Protocol, "a reply that is out of order");
                    return Err(fault.into());
                };
                if let (Some(proof), 0) = (request.proof, code) {
                    self.renewals.on_reply(proof, zxid);
                }
                let _ = request.reply.send(match code {
                    0 if is_oversized => Err(Error::Oversized),
                    0 => Ok(frame.0.to_vec()),
                    code => Err(Error::Code(code)),
                });
            }
        }
        Ok(())
    }
}

async fn write(output: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> Result<(), Fault> {
    output.write_all(bytes).await.map_err(socket_fault)?;
    output.flush().await.map_err(socket_fault)
}

/// Reads the reply to the handshake.
async fn read_frame(input: &mut (impl AsyncRead + Unpin)) -> Result<Vec<u8>, Fault> {
    let length = input.read_u32().await.map_err(socket_fault)? as usize;
    if length > MAX_REPLY_BYTES {
        let detail = Fault::tls_guess(
            "not a ZooKeeper server's reply",
            "needs TLS, write zookeepers://",
        );
        return Err(Fault::new(FaultKind::Protocol, detail));
    }
    let mut frame = vec![0; length];
    input.read_exact(&mut frame).await.map_err(socket_fault)?;
    Ok(frame)
}
