//! A connection that has been silent for so long that callers stop waiting for it.
//!
//! The server may only be slow, so the connection stays open. Releases still go to it, behind the grants that they
//! roll back (P3). So do extensions, whose replies count whenever they come (P7).
//! To the engine a stall looks like a reconnect, which ends when the server answers or a probe takes over.

use super::Connection;
use super::channel::Channel;
use crate::clock::Instant;
use crate::proto::{Event, Fault, Reply};
use crate::quorum::eligibility::FirstSight;

#[derive(Clone, Copy)]
pub(super) struct Stall {
    /// From when a new connection to the same server is the better one.
    pub(super) replace_from: Instant,
    /// When the node is next reported as down.
    pub(super) down_at: Instant,
}

impl Connection {
    pub(super) fn begin_stall(&mut self, now: Instant) {
        let why = self.liveness.explain(self.liveness.timed_out());
        let mut replace_from = now;
        if let Channel::Batched(batched) = &mut self.channel {
            replace_from = self.liveness.commit_due(batched.oldest_sent()).max(now);
            for id in batched.withdraw_admin() {
                self.reply(id, Reply::NotSent(why.clone()));
            }
        }
        let down_at = now.after(self.connect_timeout());
        self.stall = Some(Stall {
            replace_from,
            down_at,
        });
        self.redial_at = Some(replace_from);
        self.backoff.reset();
        self.backoff.on_attempt(now);
        self.fail_awaited(&why);
        self.last_fault = why.clone();
        self.events
            .extend([Event::Silent, Event::Disconnected(why), Event::Stalled]);
    }

    /// Fails the requests that callers wait for.
    pub(super) fn fail_awaited(&mut self, why: &Fault) {
        for id in self.awaited.fail(why) {
            self.reply(id, Reply::Failed(why.clone()));
        }
    }

    /// The server has answered after all. Tells the engine again what it has forgotten about the connection.
    pub(super) fn end_stall(&mut self, now: Instant) {
        (self.stall, self.redial_at, self.down) = (None, None, false);
        if !self.address_check.is_checking() {
            self.close_probes();
        }
        if let Some((mut identity, read_at)) = self.identity.clone() {
            let must_mark = identity.is_provisional && self.takes_locks;
            if !identity.is_provisional {
                identity.data_age += now.since(read_at);
                identity.founded += now.since(read_at);
                identity.first_sight = FirstSight::Marked;
            }
            self.events.push_back(if must_mark {
                Event::Identifying
            } else {
                Event::Ready(identity.into())
            });
        }
        self.events
            .extend(self.subscriptions.confirmed().map(Event::Subscribed));
        self.send_admin_queue(now);
    }
}
