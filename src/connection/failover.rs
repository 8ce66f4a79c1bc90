//! Switches a connection to another server when the node's witnesses (sentinels or cluster members) report a new
//! primary (P28).

use std::sync::Arc;

use super::Connection;
use crate::clock::Instant;
use crate::proto::{AdminReply, Event, HostPort, Reply, WitnessReply};

impl Connection {
    /// The server to connect to, if the node has no fixed address.
    pub(crate) fn primary(&self) -> Option<&HostPort> {
        self.witnesses.as_ref()?.chosen()
    }

    /// Whether no majority of the witnesses has named a server to connect to.
    pub(super) fn lacks_primary(&self) -> bool {
        self.witnesses.is_some() && self.primary().is_none()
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
        if witnesses.chosen().is_none() && !witnesses.has_moved(now) && witnesses.lack_majority() {
            return self.report_down(self.obstacle(now), now);
        }
        self.confirm_primary(now);
        self.update_observer(now);
        self.dial(now);
    }

    /// Records when a witness was last dialled, which may end the wait of an idle client's next lock.
    pub(super) fn on_witness_dialled(&mut self, witness: usize, dialled: Instant, now: Instant) {
        if let Some(witnesses) = &mut self.witnesses
            && witnesses.on_dialled(witness, dialled, now)
        {
            self.release_replies(now);
        }
    }

    /// Closes the connection unless a majority of the sentinels or cluster members reports its server as the primary at
    /// `now`.
    ///
    /// The transport calls this after it has read bytes and before it calls [`Connection::received`]. `now` must be
    /// taken after the read, because the server may have produced the bytes at any time up to then.
    pub(crate) fn confirm_primary(&mut self, now: Instant) {
        let Some(witnesses) = &mut self.witnesses else {
            return;
        };
        match witnesses.confirm(now) {
            Ok(()) => {}
            Err(why) if self.session.is_some() => self.reconnect(why, now),
            Err(_) => {
                let had_primary = witnesses.chosen().is_some();
                if witnesses.choose(now) || had_primary {
                    self.last_fault.attribute(self.event_source.as_ref());
                    let locator = self.settings.keyspace.locator();
                    let primary = locator.and_then(|locator| witnesses.announcement(locator, now));
                    self.events.push_back(Event::Primary(primary.map(Arc::new)));
                }
                self.dialler.candidates.clear();
                // The failures of the previous server are no reason to wait before trying the new one.
                self.dialler.budget.reset();
            }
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
