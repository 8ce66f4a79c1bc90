//! An auxiliary connection to Redis, for queries about the topology. It carries no lock requests, and sends one command
//! at a time.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use redis::Value;
use tokio::runtime::Handle;
use tokio::time::timeout;

use crate::net::attempts::DialAttempts;
use crate::net::dial::{Endpoint, Target, dial, socket_fault};
use crate::net::socket::Socket;
use crate::proto::{Fault, FaultKind};
use crate::store::redis::{Replies, witness};

/// The timeout for each command. It is generous because a late reply is harmless: the answer of a
/// sentinel or cluster member is trusted for a fixed time from when the query was sent.
pub(super) const TIMEOUT: Duration = Duration::from_secs(2);

/// The dial ends just before the node's own attempt does, so that the node's error can name the step that is stuck.
const DIAL_TIMEOUT: Duration = Duration::from_millis(1900);

/// The size limit of a reply. The largest is the slot map of a fragmented cluster.
const MAX_REPLY: usize = 16 << 20;

pub(super) struct SideConnection {
    socket: Box<dyn Socket>,
    replies: Replies,
    /// Whether a command has been sent, and its reply has not been read.
    owes_reply: bool,
    /// The timeout for the next command.
    limit: Duration,
    /// The IP address and port that were reached, if they are known.
    pub(super) peer: Option<SocketAddr>,
}

impl SideConnection {
    /// Connects and logs in. `attempts` is shared by all attempts to reach this server. Once the server has accepted
    /// the connection, each step may take as long as `patience`, since an abandoned handshake costs it no less.
    ///
    /// # Errors
    /// Why there is no connection.
    pub(super) async fn open(
        server: (Target, Endpoint),
        attempts: &Arc<DialAttempts>,
        patience: Duration,
    ) -> Result<Self, Fault> {
        let mut dialling = dial(server, None, DIAL_TIMEOUT, Handle::current(), attempts)?;
        let mut made = timeout(DIAL_TIMEOUT, &mut dialling.result).await;
        if made.is_err() && dialling.step().is_accepted() {
            made = timeout(patience.saturating_sub(DIAL_TIMEOUT), &mut dialling.result).await;
        }
        let (socket, credentials) = match made {
            Ok(Ok(made)) => made?,
            Ok(Err(_)) => return Err(Fault::new(FaultKind::Unreachable, "its thread has ended")),
            Err(_) => return Err(dialling.step().timed_out(DIAL_TIMEOUT)),
        };
        let mut connection = SideConnection {
            socket,
            replies: Replies::default(),
            owes_reply: false,
            limit: patience.max(TIMEOUT),
            peer: dialling.peer(),
        };
        if let Some(auth) = witness::auth(&credentials) {
            witness::read_auth(&connection.call(&auth).await?)?;
        }
        Ok(connection)
    }

    /// Sends a command and returns its reply.
    ///
    /// # Errors
    /// The connection is unusable, or [stalled](SideConnection::is_stalled).
    pub(super) async fn call(&mut self, command: &[u8]) -> Result<Value, Fault> {
        let limit = std::mem::replace(&mut self.limit, TIMEOUT);
        let late = |_| {
            let detail = format!("no answer for {} ms", limit.as_millis());
            Fault::new(FaultKind::Timeout, detail)
        };
        timeout(limit, self.exchange(command)).await.map_err(late)?
    }

    async fn exchange(&mut self, mut command: &[u8]) -> Result<Value, Fault> {
        let socket = &mut self.socket;
        while !command.is_empty() {
            let written = poll_fn(|context| socket.poll_write(context, command)).await;
            match written.map_err(socket_fault)? {
                0 => return Err(closed()),
                count => command = &command[count..],
            }
        }
        let flushed = poll_fn(|context| socket.poll_flush(context)).await;
        flushed.map_err(socket_fault)?;
        self.owes_reply = true;
        self.reply().await
    }

    /// Whether the last command has timed out. The connection can be used again after [`SideConnection::reply`].
    pub(super) fn is_stalled(&self) -> bool {
        self.owes_reply
    }

    /// Waits for the reply to the last command. This is cancel safe.
    pub(super) async fn reply(&mut self) -> Result<Value, Fault> {
        let reply = self.read().await;
        self.owes_reply = false;
        reply
    }

    async fn read(&mut self) -> Result<Value, Fault> {
        let (socket, replies) = (&mut self.socket, &mut self.replies);
        loop {
            if let Some(reply) = replies.next(MAX_REPLY)? {
                return Ok(reply);
            }
            let read = poll_fn(|context| socket.poll_read(context, replies.room())).await;
            match read.map_err(socket_fault)? {
                0 => return Err(closed()),
                count => replies.received(count),
            }
        }
    }
}

fn closed() -> Fault {
    Fault::new(
        FaultKind::ConnectionLost,
        "the server closed the connection",
    )
}
