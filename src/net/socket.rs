//! The connection to one server, whatever it is made of.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::clock::Instant;
use crate::proto::Fault;

/// A connection that is read and written without waiting, on the client's thread.
///
/// Sockets of tokio are such connections. A server in memory has its own kind, which it hands out
/// by [`Peer::Memory`](super::Peer).
pub(crate) trait Socket: Send {
    /// Ready when the connection is made, or cannot be.
    fn poll_open(&mut self, _context: &mut Context<'_>) -> Poll<Result<(), Fault>> {
        Poll::Ready(Ok(()))
    }

    /// Reads what has arrived. No bytes at all are the end of the connection.
    fn poll_read(&mut self, context: &mut Context<'_>, room: &mut [u8]) -> Poll<io::Result<usize>>;

    /// Takes as much of `bytes` as there is place for.
    fn poll_write(&mut self, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>>;

    /// Sends what was taken and has not left yet.
    fn poll_flush(&mut self, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    /// When something arrives that nobody is woken for: servers in memory may have a latency.
    fn next_arrival(&self) -> Option<Instant> {
        None
    }
}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Socket for S {
    fn poll_read(&mut self, context: &mut Context<'_>, room: &mut [u8]) -> Poll<io::Result<usize>> {
        let mut room = ReadBuf::new(room);
        ready!(AsyncRead::poll_read(Pin::new(self), context, &mut room))?;
        Poll::Ready(Ok(room.filled().len()))
    }

    fn poll_write(&mut self, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        AsyncWrite::poll_write(Pin::new(self), context, bytes)
    }

    fn poll_flush(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        AsyncWrite::poll_flush(Pin::new(self), context)
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::task::Waker;

    use nix::sys::signal::{SigSet, Signal};
    use tokio::net::UnixStream;

    use super::*;

    /// A program whose main is not Rust's, or that wants it so, dies of this signal.
    #[tokio::test]
    async fn a_server_that_has_hung_up_raises_no_signal() {
        let mut signals = SigSet::empty();
        signals.add(Signal::SIGPIPE);
        // A blocked signal can be seen, even where it is ignored.
        signals.thread_block().unwrap();
        let (mut ours, server) = UnixStream::pair().unwrap();
        ours.writable().await.unwrap();
        drop(server);
        let mut context = Context::from_waker(Waker::noop());
        let Poll::Ready(Err(error)) = Socket::poll_write(&mut ours, &mut context, b"PING") else {
            panic!("written to nobody");
        };
        assert_eq!(error.kind(), io::ErrorKind::BrokenPipe);
        let status = std::fs::read_to_string("/proc/thread-self/status").unwrap();
        let pending = status.lines().find_map(|line| line.strip_prefix("SigPnd:"));
        let pending = u64::from_str_radix(pending.unwrap().trim(), 16).unwrap();
        assert_eq!(pending >> (Signal::SIGPIPE as u32 - 1) & 1, 0);
    }
}
