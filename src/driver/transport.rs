//! One node's transport: opens and closes sockets as its [`Connection`] asks, and carries the bytes.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::runtime::Handle;

use super::side_connection::probe;
use crate::clock::{Clock, Instant};
use crate::connection::{Connection, Transport};
use crate::net::dial::{DialAttempts, Dialling, Endpoint, Target, dial, socket_fault};
use crate::net::discovery::Discovery;
use crate::net::socket::Socket;
use crate::proto::{Credentials, Fault, FaultKind, HostPort};
use crate::store::{Address, StoreEvent, Worker};

/// The server behind a node, and how to reach it.
#[derive(Clone)]
pub(crate) enum Peer {
    Redis(Target, Endpoint),
    /// A Sentinel service or a cluster slot. Its current primary is found by asking the sentinels or cluster members.
    Discovered(Arc<Discovery>),
    /// A store other than Redis, which connects on a thread of its own. The duration is the default TTL.
    Store(Target, Address, Duration),
    /// An in-memory server. Each call opens a connection.
    #[cfg_attr(not(feature = "test-util"), expect(dead_code))]
    Memory(Arc<dyn Fn() -> Box<dyn Socket> + Send + Sync>),
}

pub(super) struct NodeTransport {
    peer: Peer,
    state: State,
    /// Whether written bytes may still be buffered.
    unflushed: bool,
    /// The error of a failed write. It is reported only after the remaining input has been read, since the server may
    /// have sent its reason for closing the connection.
    write_fault: Option<Fault>,
    attempts: Arc<DialAttempts>,
    /// Finds out which process a fresh connection to the node's address reaches (P31).
    probe: Option<Probe>,
    probe_attempts: Arc<DialAttempts>,
    /// Whether a connection has ended since [`NodeTransport::take_lost_primary`] was last called.
    ended: bool,
}

type Probe = Pin<Box<dyn Future<Output = Option<String>> + Send>>;

enum State {
    Closed,
    Dialling(Dialling, Instant),
    Opening(Box<dyn Socket>, Credentials),
    Open(Box<dyn Socket>),
    /// The thread of a store other than Redis.
    Store(Worker),
}

/// The most connection attempts that may run at once. An attempt that blocks indefinitely occupies a thread, so their
/// number must be limited.
pub(super) const MAX_ATTEMPTS: usize = 4;

/// The most consecutive reads from one socket, so that a busy node cannot starve the other nodes and the engine.
const MAX_READS: usize = 16;

impl NodeTransport {
    pub(super) fn new(peer: Peer) -> Self {
        NodeTransport {
            peer,
            state: State::Closed,
            unflushed: false,
            write_fault: None,
            attempts: Arc::default(),
            probe: None,
            probe_attempts: Arc::default(),
            ended: false,
        }
    }

    /// Passes the input that has arrived to the connection. Returns `true` if there may be more input.
    pub(super) fn receive(
        &mut self,
        node: &mut Connection,
        now: Instant,
        context: &mut Context<'_>,
    ) -> bool {
        if let Some(probe) = &mut self.probe
            && let Poll::Ready(run_id) = probe.as_mut().poll(context)
        {
            self.probe = None;
            node.on_probe(run_id.as_deref(), now);
        }
        match self.advance(node, now, context) {
            Ok(more) => more,
            Err(fault) => {
                self.close();
                node.disconnected(fault, now);
                false
            }
        }
    }

    fn close(&mut self) {
        self.ended |= !matches!(self.state, State::Closed);
        (self.state, self.probe) = (State::Closed, None);
    }

    /// Whether a Sentinel or cluster node has lost its connection since the last call, which may indicate a failover.
    pub(super) fn take_lost_primary(&mut self) -> bool {
        std::mem::take(&mut self.ended) && matches!(self.peer, Peer::Discovered(_))
    }

