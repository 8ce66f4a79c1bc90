//! One socket of a node, or one thread of a store: completes the dial, and carries bytes or batches.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use crate::clock::{Clock, Instant};
use crate::connection::{Connection, MAIN, Wire};
use crate::net::dial::{Dialling, socket_fault};
use crate::net::socket::Socket;
use crate::proto::{Credentials, Fault, FaultKind};
use crate::store::{StoreEvent, Worker};

pub(super) struct Link {
    state: State,
    /// When the attempt to connect is reported as overdue, unless the socket is open by then.
    overdue_at: Option<Instant>,
    /// When a lookup that is still running is reported as slow, for callers that do not wait until `overdue_at`.
    slow_at: Option<Instant>,
    /// The IP address and port that were reached, if they are known.
    pub(super) peer: Option<SocketAddr>,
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
}

/// The most consecutive reads from one socket, so that a busy node cannot starve the other nodes and the engine.
const MAX_READS: usize = 16;

impl Link {
    /// `limit` is the time within which the attempt should succeed, if callers wait for it.
    pub(super) fn new(state: State, limit: Option<Duration>, now: Instant) -> Self {
        Link {
            state,
            // This is just before the `Connection` would report the attempt, which does not know the step that is stuck.
            overdue_at: limit.map(|limit| now.after(limit - limit / 64)),
            slow_at: limit.map(|limit| now.after(limit / 4)),
            peer: None,
            unflushed: false,
            write_fault: None,
        }
    }

    /// Passes the input that has arrived to its lane. Returns `true` if there may be more input.
    ///
    /// # Errors
    /// The connection has ended, or could not be made.
    pub(super) fn receive(
        &mut self,
        node: &mut Connection,
        lane: usize,
        now: Instant,
        context: &mut Context<'_>,
    ) -> Result<bool, Fault> {
        if let State::Dialling(dialling) = &mut self.state
            && let Poll::Ready(result) = Pin::new(&mut dialling.result).poll(context)
        {
            let panicked = |_| Fault::new(FaultKind::Unreachable, "its thread has ended");
            let (socket, credentials) = result.map_err(panicked)??;
            (self.peer, self.overdue_at) = (dialling.peer(), None);
            self.state = State::Socket(socket, Some(credentials));
        }
        if self.slow_at.take_if(|due| *due <= now).is_some()
            && let Some(why) = self.obstacle().filter(Fault::is_slow_lookup)
        {
            node.on_delayed(why);
        }
        if self.overdue_at.take_if(|due| *due <= now).is_some()
            && let Some(why) = self.obstacle()
        {
            node.on_overdue(why, now);
        }
        let (socket, credentials) = match &mut self.state {
            State::Dialling(_) => return Ok(false),
            State::Socket(socket, credentials) => (socket, credentials),
            State::Store(worker) => return receive_from_store(worker, node, lane, now, context),
        };
        if credentials.is_some() && socket.poll_open(context)?.is_pending() {
            return Ok(false);
        }
        if let Some(credentials) = credentials.take() {
            node.wire(lane).connected(credentials, now);
        }
        for _ in 0..MAX_READS {
            match socket.poll_read(context, node.wire(lane).room()) {
                Poll::Ready(Ok(0)) => {
                    let detail = "the server closed the connection";
                    return Err(Fault::new(FaultKind::ConnectionLost, detail));
                }
                Poll::Ready(Ok(count)) => {
                    if node.primary().is_some() {
                        // Read the clock again: if this thread was paused, these bytes may have arrived long after
                        // `now`.
                        node.confirm_primary(Clock::Boot.now());
                    }
                    node.wire(lane).received(count, now);
                }
                Poll::Ready(Err(error)) if error.kind() == io::ErrorKind::Interrupted => {}
                Poll::Ready(Err(error)) => return Err(socket_fault(error)),
                Poll::Pending => return self.write_fault.take().map_or(Ok(false), Err),
            }
        }
        Ok(true)
    }

    /// The step at which an attempt to connect is stuck, if the connection itself cannot tell.
    fn obstacle(&self) -> Option<Fault> {
        match &self.state {
            State::Dialling(dialling) => Some(dialling.timeout_fault()),
            State::Store(worker) => worker.pending_lookup(),
            State::Socket(..) => None,
        }
    }

    /// Writes what the lane has to send. Returns `true` if another turn is needed.
    pub(super) fn send(
        &mut self,
        node: &mut Connection,
        lane: usize,
        now: Instant,
        context: &mut Context<'_>,
    ) -> bool {
        match &mut self.state {
            State::Socket(socket, None) if self.write_fault.is_none() => {
                let written = write(&mut **socket, node.wire(lane), &mut self.unflushed, context);
                self.write_fault = written.err().map(socket_fault);
                return self.write_fault.is_some();
            }
            State::Store(worker) if lane == MAIN => {
                if let Some(batch) = node.next_batch(worker.max_batch(), now) {
                    worker.send(batch);
                }
            }
            _ => {}
        }
        false
    }

    /// When [`Link::receive`] must be called even if no I/O event wakes the thread.
    pub(super) fn next_timeout(&self) -> Option<Instant> {
        match &self.state {
            State::Dialling(_) | State::Store(_) => self.slow_at.or(self.overdue_at),
            State::Socket(socket, _) => socket.next_arrival(),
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
    lane: usize,
    now: Instant,
    context: &mut Context<'_>,
) -> Result<bool, Fault> {
    /// The most events to handle in one call, so that a busy store cannot starve the engine.
    const MAX_EVENTS: usize = 256;
    for _ in 0..MAX_EVENTS {
        match worker.poll_event(context) {
            Poll::Ready(StoreEvent::Ready(identity)) => {
                node.wire(lane).on_store_ready(identity, now)
            }
            Poll::Ready(StoreEvent::Reached) => {}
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
    wire: &mut dyn Wire,
    unflushed: &mut bool,
    context: &mut Context<'_>,
) -> io::Result<()> {
    loop {
        let bytes = wire.outgoing();
        if bytes.is_empty() {
            break;
        }
        match socket.poll_write(context, bytes) {
            Poll::Ready(Ok(0)) => return Err(io::ErrorKind::WriteZero.into()),
            Poll::Ready(Ok(count)) => {
                wire.sent(count);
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
