//! Spreads the key of a lease to all nodes that answer (P34, P40).
//!
//! The winner of a contested round may have a bare majority, from which one failed node takes the quorum. The losers
//! roll back a moment later, and an ordinary repair (P7) then sets the key in place of theirs. A holder that detaches
//! waits for that, because once a ticket is out, another process may release it, and a key that is set afterwards would
//! stay.

use std::time::Duration;

use tokio::sync::oneshot;

use super::{Lease, Repair};
use crate::clock::Instant;
use crate::engine::common::CommonState;
use crate::engine::id::LockId;
use crate::engine::wake::answer;
use crate::quorum::NodeSet;

/// The holder waits for this many round trips, or this part of the node timeout if that is longer.
const SPREAD_TRIPS: u32 = 8;

/// The first pause between two repairs. Each is four times the last, since a dead client's key does not go away.
const FIRST_PAUSE: Duration = Duration::from_millis(2);

pub(super) struct Spread {
    replies: Vec<oneshot::Sender<()>>,
    until: Instant,
    /// The end of the pause before the next repair, while it lasts.
    resumes: Option<Instant>,
    pause: Duration,
}

impl Spread {
    pub(super) fn due(&self) -> Instant {
        self.resumes.unwrap_or(Instant::FAR).min(self.until)
    }
}

impl Drop for Spread {
    fn drop(&mut self) {
        self.replies.drain(..).for_each(|reply| answer(reply, ()));
    }
}

impl Lease {
    /// Spreads the key at once, and then answers `reply`.
    pub(crate) fn start_spread(
        &mut self,
        reply: oneshot::Sender<()>,
        common: &mut CommonState,
        now: Instant,
    ) {
        let awaited = self
            .spread
            .take()
            .filter(|spread| !spread.replies.is_empty());
        let mut spread = awaited.unwrap_or_else(|| self.spread_from(now, common));
        spread.replies.push(reply);
        self.spread = Some(spread);
        self.poll_spread(common, now);
    }

    /// Called when a node has refused the round that won the lease. The repair is delayed, so that a short hold pays
    /// nothing for it.
    pub(crate) fn on_contested(&mut self, common: &CommonState, now: Instant) {
        if self.spread.is_none() && !self.attached {
            let delay = self.hold.spec().terms.timing.extension_timeout() / 2;
            self.spread = Some(self.spread_from(now.after(delay), common));
        }
    }

    fn spread_from(&self, start: Instant, common: &CommonState) -> Box<Spread> {
        let timeout = self.hold.spec().terms.timing.node_timeout();
        let spread_limit =
            (common.rtt.mean() * SPREAD_TRIPS).clamp(timeout / SPREAD_TRIPS, timeout);
        Box::new(Spread {
            replies: Vec::new(),
            until: start.after(spread_limit.min(self.deadline().since(start) / 2)),
            resumes: Some(start),
            pause: FIRST_PAUSE,
        })
    }

    /// Ends the spread if it is complete or out of time, and otherwise schedules the next repair when that is due.
    pub(crate) fn poll_spread(&mut self, common: &mut CommonState, now: Instant) {
        // Unless the holder waits for the result, nothing needs to be looked at during a pause.
        let is_due = |spread: &mut Box<Spread>| {
            !spread.replies.is_empty() || spread.resumes.is_none() || spread.due() <= now
        };
        let Some(mut spread) = self.spread.take_if(is_due) else {
            return;
        };
        let statuses = common.nodes.statuses(now);
        let lacks_key = |node: &usize| !self.is_on(*node) && statuses[*node].state.why().is_none();
        let lacking: NodeSet = common.nodes.usable(now).iter().filter(lacks_key).collect();
        if lacking.is_empty() || now >= spread.until {
            return;
        }
        spread.resumes.take_if(|resumes| *resumes <= now);
        // A reply that is still on its way may show the key.
        let awaited = self.awaited_nodes();
        if spread.resumes.is_none()
            && !self.schedule.is_extension_scheduled()
            && !lacking.minus(awaited).is_empty()
        {
            spread.resumes = Some(now.after(spread.pause));
            spread.pause *= 4;
            self.repair = Repair::Due;
            self.schedule_repair(common);
        }
        self.spread = Some(spread);
    }

    /// Extends the key on the nodes that have missed an extension, for a holder that leaves its lock taken. The write
    /// that follows only shortens keys, so theirs would otherwise end before the minimum hold time.
    pub(crate) fn extend_short_keys(&self, common: &mut CommonState, now: Instant) {
        let needed = self.schedule.valid_until();
        let timing = self.hold.spec().terms.timing;
        let timing = timing.with_validity(needed.since(now), common.config.drift);
        let nodes = common.nodes.usable(now).and(self.touched_nodes());
        // A request in flight need not be repeated, unless it is itself too short.
        let covered = match &self.extension {
            Some(extension) if extension.until() < needed => NodeSet::EMPTY,
            _ => self.awaited_nodes(),
        };
        for node in nodes.minus(covered).iter() {
            if !self.presence.relies_on(node, needed) {
                let id = common.outbox.new_id(LockId::NONE);
                common.outbox.send(node, id, self.extend(timing, false));
            }
        }
    }

    /// The nodes that have yet to answer the latest extension, or else the grant.
    fn awaited_nodes(&self) -> NodeSet {
        let extension = self.extension.as_ref();
        extension.map_or(self.unanswered, |extension| extension.unanswered())
    }
}
