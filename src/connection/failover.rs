//! Switches a connection to another server when the node's witnesses (sentinels or cluster members) report a new
//! primary (P28).

use super::{Connection, State};
use crate::clock::Instant;
use crate::proto::{AdminReply, HostPort, Reply, WitnessReply};

impl Connection {
    /// The server to connect to, if the node has no fixed address.
    pub(crate) fn primary(&self) -> Option<&HostPort> {
        self.witnesses.as_ref()?.chosen()
    }

    /// The primary that the sentinels or cluster members report, or `None` unless the connection to it is ready.
    pub(crate) fn connected_primary(&self) -> Option<&HostPort> {
        self.primary().filter(|_| self.is_ready())
    }

    /// Handles the reply of a witness (a sentinel or cluster member) to the question which server is the primary.
    pub(crate) fn on_witness_reply(&mut self, reply: WitnessReply, now: Instant) {
        let Some(witnesses) = &mut self.witnesses else {
            return;
        };
        witnesses.on_reply(reply);
        let moved = witnesses.has_moved(now);
        if let State::Locating { .. } = self.state
            && !moved
            && witnesses.lack_majority()
        {
            let why = witnesses.no_majority(now);
            return self.reconnect(why, now);
        }
        self.confirm_primary(now);
        self.update_observer(now);
        // The failures of the previous server are no reason to wait before trying the new one.
        if moved && matches!(self.state, State::Locating { .. } | State::Backoff { .. }) {
            self.open(now);
        }
    }

    /// Closes the connection unless a majority of the sentinels or cluster members reports its server as the primary at
    /// `now`.
    ///
    /// The transport calls this after it has read bytes and before it calls [`Connection::received`]. `now` must be
    /// taken after the read, because the server may have produced the bytes at any time up to then.
    pub(crate) fn confirm_primary(&mut self, now: Instant) {
        if let (State::Opening { .. } | State::Ready { .. }, Some(witnesses)) =
            (self.state, &self.witnesses)
            && let Err(why) = witnesses.confirm(now)
        {
            self.abort(why, now);
        }
    }

    /// If `reply` describes the server, adds the current primary and the last answer of each sentinel or cluster
    /// member.
    pub(super) fn add_witness_states(&self, reply: &mut Reply) {
        if let (Some(witnesses), Reply::Admin(admin)) = (&self.witnesses, reply)
            && let Ok(AdminReply::Server(server)) = &mut **admin
        {
            server.primary = witnesses.chosen().map(ToString::to_string);
            server.witnesses = witnesses.states();
        }
    }
}
