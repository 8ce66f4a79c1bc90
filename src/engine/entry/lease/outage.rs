//! When a lease turns to nodes that do not answer: with extensions on silent connections, and with a last reconnect.

use std::time::Duration;

use crate::clock::Instant;
use crate::engine::last_chance::LastChance;
use crate::engine::spec::Terms;
use crate::quorum::Schedule;

/// A silent node gets at most this many extensions of a lease in each TTL.
const SILENT_EXTENSIONS_PER_TTL: u32 = 6;

pub(super) struct OutageTimers {
    /// From when the next extension also goes to the silent nodes.
    ask_silent_at: Instant,
    /// Whether a scheduled extension was last seen to wait for a quorum that answers.
    lacks_quorum: bool,
    /// How long before the deadline the lease has its [`LastChance`], and the deadline for which it has had it.
    last_chance_lead: Duration,
    last_chance_for: Instant,
}

impl OutageTimers {
    pub(super) fn new(terms: &Terms, rtt: Duration, started: Instant) -> Self {
        OutageTimers {
            ask_silent_at: started,
            lacks_quorum: false,
            last_chance_lead: LastChance::lead(terms, rtt),
            last_chance_for: started,
        }
    }

    pub(super) fn due(&self, schedule: &Schedule) -> Option<Instant> {
        let silent = self.lacks_quorum.then_some(self.ask_silent_at);
        silent
            .into_iter()
            .chain(self.last_chance_due(schedule))
            .min()
    }

    pub(super) fn set_lacks_quorum(&mut self, lacks_quorum: bool) {
        self.lacks_quorum = lacks_quorum;
    }

    pub(super) fn may_ask_silent(&self, now: Instant) -> bool {
        now >= self.ask_silent_at
    }

    pub(super) fn on_silent_asked(&mut self, ttl: Duration, now: Instant) {
        self.ask_silent_at = now.after(ttl / SILENT_EXTENSIONS_PER_TTL);
    }

    /// Returns `true` once for each deadline, when it is time for the last reconnect.
    pub(super) fn take_last_chance(&mut self, schedule: &Schedule, now: Instant) -> bool {
        let is_due = self.last_chance_due(schedule).is_some_and(|due| due <= now);
        if is_due {
            self.last_chance_for = schedule.deadline();
        }
        is_due
    }

    fn last_chance_due(&self, schedule: &Schedule) -> Option<Instant> {
        let deadline = schedule.deadline();
        let can_be_saved = schedule.hold_until() != Some(deadline);
        (can_be_saved && self.last_chance_for < deadline)
            .then(|| deadline.before(self.last_chance_lead))
    }
}
