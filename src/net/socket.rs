//! A connection to one server, over any transport.

use std::cell::Cell;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use crate::clock::Instant;
use crate::proto::Fault;

/// A connection that is read and written without waiting, on the client's thread.
///
/// tokio's sockets implement it, and so do the connections to in-memory servers.
pub(crate) trait Socket: Send {
    /// Returns `Ready` once the connection is established or has failed.
    fn poll_open(&mut self, _context: &mut Context<'_>) -> Poll<Result<(), Fault>> {
        Poll::Ready(Ok(()))
    }

    /// Reads the bytes that have arrived. A count of zero means that the connection has ended.
    fn poll_read(
        &mut self,
        context: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<usize>>;

    /// Writes as much of `bytes` as the socket's buffer accepts.
    fn poll_write(&mut self, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>>;

    /// Sends any buffered bytes. A TLS stream may buffer writes.
    fn poll_flush(&mut self, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    /// The time at which more data becomes readable although no waker fires. In-memory servers use it to simulate
    /// latency.
    fn next_arrival(&self) -> Option<Instant> {
        None
    }

    /// Makes dropping the socket discard the bytes that the peer has not acknowledged.
    fn reset_on_drop(&self) {}
}

/// A stream that may be layered over TCP.
pub(crate) trait OverTcp {
    fn tcp(&self) -> Option<&TcpStream>;
}

impl OverTcp for TcpStream {
    fn tcp(&self) -> Option<&TcpStream> {
        Some(self)
    }
}

#[cfg(unix)]
impl OverTcp for tokio::net::UnixStream {
    fn tcp(&self) -> Option<&TcpStream> {
        None
    }
}

thread_local! {
    /// Whether the sockets that this thread drops discard what they have not delivered. A store's thread has no other
    /// way to reach its sockets, which are inside client libraries.
    pub(crate) static RESETS_SOCKETS: Cell<bool> = const { Cell::new(false) };
}

/// See [`Socket::reset_on_drop`].
pub(super) fn reset_on_drop(stream: &impl OverTcp) {
    if let Some(tcp) = stream.tcp() {
        // Where the option is refused, repeated releases still remove a late grant.
        let _ = SockRef::from(tcp).set_linger(Some(Duration::ZERO));
    }
}

impl<S: AsyncRead + AsyncWrite + OverTcp + Send + Unpin> Socket for S {
    fn reset_on_drop(&self) {
        reset_on_drop(self);
    }

    fn poll_read(
        &mut self,
        context: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let mut buffer = ReadBuf::new(buffer);
        ready!(AsyncRead::poll_read(Pin::new(self), context, &mut buffer))?;
        Poll::Ready(Ok(buffer.filled().len()))
    }

    fn poll_write(&mut self, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        AsyncWrite::poll_write(Pin::new(self), context, bytes)
    }

    fn poll_flush(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        AsyncWrite::poll_flush(Pin::new(self), context)
    }
}
