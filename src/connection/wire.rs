//! The interface between a node and the sockets that the driver or the simulation keeps for it.

use std::mem;
use std::time::Duration;

use super::Connection;
use crate::clock::Instant;
use crate::proto::{Credentials, Fault, NodeIdentity};

/// The most sockets of one node. Each has a *lane*, which is an index below this number.
pub(crate) const LANES: usize = 3;

/// The lane that carries the requests. The others are for probes.
pub(crate) const MAIN: usize = 0;

/// What a lane needs from its transport.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Transport {
    /// Connect, and read the credentials again. Then call [`Wire::connected`], or [`Wire::disconnected`] on failure.
    /// The attempt should succeed `within` this time, but goes on until a [`Close`](Transport::Close).
    Connect { within: Duration },
    /// Drop the connection, or the attempt to make one. Nothing needs to be reported.
    Close,
}

/// The protocol's end of one socket. The methods of [`Connection`] with the same names have the details.
pub(crate) trait Wire {
    fn poll_transport(&mut self) -> Option<Transport>;
    fn connected(&mut self, credentials: Credentials, now: Instant);
    fn on_store_ready(&mut self, identity: NodeIdentity, now: Instant);
    fn disconnected(&mut self, why: Fault, now: Instant);
    fn room(&mut self) -> &mut [u8];
    fn received(&mut self, count: usize, now: Instant);
    fn outgoing(&mut self) -> &[u8];
    fn sent(&mut self, count: usize);
}

impl Connection {
    pub(crate) fn wire(&mut self, lane: usize) -> &mut dyn Wire {
        match lane {
            MAIN => self,
            _ => &mut self.probes[lane - 1],
        }
    }

    /// The lane that must swap sockets with the main lane, and will then close the old one. The transport polls this
    /// after each turn, before it serves any lane.
    pub(crate) fn poll_switch(&mut self) -> Option<usize> {
        mem::take(&mut self.adopted).map(|probe| probe + 1)
    }
}

impl Wire for Connection {
    fn poll_transport(&mut self) -> Option<Transport> {
        self.poll_transport()
    }

    fn connected(&mut self, credentials: Credentials, now: Instant) {
        self.connected(credentials, now);
    }

    fn on_store_ready(&mut self, identity: NodeIdentity, now: Instant) {
        self.on_store_ready(identity, now);
    }

    fn disconnected(&mut self, why: Fault, now: Instant) {
        self.disconnected(why, now);
    }

    fn room(&mut self) -> &mut [u8] {
        self.room()
    }

    fn received(&mut self, count: usize, now: Instant) {
        self.received(count, now);
    }

    fn outgoing(&mut self) -> &[u8] {
        self.outgoing()
    }

    fn sent(&mut self, count: usize) {
        self.sent(count);
    }
}
