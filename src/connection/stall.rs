//! A connection that has been silent for so long that callers stop waiting for it.
//!
//! The server may only be slow, so the connection stays open. Releases still go to it, behind the grants that they
//! roll back (P3). So do extensions, whose replies count whenever they come (P7).
//! To the engine a stall looks like a
//! reconnect, which ends when the server answers or a probe takes over.

use std::collections::hash_map::Entry;

use super::Connection;
use super::channel::Channel;
use crate::clock::Instant;
use crate::hash::FastMap;
use crate::proto::{Event, Fault, Reply, RequestId};
use crate::quorum::eligibility::FirstSight;

#[derive(Clone, Copy)]
pub(super) struct Stall {
    /// From when a new connection to the same server is the better one.
    pub(super) replace_from: Instant,
    /// When the node is next reported as down.
    pub(super) down_at: Instant,
}

/// The unanswered requests, other than extensions. A stall fails them although they stay in flight, and this type
/// ensures that the engine still gets exactly one reply for each.
#[derive(Default)]
pub(super) struct Awaited(FastMap<RequestId, Status>);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Status {
    Request,
    Release,
    /// A release that was written to a stalled connection, and is repeated on the next.
    RepeatedRelease,
    /// A failure has been queued beside the channel's own reply. The first of the two is passed on.
    Failing,
    Answered,
}

impl Awaited {
    pub(super) fn insert(&mut self, id: RequestId, is_release: bool) {
        self.0.insert(
            id,
            if is_release {
                Status::Release
            } else {
                Status::Request
            },
        );
    }

    pub(super) fn on_repeated(&mut self, id: RequestId) {
        if let Some(status @ Status::Release) = self.0.get_mut(&id) {
            *status = Status::RepeatedRelease;
        }
    }

    /// Returns the event, unless it is the second reply to a request.
    pub(super) fn filter(&mut self, mut event: Event) -> Option<Event> {
        if let Event::Reply { id, reply } = &mut event
            && let Entry::Occupied(entry) = self.0.entry(*id)
        {
            match (entry.remove(), reply) {
                (Status::Answered, _) => return None,
                (Status::Failing, _) => drop(self.0.insert(*id, Status::Answered)),
                // The first copy may have deleted the key, so the second's result does not show that the lock was lost.
                (Status::RepeatedRelease, Reply::Released { deleted, .. }) => *deleted = true,
                (Status::RepeatedRelease, reply @ Reply::Superseded) => {
                    *reply = Reply::Released {
                        deleted: true,
                        listeners: 0,
                    }
                }
                _ => {}
            }
        }
        Some(event)
    }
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

    /// Fails the requests that callers wait for. If the connection may only have been dropped while it was idle, the
    /// next one will soon confirm the releases, so their callers keep waiting.
    pub(super) fn fail_awaited(&mut self, why: &Fault) {
        let fails = |status: Status| match status {
            Status::Request => true,
            Status::Release | Status::RepeatedRelease => !why.is_after_idle(),
            Status::Failing | Status::Answered => false,
        };
        let failed = self.awaited.0.iter().filter(|(_, status)| fails(**status));
        let mut ids: Vec<_> = failed.map(|(id, _)| *id).collect();
        // The simulation needs a repeatable order.
        ids.sort_unstable();
        for id in ids {
            self.awaited.0.insert(id, Status::Failing);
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
                Event::Ready(identity)
            });
        }
        self.events
            .extend(self.subscriptions.confirmed().map(Event::Subscribed));
        self.send_admin_queue(now);
    }
}
