//! A client's end of a connection to a server in memory, for the driver's thread.

use std::io;
use std::task::{Context, Poll};

use super::network::Item;
use super::node::Node;
use super::redis::ConnId;
use super::server::ClientId;
use crate::clock::Instant;
use crate::connection::{Connection, SocketId};
use crate::driver::Socket;
use crate::proto::Fault;

/// Feeds received bytes to a connection.
pub(super) fn read(node: &mut Connection, socket: SocketId, mut bytes: &[u8], now: Instant) {
    while !bytes.is_empty() && !node.room(socket).is_empty() {
        let room = node.room(socket);
        let count = room.len().min(bytes.len());
        room[..count].copy_from_slice(&bytes[..count]);
        node.received(socket, count, now);
        bytes = &bytes[count..];
    }
}

/// A client's connection to an in-memory server. The server has no thread of its own: it runs whenever one of its
/// clients polls a pipe.
pub(super) struct Pipe {
    node: Node,
    id: ConnId,
    /// The bytes that have arrived but have not been read yet.
    unread: Vec<u8>,
}

impl Pipe {
    pub(super) fn new(node: Node, client: ClientId) -> Self {
        let id = node.server().connect(client, node.clock.now());
        let unread = Vec::new();
        Pipe { node, id, unread }
    }

    fn receive(&self, context: &Context<'_>) -> Poll<Result<Vec<u8>, Fault>> {
        let now = self.node.clock.now();
        let mut server = self.node.server();
        server.run(now);
        match server.receive(self.id, now) {
            Some(Item::Open) => Poll::Ready(Ok(Vec::new())),
            Some(Item::Bytes(bytes)) => Poll::Ready(Ok(bytes)),
            Some(Item::End(why)) => Poll::Ready(Err(why.into())),
            None => {
                server.wait(self.id, context.waker());
                Poll::Pending
            }
        }
    }
}

impl Socket for Pipe {
    fn poll_open(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Fault>> {
        self.receive(context).map_ok(drop)
    }

    fn poll_read(&mut self, context: &mut Context<'_>, room: &mut [u8]) -> Poll<io::Result<usize>> {
        if self.unread.is_empty() {
            match self.receive(context) {
                Poll::Ready(Ok(bytes)) => self.unread = bytes,
                Poll::Ready(Err(_)) => return Poll::Ready(Ok(0)),
                Poll::Pending => return Poll::Pending,
            }
        }
        let count = self.unread.len().min(room.len());
        room[..count].copy_from_slice(&self.unread[..count]);
        self.unread.drain(..count);
        Poll::Ready(Ok(count))
    }

    fn poll_write(&mut self, _context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let now = self.node.clock.now();
        self.node.server().send(self.id, bytes.to_vec(), now);
        Poll::Ready(Ok(bytes.len()))
    }

    fn next_arrival(&self) -> Option<Instant> {
        let server = self.node.server();
        let arrival = server.next_arrival(self.id);
        arrival.into_iter().chain(server.due()).min()
    }
}

impl Drop for Pipe {
    fn drop(&mut self) {
        self.node.server().close(self.id, self.node.clock.now());
    }
}
