//! One socket of a node or a witness, or one thread of a store: completes the dial, and carries bytes or batches.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::sync::oneshot;

use crate::clock::{Clock, Instant};
use crate::connection::{Connection, RedisSockets, SocketId};
use crate::net::dial::{Dialling, socket_fault};
use crate::net::socket::Socket;
use crate::proto::{Credentials, DialStep, Fault, FaultKind};
use crate::store::{StoreEvent, Worker};

/// The most requests in a batch for a store. An extension may have to wait until a whole batch has finished.
const MAX_BATCH: usize = 128;

pub(super) struct Link {
    pub(super) id: SocketId,
    state: State,
    /// When a lookup that is still running is reported as slow.
    slow_at: Option<Instant>,
    /// The IP address and port that were reached, if they are known.
    pub(super) peer: Option<SocketAddr>,
    /// How often the node's names had moved when this attempt began, and whether it has logged in to a store.
    pub(super) moves: usize,
    pub(super) has_logged_in: bool,
    /// Whether written bytes may still be buffered.
    unflushed: bool,
    /// The error of a failed write. It is reported only after the remaining input has been read, since the server may
    /// have sent its reason for closing the connection.
    write_fault: Option<Fault>,
}

pub(super) enum State {
    Dialling(Dialling),
    /// A socket, with the credentials until it has opened.
    Socket(Box<dyn Socket>, Option<Credentials>),
    /// The thread of a store other than Redis.
    Store(Worker),
    /// A routine probe of such a store, whose logins are costly. It connects only if the store's addresses have changed.
    Lookup(oneshot::Receiver<Result<bool, Fault>>),
}

/// The most consecutive reads from one socket, so that a busy node cannot starve the other nodes and the engine.
const MAX_READS: usize = 16;

impl Link {
    /// `limit` is the time within which the attempt should succeed.
    pub(super) fn new(
        id: SocketId,
        state: State,
        moves: usize,
        limit: Duration,
        now: Instant,
    ) -> Self {
        Link {
            id,
            state,
            slow_at: Some(now.after(limit / 4)),
            peer: None,
            moves,
            has_logged_in: false,
            unflushed: false,
            write_fault: None,
        }
    }

    /// Passes the input that has arrived to the node. Returns `true` if there may be more input.
    ///
    /// # Errors
    /// The connection has ended, or could not be made.
    pub(super) fn receive(
        &mut self,
        node: &mut Connection,
        now: Instant,
        context: &mut Context<'_>,
    ) -> Result<bool, Fault> {
        let step = match &self.state {
            State::Socket(..) => return self.receive_bytes(node, now, context),
            State::Dialling(dialling) => dialling.step(),
            State::Store(worker) if worker.pending_lookup().is_none() => DialStep::Connect,
            State::Store(_) | State::Lookup(_) => DialStep::Lookup,
        };
        node.on_step(self.id, step, now);
        if self.slow_at.take_if(|due| *due <= now).is_some() && step == DialStep::Lookup {
            node.on_slow_lookup();
        }
        match &mut self.state {
            State::Dialling(_) | State::Socket(..) => self.receive_bytes(node, now, context),
            State::Store(worker) => {
                receive_from_store(worker, &mut self.has_logged_in, node, self.id, now, context)
            }
            State::Lookup(has_changed) => {
                match Pin::new(has_changed)
                    .poll(context)
                    .map_err(thread_ended)??
                {
                    Poll::Pending => {}
                    Poll::Ready(true) => node.on_addresses_changed(self.id, now),
                    Poll::Ready(false) => node.on_unchanged(self.id, now),
                }
                Ok(false)
            }
        }
    }

    /// As [`Link::receive`], for a link to a Redis server.
    pub(super) fn receive_bytes(
        &mut self,
        node: &mut impl RedisSockets,
        now: Instant,
        context: &mut Context<'_>,
    ) -> Result<bool, Fault> {
        let id = self.id;
        if let State::Dialling(dialling) = &mut self.state {
            let result = Pin::new(&mut dialling.result).poll(context);
            node.on_step(id, dialling.step(), now);
            if let Poll::Ready(result) = result {
                let (socket, credentials) = result.map_err(thread_ended)??;
                self.peer = dialling.peer();
                node.on_peer(id, self.peer);
                self.state = State::Socket(socket, Some(credentials));
            }
        }
        let State::Socket(socket, credentials) = &mut self.state else {
            return Ok(false);
        };
        if credentials.is_some() && socket.poll_open(context)?.is_pending() {
            return Ok(false);
        }
        if let Some(credentials) = credentials.take() {
            node.connected(id, credentials, now);
        }
        for _ in 0..MAX_READS {
            match socket.poll_read(context, node.room(id)) {
                Poll::Ready(Ok(0)) => {
                    let detail = "the server closed the connection";
                    return Err(Fault::new(FaultKind::ConnectionLost, detail));
                }
                Poll::Ready(Ok(count)) => node.received(id, count, now),
                Poll::Ready(Err(error)) if error.kind() == io::ErrorKind::Interrupted => {}
                Poll::Ready(Err(error)) => return Err(socket_fault(error)),
                Poll::Pending => return self.write_fault.take().map_or(Ok(false), Err),
            }
        }
        Ok(true)
    }

