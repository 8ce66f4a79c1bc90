//! Explains a connection that fails before the server's first reply.
//!
//! A server that expects TLS, or a client certificate, rejects a client at the first read. The explanation is added
//! here, because the code that handles the error later does not know how the connection was set up.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use super::socket::OverTcp;
use crate::proto::Fault;

/// Looks at the result of the first read, and may replace it with an error.
type Explain = Box<dyn FnOnce(Result<&[u8], &io::Error>) -> Option<io::Error> + Send>;

pub(crate) struct FirstReply<S: AsyncWrite + Unpin> {
    stream: S,
    explain: Option<Explain>,
}

/// The first bytes of a TLS alert. No reply of Redis or HTTP/2 begins with them.
const TLS_ALERT: [u8; 2] = [21, 3];

impl<S: AsyncWrite + Unpin> FirstReply<S> {
    pub(crate) fn new(
        stream: S,
        explain: impl FnOnce(Result<&[u8], &io::Error>) -> Option<io::Error> + Send + 'static,
    ) -> Self {
        let explain = Some(Box::new(explain) as Explain);
        FirstReply { stream, explain }
    }

    /// Wraps a stream without TLS. If the server behaves like a TLS port, the error suggests `tls_scheme`.
    pub(crate) fn plain(stream: S, tls_scheme: &'static str) -> Self {
        FirstReply::new(stream, move |reply| {
            let text = match reply {
                Ok(bytes) if bytes.starts_with(&TLS_ALERT) => {
                    format!("the server answers in TLS: write {tls_scheme}://")
                }
                Ok([_, ..]) => return None,
                Err(error) if error.kind() != io::ErrorKind::ConnectionReset => return None,
                _ => Fault::tls_guess(
                    "the server closed the connection without a reply",
                    &format!("needs TLS, write {tls_scheme}://"),
                ),
            };
            Some(io::Error::new(io::ErrorKind::ConnectionAborted, text))
        })
    }

    #[cfg(all(feature = "tls-no-provider", feature = "postgres"))]
    pub(crate) fn get_ref(&self) -> &S {
        &self.stream
    }
}

impl<S: AsyncWrite + OverTcp + Unpin> OverTcp for FirstReply<S> {
    fn tcp(&self) -> Option<&TcpStream> {
        self.stream.tcp()
    }
}

/// Sends TLS's `close_notify` if the socket takes it at once. Servers log a connection that ends without it.
impl<S: AsyncWrite + Unpin> Drop for FirstReply<S> {
    fn drop(&mut self) {
        let _ = Pin::new(&mut self.stream).poll_shutdown(&mut Context::from_waker(Waker::noop()));
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for FirstReply<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let start = buffer.filled().len();
        let result = ready!(Pin::new(&mut self.stream).poll_read(context, buffer));
        let explain = self.explain.take();
        match explain.and_then(|it| it(result.as_ref().map(|()| &buffer.filled()[start..]))) {
            Some(error) => {
                buffer.set_filled(start);
                Poll::Ready(Err(error))
            }
            None => Poll::Ready(result),
        }
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for FirstReply<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
