//! Spreads the key of a lease that nobody will extend to all nodes that answer (P40).
//!
//! The winner of a contested round may have a bare majority, on which one failed node leaves a ticket unconfirmed. The
//! losers roll back a moment later, and an ordinary repair (P7) then sets the key in place of theirs. The holder waits for
//! that, because once a ticket is out, another process may release it, and a key that is set afterwards would stay.

use std::time::Duration;

use tokio::sync::oneshot;

use super::{Lease, Repair};
use crate::clock::Instant;
use crate::engine::parts::Parts;
use crate::engine::wake::answer;
use crate::quorum::NodeSet;

/// The holder waits for this many round trips, or this part of the node timeout if that is longer.
const PATIENCE: u32 = 8;

/// The first pause between two repairs. Each is four times the last, since a dead client's key does not go away.
const FIRST_PAUSE: Duration = Duration::from_millis(2);

pub(super) struct Spread {
    replies: Vec<oneshot::Sender<()>>,
    until: Instant,
    /// The end of the pause after the last repair, while it lasts.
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
    pub(crate) fn start_spread(
        &mut self,
        reply: oneshot::Sender<()>,
        parts: &mut Parts,
        now: Instant,
    ) {
        let timeout = self.hold.spec().terms.timing.node_timeout();
        let patience = (parts.rtt.mean() * PATIENCE).clamp(timeout / PATIENCE, timeout);
        let spread = Spread {
            replies: Vec::new(),
            until: now.after(patience.min(self.deadline().since(now) / 2)),
            resumes: None,
            pause: FIRST_PAUSE,
        };
        self.spread
            .get_or_insert(Box::new(spread))
            .replies
            .push(reply);
        self.poll_spread(parts, now);
    }

    /// Ends the spread if it is complete or out of time, and otherwise schedules the next repair when that is due.
    pub(crate) fn poll_spread(&mut self, parts: &mut Parts, now: Instant) {
        let Some(mut spread) = self.spread.take() else {
            return;
        };
        let statuses = parts.nodes.statuses(now);
        let lacks_key = |node: &usize| !self.is_on(*node) && statuses[*node].state.why().is_none();
        let lacking: NodeSet = parts.nodes.usable(now).iter().filter(lacks_key).collect();
        if lacking.is_empty() || now >= spread.until {
            return;
        }
        spread.resumes.take_if(|resumes| *resumes <= now);
        // A reply that is still on its way may show the key.
        let awaited = self
            .extension
            .as_ref()
            .map_or(self.silent, |extension| extension.unanswered());
        if spread.resumes.is_none()
            && !self.schedule.extending()
            && !lacking.minus(awaited).is_empty()
        {
            spread.resumes = Some(now.after(spread.pause));
            spread.pause *= 4;
            self.repair = Repair::Due;
            self.schedule_repair(parts);
        }
        self.spread = Some(spread);
    }
}
