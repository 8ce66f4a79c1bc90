//! One node's transport: makes the connection that the node asks for, and carries its bytes.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::runtime::Handle;

use crate::clock::Instant;
use crate::connection::{Connection, Transport};
use crate::net::dial::{Dialling, Endpoint, Target, Tries, dial, socket_fault};
use crate::net::socket::Socket;
use crate::proto::{Credentials, Fault, FaultKind};
use crate::store::{StoreEvent, Worker};

/// Where a node is.
#[derive(Clone)]
pub(crate) enum Peer {
    Server(Target),
    /// A server in memory, which gives a connection at each call.
    #[cfg_attr(not(feature = "test-util"), expect(dead_code))]
    Memory(Arc<dyn Fn() -> Box<dyn Socket> + Send + Sync>),
}

pub(super) struct Link {
    peer: Peer,
    state: State,
    /// Something was written and may not have left yet.
    unflushed: bool,
    /// Writing has failed. What the server has said before its end is read first: it may say why.
    deaf: Option<Fault>,
    tries: Arc<Tries>,
}

enum State {
    Closed,
    Dialling(Dialling, Instant),
    Opening(Box<dyn Socket>, Credentials),
    Open(Box<dyn Socket>),
    /// Another store than Redis, on a thread of its own.
    Store(Worker),
}

/// What blocks for ever keeps its thread for ever. With so many of them no more is begun.
const MOST_TRIES: usize = 4;

/// The most reads in a row. Then the other nodes and the engine have their turn.
const READS: usize = 16;

impl Link {
    pub(super) fn new(peer: Peer) -> Self {
        Link {
            peer,
            state: State::Closed,
            unflushed: false,
            deaf: None,
            tries: Arc::default(),
        }
    }

    /// Takes in what has arrived. `true` if there may be more.
    pub(super) fn receive(
        &mut self,
        node: &mut Connection,
        now: Instant,
        context: &mut Context<'_>,
    ) -> bool {
        match self.advance(node, now, context) {
            Ok(more) => more,
            Err(fault) => {
                self.state = State::Closed;
                node.disconnected(fault, now);
                false
            }
        }
    }

    fn advance(
        &mut self,
        node: &mut Connection,
        now: Instant,
        context: &mut Context<'_>,
    ) -> Result<bool, Fault> {
        if let State::Dialling(dialling, until) = &mut self.state {
            match Pin::new(&mut dialling.made).poll(context) {
                Poll::Ready(made) => {
                    let panicked = |_| Fault::new(FaultKind::Unreachable, "its thread has ended");
                    let (socket, credentials) = made.map_err(panicked)??;
                    self.state = State::Opening(socket, credentials);
                }
                Poll::Pending if *until <= now => return Err(dialling.too_late()),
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
        for _ in 0..READS {
            match socket.poll_read(context, node.room()) {
                Poll::Ready(Ok(0)) => {
                    let detail = "the server closed the connection";
                    return Err(Fault::new(FaultKind::ConnectionLost, detail));
                }
                Poll::Ready(Ok(count)) => node.received(count, now),
                Poll::Ready(Err(error)) if error.kind() == io::ErrorKind::Interrupted => {}
                Poll::Ready(Err(error)) => return Err(socket_fault(error)),
                Poll::Pending => return self.deaf.take().map_or(Ok(false), Err),
            }
        }
        Ok(true)
    }

    /// Does what the node wants: connects, closes, writes. `true` if that has news for the node.
    pub(super) fn send(
        &mut self,
        node: &mut Connection,
        now: Instant,
        context: &mut Context<'_>,
    ) -> bool {
        let mut news = false;
        while let Some(wish) = node.poll_transport() {
            self.state = State::Closed;
            if let Transport::Connect { within } = wish {
                (self.unflushed, self.deaf) = (false, None);
                match self.connect(within, now) {
                    Ok(state) => self.state = state,
                    Err(fault) => node.disconnected(fault, now),
                }
                news = true;
            }
        }
        let socket = match &mut self.state {
            State::Open(socket) => socket,
            State::Store(worker) => {
                if let Some(batch) = node.next_batch(worker.max_batch(), now) {
                    worker.send(batch);
                }
                return news;
            }
            _ => return news,
        };
        if self.deaf.is_none()
            && let Err(error) = write(&mut **socket, node, &mut self.unflushed, context)
        {
            self.deaf = Some(socket_fault(error));
            return true;
        }
        news
    }

    fn connect(&self, within: Duration, now: Instant) -> Result<State, Fault> {
        match &self.peer {
            Peer::Memory(server) => Ok(State::Opening(server(), Credentials::default())),
            Peer::Server(_) if Arc::strong_count(&self.tries) > MOST_TRIES => {
                let detail = format!("{MOST_TRIES} tries to connect have not come back");
                Err(Fault::new(FaultKind::Timeout, detail))
            }
            Peer::Server(target) => {
                let a_try = Arc::clone(&self.tries);
                if let Endpoint::Store(address) = &target.endpoint {
                    return Ok(State::Store(address.open(target, a_try)));
                }
                let dialling = dial(target.clone(), within, Handle::current(), a_try);
                // A little sooner than the node gives up, who cannot say how far it has come.
                Ok(State::Dialling(dialling, now.after(within - within / 64)))
            }
        }
    }

    /// When [`Link::receive`] has something to do though nothing wakes it.
    pub(super) fn next_timeout(&self) -> Option<Instant> {
        match &self.state {
            State::Closed | State::Store(_) => None,
            State::Dialling(_, until) => Some(*until),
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
    /// The most events in a row, after which the engine has its turn.
    const MAX_EVENTS: usize = 256;
    for _ in 0..MAX_EVENTS {
        match worker.poll_event(context) {
            Poll::Ready(StoreEvent::Ready(identity)) => node.on_store_ready(identity, now),
            Poll::Ready(StoreEvent::Replies(replies)) => node.on_batch_reply(replies, now),
            Poll::Ready(StoreEvent::Released(prefix)) => node.on_locks_released(&prefix),
            Poll::Ready(StoreEvent::Disconnected(why)) => return Err(why),
            Poll::Pending => return Ok(false),
        }
    }
    Ok(true)
}

/// Writes what waits to be sent, as far as the socket takes it.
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

    /// Credentials that never come, as from a named pipe.
    #[tokio::test]
    async fn what_blocks_for_ever_takes_so_many_threads_and_no_more() {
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
        let link = Link::new(Peer::Server(Target {
            name: "pipe".to_owned(),
            endpoint,
            database: 0,
            username: None,
            password: Arc::new(blocks),
            hooks: Default::default(),
        }));
        let connect = || link.connect(Duration::from_secs(2), Instant::from_nanos(0));
        // Whoever has gone away is not connected.
        let tries: Vec<_> = (0..MOST_TRIES).map(|_| connect().ok()).collect();
        assert!(tries.iter().all(Option::is_some));
        let fault = connect().err().map(|fault| fault.kind());
        assert_eq!(fault, Some(FaultKind::Timeout));
        // What has ended counts no more.
        drop(end);
        while connect().is_err() {
            tokio::task::yield_now().await;
        }
    }
}
