//! One node's transport: opens and closes sockets as its [`Connection`] asks.

use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::runtime::Handle;

use super::link::{Link, State};
use super::monitor::Monitor;
use super::survey::Survey;
use crate::clock::Instant;
use crate::connection::{Connection, Settings, SocketId};
use crate::net::attempts::{DialAttempts, Lookups};
use crate::net::dial::{Endpoint, Target, dial};
use crate::net::discovery::Discovery;
use crate::net::socket::Socket;
use crate::proto::{Credentials, Fault, FaultKind, HostPort};
use crate::store::Address;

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
    links: Vec<Link>,
    attempts: Arc<DialAttempts>,
    /// The IP address of the connection. Probes and the first reconnect prefer it, so that a client does not hop
    /// between the addresses of a name as their order changes.
    address: Option<SocketAddr>,
    /// How many moves of a store's names have been followed by a login.
    known_moves: usize,
    /// Whether a connection has ended since [`NodeTransport::take_lost_primary`] was last called.
    ended: bool,
    monitor: Option<Monitor>,
    /// Whether new connections wait for the monitor.
    is_comparing: bool,
}

impl NodeTransport {
    pub(super) fn new(peer: Peer, attempts: Arc<DialAttempts>) -> Self {
        NodeTransport {
            peer,
            links: Default::default(),
            attempts,
            address: None,
            known_moves: 0,
            ended: false,
            monitor: None,
            is_comparing: false,
        }
    }

    /// The transport of a client's node, which refuses a name that leads to several servers.
    pub(super) fn monitored(node: (Peer, Settings)) -> Self {
        let transport = NodeTransport::new(node.0.clone(), Arc::default());
        NodeTransport {
            monitor: Survey::of(node).map(Monitor::new),
            ..transport
        }
    }

    /// Passes the input that has arrived to the connection. Returns `true` if there may be more input.
    pub(super) fn receive(
        &mut self,
        node: &mut Connection,
        now: Instant,
        context: &mut Context<'_>,
    ) -> bool {
        if let Some(monitor) = &mut self.monitor {
            let verdict = monitor.poll(
                self.attempts.lookups(),
                !self.links.is_empty(),
                now,
                context,
            );
            self.is_comparing = verdict.is_pending();
            if let Poll::Ready(Err(fault)) = verdict {
                for link in &self.links {
                    node.disconnected(link.id, fault.clone(), now);
                }
                return false;
            }
        }
        let mut more = false;
        for link in &mut self.links {
            if self.is_comparing && node.socket() != Some(link.id) {
                continue;
            }
            match link.receive(node, now, context) {
                Ok(has_more) => more |= has_more,
                Err(fault) => node.disconnected(link.id, fault, now),
            }
            if link.has_logged_in {
                self.known_moves = self.known_moves.max(link.moves);
            }
        }
        more
    }

    pub(super) fn lookups(&self) -> Arc<Lookups> {
        Arc::clone(self.attempts.lookups())
    }

    /// Whether a Sentinel or cluster node has lost a connection since the last call, which may indicate a failover.
    pub(super) fn take_lost_primary(&mut self) -> bool {
        std::mem::take(&mut self.ended) && matches!(self.peer, Peer::Discovered(_))
    }

    /// Connects, closes and writes as the connection asks. Returns `true` if another step is needed.
    pub(super) fn send(
        &mut self,
        node: &mut Connection,
        now: Instant,
        context: &mut Context<'_>,
    ) -> bool {
        let is_unlisted = |link: &mut Link| node.sockets().all(|id| id != link.id);
        for link in self.links.extract_if(.., is_unlisted) {
            self.ended = true;
            if node.must_reset(link.id) {
                link.reset();
            }
        }
        let mut more = false;
        while let Some(id) = self.undialled(node) {
            let (within, is_routine) = (node.connect_timeout(), node.is_routine_probe(id));
            let moves = self.attempts.lookups().moves();
            let refusal = self
                .monitor
                .as_ref()
                .and_then(|monitor| monitor.refusal(now));
            match refusal.map_or_else(|| self.connect(node.primary(), within, is_routine), Err) {
                Ok(state) => self.links.push(Link::new(id, state, moves, within, now)),
                Err(fault) => node.disconnected(id, fault, now),
            }
            (self.address, more) = (None, true);
        }
        for link in &mut self.links {
            more |= link.send(node, now, context);
            if node.socket() == Some(link.id) {
                self.address = link.peer;
            }
        }
        more
    }

    fn undialled(&self, node: &Connection) -> Option<SocketId> {
        node.sockets()
            .find(|id| self.links.iter().all(|link| link.id != *id))
    }

    fn connect(
        &self,
        primary: Option<&HostPort>,
        within: Duration,
        is_routine_probe: bool,
    ) -> Result<State, Fault> {
        let server = match &self.peer {
            Peer::Memory(server) => {
                return Ok(State::Socket(server(), Some(Credentials::default())));
            }
            Peer::Store(target, address, ttl) => {
                let attempt = self.attempts.begin()?;
                if is_routine_probe {
                    return self.lookups().refresh(self.known_moves).map(State::Lookup);
                }
                return Ok(State::Store(address.open(target, *ttl, attempt)));
            }
            Peer::Redis(target, endpoint) => (target.clone(), endpoint.clone()),
            Peer::Discovered(discovery) => discovery.primary(primary.ok_or(FaultKind::NotServing)?),
        };
        dial(
            server,
            self.address,
            within,
            Handle::current(),
            &self.attempts,
        )
        .map(State::Dialling)
    }

    /// When [`NodeTransport::receive`] must be called even if no I/O event wakes the thread.
    pub(super) fn next_timeout(&self) -> Option<Instant> {
        let due = self.links.iter().filter_map(Link::next_timeout).min();
        due.filter(|_| !self.is_comparing)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Mutex, mpsc};

    use super::*;
    use crate::net::attempts::MAX_ATTEMPTS;

    /// Reading the password blocks, as when its file is a named pipe. Once `MAX_ATTEMPTS` connection attempts are
    /// blocked, a further attempt must fail instead of starting another thread.
    #[tokio::test]
    async fn blocked_attempts_use_a_bounded_number_of_threads() {
        let (end, wait) = mpsc::channel::<()>();
        let wait = Mutex::new(wait);
        let blocks = move || {
            let _ = wait.lock().map(|wait| wait.recv());
            Err(FaultKind::Auth.into())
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
        let link = NodeTransport::new(Peer::Redis(target, endpoint), Arc::default());
        let connect = || link.connect(None, Duration::from_secs(2), false);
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
