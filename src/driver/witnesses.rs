//! The transport of one witness (a sentinel or cluster member): opens and closes sockets as its [`WitnessConnection`]
//! asks, and passes its replies to the nodes.

use std::sync::Arc;
use std::task::Context;

use tokio::runtime::Handle;

use super::Peer;
use super::link::{Link, State};
use crate::clock::Instant;
use crate::connection::{Settings, SocketId, WitnessConnection};
use crate::hub::Hub;
use crate::net::attempts::DialAttempts;
use crate::net::dial::dial;
use crate::net::discovery::Discovery;
use crate::proto::HostPort;

pub(super) struct WitnessTransport {
    pub(super) witness: WitnessConnection,
    /// The indexes of the nodes whose primaries the witness is asked for.
    nodes: Vec<usize>,
    discovery: Arc<Discovery>,
    links: Vec<Link>,
    attempts: Arc<DialAttempts>,
    /// The attempts to reach addresses other than the one in the URL. They are kept apart, because attempts in one
    /// group share the results of slow name lookups.
    verification_attempts: Arc<DialAttempts>,
}

impl WitnessTransport {
    /// The witnesses of all `nodes`.
    pub(super) fn all(nodes: &[(Peer, Settings)], now: Instant) -> Vec<Self> {
        let discovered = nodes
            .iter()
            .enumerate()
            .filter_map(|(node, (peer, _))| match peer {
                Peer::Discovered(discovery) => Some((node, discovery)),
                _ => None,
            });
        let (discovered, mut all): (Vec<_>, _) = (discovered.collect(), Vec::new());
        // The nodes that are slots of the same cluster are adjacent, and share their witnesses.
        for group in discovered.chunk_by(|(_, one), (_, other)| one.is_same_cluster(other)) {
            let (_, discovery) = group[0];
            for (index, address) in discovery.witnesses.iter().enumerate() {
                let keyspaces = group
                    .iter()
                    .map(|(node, _)| nodes[*node].1.keyspace.clone());
                let seed = getrandom::u64().unwrap_or(0);
                all.push(WitnessTransport {
                    witness: WitnessConnection::new(
                        index,
                        address.clone(),
                        keyspaces.collect(),
                        seed,
                        now,
                    ),
                    nodes: group.iter().map(|(node, _)| *node).collect(),
                    discovery: Arc::clone(discovery),
                    links: Vec::new(),
                    attempts: Arc::default(),
                    verification_attempts: Arc::default(),
                });
            }
        }
        all
    }

    /// Passes the replies that have arrived to the nodes. Returns `true` if there may be more input.
    pub(super) fn receive(
        &mut self,
        hub: &mut Hub,
        now: Instant,
        context: &mut Context<'_>,
    ) -> bool {
        let mut more = false;
        for link in &mut self.links {
            match link.receive_bytes(&mut self.witness, now, context) {
                Ok(has_more) => more |= has_more,
                Err(fault) => self.witness.disconnected(link.id, fault, now),
            }
        }
        for (position, node) in self.nodes.iter().enumerate() {
            self.witness.deliver(position, hub.node(*node), now);
        }
        more
    }

    /// Connects, closes and writes as the witness asks. Returns `true` if another step is needed.
    pub(super) fn send(&mut self, hub: &mut Hub, now: Instant, context: &mut Context<'_>) -> bool {
        for (position, node) in self.nodes.iter().enumerate() {
            self.witness.observe(position, hub.node(*node));
        }
        self.witness.handle_timeout(now);
        self.links
            .retain(|link| self.witness.sockets().any(|(id, _)| id == link.id));
        let mut more = self.witness.has_replies();
        while let Some((id, address)) = self.undialled() {
            let (server, within) = (
                self.discovery.witness(address),
                self.witness.connect_timeout(),
            );
            let attempts = if self.witness.is_verification(id) {
                &self.verification_attempts
            } else {
                &self.attempts
            };
            match dial(server, None, within, Handle::current(), attempts).map(State::Dialling) {
                Ok(state) => self.links.push(Link::new(id, state, 0, within, now)),
                Err(fault) => self.witness.disconnected(id, fault, now),
            }
            more = true;
        }
        for link in &mut self.links {
            more |= link.send_bytes(&mut self.witness, context);
        }
        more
    }

    fn undialled(&self) -> Option<(SocketId, &HostPort)> {
        self.witness
            .sockets()
            .find(|(id, _)| self.links.iter().all(|link| link.id != *id))
    }
}