    /// Writes what the node has to send. Returns `true` if another step is needed.
    pub(super) fn send(
        &mut self,
        node: &mut Connection,
        now: Instant,
        context: &mut Context<'_>,
    ) -> bool {
        if let State::Store(worker) = &self.state
            && node.socket() == Some(self.id)
            && let Some(batch) = node.next_batch(MAX_BATCH, now)
        {
            worker.send(batch);
        }
        self.send_bytes(node, context)
    }

    /// As [`Link::send`], for a link to a Redis server.
    pub(super) fn send_bytes(
        &mut self,
        node: &mut impl RedisSockets,
        context: &mut Context<'_>,
    ) -> bool {
        let (State::Socket(socket, None), None) = (&mut self.state, &self.write_fault) else {
            return false;
        };
        let written = write(&mut **socket, node, self.id, &mut self.unflushed, context);
        self.write_fault = written.err().map(socket_fault);
        self.write_fault.is_some()
    }

    /// Closes the socket, and discards what it has not delivered.
    pub(super) fn reset(self) {
        if let State::Socket(socket, _) = self.state {
            socket.reset_on_drop();
        }
    }

    /// When [`Link::receive`] must be called even if no I/O event wakes the thread.
    pub(super) fn next_timeout(&self) -> Option<Instant> {
        match &self.state {
            State::Dialling(_) | State::Store(_) | State::Lookup(..) => self.slow_at,
            State::Socket(socket, _) => socket.next_arrival(),
        }
    }
}

/// This is here and not beside the trait, because it reads the clock.
impl RedisSockets for Connection {
    fn on_step(&mut self, socket: SocketId, step: DialStep, now: Instant) {
        Connection::on_step(self, socket, step, now);
    }

    fn connected(&mut self, socket: SocketId, credentials: Credentials, now: Instant) {
        Connection::connected(self, socket, credentials, now);
    }

    fn room(&mut self, socket: SocketId) -> &mut [u8] {
        Connection::room(self, socket)
    }

    fn received(&mut self, socket: SocketId, count: usize, now: Instant) {
        if self.primary().is_some() {
            // Read the clock again: if this thread was paused, these bytes may have arrived long after `now`.
            self.confirm_primary(Clock::Boot.now());
        }
        Connection::received(self, socket, count, now);
    }

    fn outgoing(&mut self, socket: SocketId) -> &[u8] {
        Connection::outgoing(self, socket)
    }

    fn sent(&mut self, socket: SocketId, count: usize) {
        Connection::sent(self, socket, count);
    }
}

fn thread_ended(_: oneshot::error::RecvError) -> Fault {
    Fault::new(FaultKind::Unreachable, "its thread has ended")
}

/// Passes the events of a store's thread on to its connection. Returns `true` if there may be more.
///
/// # Errors
/// The connection has ended, or could not be made.
fn receive_from_store(
    worker: &mut Worker,
    has_logged_in: &mut bool,
    node: &mut Connection,
    id: SocketId,
    now: Instant,
    context: &mut Context<'_>,
) -> Result<bool, Fault> {
    /// The most events to handle in one call, so that a busy store cannot starve the engine.
    const MAX_EVENTS: usize = 256;
    for _ in 0..MAX_EVENTS {
        match worker.poll_event(context) {
            Poll::Ready(StoreEvent::Ready(identity)) => {
                *has_logged_in = true;
                node.on_store_ready(id, identity, now);
            }
            Poll::Ready(StoreEvent::Reached) => node.on_step(id, DialStep::Login, now),
            Poll::Ready(StoreEvent::LoggedIn) => node.on_step(id, DialStep::FirstQuery, now),
            Poll::Ready(StoreEvent::Disconnected(why)) => return Err(why),
            Poll::Ready(StoreEvent::Notice(notice)) => node.on_store_notice(notice, now),
            // The node has closed this connection in the present step.
            Poll::Ready(_) if node.socket() != Some(id) => {}
            Poll::Ready(StoreEvent::Replies(replies)) => node.on_batch_reply(replies, now),
            Poll::Ready(StoreEvent::Released(prefix)) => node.on_locks_released(&prefix),
            Poll::Ready(StoreEvent::Queue(key, message)) => node.on_queue_message(key, message),
            Poll::Pending => return Ok(false),
        }
    }
    Ok(true)
}

/// Writes as many of the connection's outgoing bytes as the socket accepts.
fn write(
    socket: &mut dyn Socket,
    node: &mut impl RedisSockets,
    id: SocketId,
    unflushed: &mut bool,
    context: &mut Context<'_>,
) -> io::Result<()> {
    loop {
        let bytes = node.outgoing(id);
        if bytes.is_empty() {
            break;
        }
        match socket.poll_write(context, bytes) {
            Poll::Ready(Ok(0)) => return Err(io::ErrorKind::WriteZero.into()),
            Poll::Ready(Ok(count)) => {
                node.sent(id, count);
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
