//! Leaves a PostgreSQL session unreplaced while the client has no use for it.
//!
//! A database that scales to zero ends its sessions when it suspends itself, and any login wakes it. So an unused client
//! becomes like a new one, and connects at its next call. Other stores are always redialled: on Redis the first contact
//! begins a restarted node's wait (P10).

use super::{Connection, Outage, State};
use crate::clock::Instant;
use crate::proto::{Cause, Event, Fault};

impl Connection {
    /// Says whether the client has a lock, a waiter, a watcher or a release that it has yet to send.
    pub(crate) fn set_in_use(&mut self, is_in_use: bool) {
        self.is_in_use = is_in_use;
    }

    /// Whether the connection that has ended with `why` needs no successor for now.
    pub(super) fn may_stay_closed(&self, why: &Fault) -> bool {
        why.known_cause() == Some(&Cause::SessionEnded)
            && self.is_ready()
            && !self.is_in_use
            && self.channel.in_flight() == 0
            && !self.is_releasing()
    }

    pub(super) fn become_idle(&mut self, why: Fault, now: Instant) {
        self.close(&why, now);
        self.dialler.budget.reset();
        (self.state, self.last_fault) = (State::Idle, Fault::not_connected_yet());
        self.events
            .extend([Event::Disconnected(why), Event::Idle(true)]);
    }

    /// Begins to connect for a call, if the node is idle. Returns whether it was.
    pub(crate) fn wake(&mut self, now: Instant) -> bool {
        let is_idle = matches!(self.state, State::Idle);
        if is_idle {
            self.state = State::Connecting(Outage::new(self.connect_timeout(), now));
            self.events.push_back(Event::Idle(false));
            self.dial(now);
        }
        is_idle
    }
}
