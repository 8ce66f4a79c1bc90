//! Compares the servers behind all addresses of a node's name (P31).
//!
//! A name with several independent servers, such as a headless service, lets two clients hold one lock. Each address
//! gets a connection of its own, which does the handshake of a client that only inspects, and so writes nothing.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use tokio::runtime::Builder;
use tokio::sync::oneshot;

use super::transport::{NodeTransport, Peer};
use crate::clock::Clock;
use crate::connection::{Connection, Settings};
use crate::net::attempts::{DialAttempts, spawn};
use crate::proto::Event;
use crate::store::StoreKind;

/// The most addresses of one name that are compared.
const MAX_ADDRESSES: usize = 16;

/// How many connections `check` makes to a name with one address, which may be that of a load balancer.
const SAMPLES: usize = 4;

/// The time after which an address is left out of the comparison.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The distinct servers that were found, each with an address that leads to it if that is known.
pub(crate) type Servers = Vec<Option<SocketAddr>>;

/// Checks whether a node's host name leads to several servers.
#[derive(Clone)]
pub(crate) struct Survey {
    peer: Peer,
    settings: Settings,
}

impl Survey {
    /// `None` if witnesses name the node's server, or if the store compares its members whenever it connects.
    pub(crate) fn of((peer, settings): (Peer, Settings)) -> Option<Self> {
        let applies = match &peer {
            Peer::Redis(..) => true,
            Peer::Store(_, address, _) => address.kind() == StoreKind::Postgres,
            Peer::Discovered(_) | Peer::Memory(_) => false,
        };
        applies.then_some(Survey { peer, settings })
    }

    /// Looks the name up and compares its servers, on a thread of its own. Finds none if there is no thread.
    pub(crate) async fn run(self) -> Servers {
        let (reply, servers) = oneshot::channel();
        let survey = async move {
            let attempts = Arc::<DialAttempts>::default();
            self.identify(Arc::clone(&attempts)).await;
            let addresses = attempts.lookups().take_changed().unwrap_or_default();
            let routes = match addresses[..] {
                [] | [_] => vec![addresses.first().copied(); SAMPLES],
                _ => addresses.into_iter().map(Some).collect(),
            };
            let _ = reply.send(self.compare(routes).await);
        };
        let _ = spawn("quorumlock-check", || {
            if let Ok(runtime) = Builder::new_current_thread().enable_all().build() {
                runtime.block_on(survey);
            }
        });
        servers.await.unwrap_or_default()
    }

    /// The futures that each identify the server at one of `addresses`.
    pub(super) fn identify_each(
        &self,
        addresses: &[SocketAddr],
    ) -> impl Iterator<Item = BoxFuture<'static, Option<(Arc<str>, SocketAddr)>>> {
        addresses.iter().take(MAX_ADDRESSES).map(|&address| {
            let (survey, attempts) = (self.clone(), DialAttempts::pinned(Some(address)));
            async move { Some((survey.identify(attempts).await?, address)) }.boxed()
        })
    }

    /// Makes one connection for each of `addresses`. `None` stands for whichever address the name leads to.
    async fn compare(self, addresses: Vec<Option<SocketAddr>>) -> Servers {
        let addresses = addresses.into_iter().take(MAX_ADDRESSES);
        let identify = |address| self.identify(DialAttempts::pinned(address));
        let ids = join_all(addresses.clone().map(identify)).await;
        let found = ids
            .into_iter()
            .zip(addresses)
            .filter_map(|(id, address)| Some((id?, address)));
        let mut servers: Servers = found.collect::<BTreeMap<_, _>>().into_values().collect();
        servers.sort_unstable();
        servers
    }

    /// The id of the process that a new connection reaches, or its marker where `INFO` is forbidden. `None` for a server
    /// that grants no locks, such as a replica.
    async fn identify(&self, attempts: Arc<DialAttempts>) -> Option<Arc<str>> {
        let mut transport = NodeTransport::new(self.peer.clone(), attempts);
        let mut node = Connection::new(self.settings.clone(), Clock::Boot.now());
        let handshake = poll_fn(|context| {
            let now = Clock::Boot.now();
            if transport.receive(&mut node, now, context) | transport.send(&mut node, now, context)
            {
                context.waker().wake_by_ref();
            }
            while let Some(event) = node.poll_event() {
                match event {
                    Event::Ready(identity) => return Poll::Ready(Some(*identity)),
                    Event::Down(_) => return Poll::Ready(None),
                    _ => {}
                }
            }
            Poll::Pending
        });
        let identity = tokio::time::timeout(TIMEOUT, handshake).await.ok()??;
        identity
            .run_id
            .or((!identity.is_provisional).then_some(identity.marker))
    }
}