    fn advance(
        &mut self,
        node: &mut Connection,
        now: Instant,
        context: &mut Context<'_>,
    ) -> Result<bool, Fault> {
        if let State::Dialling(dialling, deadline) = &mut self.state {
            match Pin::new(&mut dialling.result).poll(context) {
                Poll::Ready(result) => {
                    let panicked = |_| Fault::new(FaultKind::Unreachable, "its thread has ended");
                    let (socket, credentials) = result.map_err(panicked)??;
                    self.state = State::Opening(socket, credentials);
                }
                Poll::Pending if *deadline <= now => return Err(dialling.timeout_fault()),
                Poll::Pending => return Ok(false),
            }
        }
        if let State::Opening(socket, credentials) = &mut self.state {
            match socket.poll_open(context)? {
                Poll::Ready(()) => node.connected(std::mem::take(credentials), now),
                Poll::Pending => return Ok(false),
            }
            if let State::Opening(socket, _) = std::mem::replace(&mut self.state, State::Closed) {
                self.state = State::Open(socket);
            }
        }
        let socket = match &mut self.state {
            State::Open(socket) => socket,
            State::Store(worker) => return receive_from_store(worker, node, now, context),
            _ => return Ok(false),
        };
        for _ in 0..MAX_READS {
            match socket.poll_read(context, node.room()) {
                Poll::Ready(Ok(0)) => {
                    let detail = "the server closed the connection";
                    return Err(Fault::new(FaultKind::ConnectionLost, detail));
                }
                Poll::Ready(Ok(count)) => {
                    if let Peer::Discovered(_) = self.peer {
                        // Read the clock again: if this thread was paused, these bytes may have arrived long after
                        // `now`.
                        node.confirm_primary(Clock::Boot.now());
                    }
                    node.received(count, now);
                }
                Poll::Ready(Err(error)) if error.kind() == io::ErrorKind::Interrupted => {}
                Poll::Ready(Err(error)) => return Err(socket_fault(error)),
                Poll::Pending => return self.write_fault.take().map_or(Ok(false), Err),
            }
        }
        Ok(true)
    }

    /// Connects, closes and writes as the connection asks. Returns `true` if another turn is needed.
    pub(super) fn send(
        &mut self,
        node: &mut Connection,
        now: Instant,
        context: &mut Context<'_>,
    ) -> bool {
        let mut changed = false;
        while let Some(request) = node.poll_transport() {
            self.close();
            if let Transport::Connect { within } = request {
                (self.unflushed, self.write_fault) = (false, None);
                match self.connect(node.primary(), within, now) {
                    Ok(state) => self.state = state,
                    Err(fault) => node.disconnected(fault, now),
                }
                changed = true;
            }
        }
        if node.poll_probe()
            && let (None, Peer::Redis(target, endpoint)) = (&self.probe, &self.peer)
        {
            let server = (target.clone(), endpoint.clone());
            self.probe = Some(Box::pin(probe(server, Arc::clone(&self.probe_attempts))));
            changed = true;
        }
        let socket = match &mut self.state {
            State::Open(socket) => socket,
            State::Store(worker) => {
                if let Some(batch) = node.next_batch(worker.max_batch(), now) {
                    worker.send(batch);
                }
                return changed;
            }
            _ => return changed,
        };
        if self.write_fault.is_none()
            && let Err(error) = write(&mut **socket, node, &mut self.unflushed, context)
        {
            self.write_fault = Some(socket_fault(error));
            return true;
        }
        changed
    }

    fn connect(
        &self,
        primary: Option<&HostPort>,
        within: Duration,
        now: Instant,
    ) -> Result<State, Fault> {
        let dial = |(target, endpoint)| {
            let (reactor, attempts) = (Handle::current(), Arc::clone(&self.attempts));
            let dialling = dial(target, endpoint, within, reactor, attempts);
            // The attempt times out just before the `Connection` would, because only the attempt can report the stage
            // at which it was stuck.
            State::Dialling(dialling, now.after(within - within / 64))
        };
        match &self.peer {
            Peer::Memory(server) => Ok(State::Opening(server(), Credentials::default())),
            _ if Arc::strong_count(&self.attempts) > MAX_ATTEMPTS => {
                let detail = format!("{MAX_ATTEMPTS} tries to connect have not come back");
                Err(Fault::new(FaultKind::Timeout, detail))
            }
            Peer::Store(target, address, ttl) => Ok(State::Store(address.open(
                target,
                *ttl,
                Arc::clone(&self.attempts),
            ))),
            Peer::Redis(target, endpoint) => Ok(dial((target.clone(), endpoint.clone()))),
            Peer::Discovered(discovery) => {
                let primary = primary.ok_or(FaultKind::NotServing)?;
                Ok(dial(discovery.primary(primary)))
            }
        }
    }

    /// When [`NodeTransport::receive`] must be called even if no I/O event wakes the thread.
    pub(super) fn next_timeout(&self) -> Option<Instant> {
        match &self.state {
            State::Closed | State::Store(_) => None,
            State::Dialling(_, deadline) => Some(*deadline),
            State::Opening(socket, _) | State::Open(socket) => socket.next_arrival(),
        }
    }
}

/// Passes the events of a store's thread on to its connection. Returns `true` if there may be more.
///
/// # Errors
/// The connection has ended, or could not be made.
fn receive_from_store(
    worker: &mut Worker,
    node: &mut Connection,
    now: Instant,
    context: &mut Context<'_>,
) -> Result<bool, Fault> {
    /// The most events to handle in one call, so that a busy store cannot starve the engine.
    const MAX_EVENTS: usize = 256;
    for _ in 0..MAX_EVENTS {
        match worker.poll_event(context) {
            Poll::Ready(StoreEvent::Ready(identity)) => node.on_store_ready(identity, now),
            Poll::Ready(StoreEvent::Replies(replies)) => node.on_batch_reply(replies, now),
            Poll::Ready(StoreEvent::Released(prefix)) => node.on_locks_released(&prefix),
            Poll::Ready(StoreEvent::Queue(key, message)) => node.on_queue_message(key, message),
            Poll::Ready(StoreEvent::Disconnected(why)) => return Err(why),
            Poll::Pending => return Ok(false),
        }
    }
    Ok(true)
}

/// Writes as many of the connection's outgoing bytes as the socket accepts.
fn write(
    socket: &mut dyn Socket,
    node: &mut Connection,
    unflushed: &mut bool,
    context: &mut Context<'_>,
) -> io::Result<()> {
    loop {
        let bytes = node.outgoing();
        if bytes.is_empty() {
            break;
        }
        match socket.poll_write(context, bytes) {
            Poll::Ready(Ok(0)) => return Err(io::ErrorKind::WriteZero.into()),
            Poll::Ready(Ok(count)) => {
                node.sent(count);
                *unflushed = true;
            }
            Poll::Ready(Err(error)) if error.kind() == io::ErrorKind::Interrupted => {}
            Poll::Ready(Err(error)) => return Err(error),
            Poll::Pending => break,
        }
    }
    if *unflushed && socket.poll_flush(context)?.is_ready() {
        *unflushed = false;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::{Mutex, mpsc};

    use super::*;

    /// Reading the password blocks, as when its file is a named pipe. Once `MAX_ATTEMPTS` connection attempts are
    /// blocked, a further attempt must fail instead of starting another thread.
    #[tokio::test]
    async fn blocked_attempts_use_a_bounded_number_of_threads() {
        let (end, wait) = mpsc::channel::<()>();
        let wait = Mutex::new(wait);
        let blocks = move || {
            let _ = wait.lock().map(|wait| wait.recv());
            Err("nothing came".to_owned())
        };
        let endpoint = Endpoint::Tcp {
            host: "127.0.0.1".to_owned(),
            port: 1,
        };
        let target = Target {
            name: "pipe".to_owned(),
            database: 0,
            username: None,
            password: Arc::new(blocks),
            hooks: Default::default(),
        };
        let link = NodeTransport::new(Peer::Redis(target, endpoint));
        let connect = || link.connect(None, Duration::from_secs(2), Instant::from_nanos(0));
        // An attempt that is dropped would end, so keep them all.
        let attempts: Vec<_> = (0..MAX_ATTEMPTS).map(|_| connect().ok()).collect();
        assert!(attempts.iter().all(Option::is_some));
        let fault = connect().err().map(|fault| fault.kind());
        assert_eq!(fault, Some(FaultKind::Timeout));
        // Attempts that have ended no longer count.
        drop(end);
        while connect().is_err() {
            tokio::task::yield_now().await;
        }
    }
}
