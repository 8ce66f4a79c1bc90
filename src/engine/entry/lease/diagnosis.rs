//! Works out why a lease was lost, for the log and for the holder. No decision depends on it.

use std::time::Duration;

use super::Lease;
use crate::clock::Instant;
use crate::engine::common::CommonState;
use crate::error::{Loss, LossCause, Observed};
use crate::proto::{Fault, FaultKind};

/// What has happened on the client's side since the lease was last renewed.
pub(super) struct Delays {
    /// When the lease was last attended to. A timer that was set for an earlier time is late only from then on.
    attended: Instant,
    /// By how much the lease's timers were late, in total.
    lateness: Duration,
    /// By how much gains of the nodes' clocks have shortened the lease.
    cut: Duration,
    /// Whether the holder has asked for an extension.
    was_requested: bool,
}

impl Delays {
    pub(super) fn none(now: Instant) -> Self {
        Delays {
            attended: now,
            lateness: Duration::ZERO,
            cut: Duration::ZERO,
            was_requested: false,
        }
    }

    pub(super) fn on_cut(&mut self, span: Duration) {
        self.cut = self.cut.saturating_add(span);
    }
}

impl Lease {
    pub(crate) fn on_extension_requested(&mut self) {
        self.delays.was_requested = true;
    }

    /// Records how late the lease's timer is. A pause that lasts to the deadline delays at least the timer of the last
    /// chance, even if an extension was in flight when it began.
    pub(super) fn measure_lateness(&mut self, now: Instant) {
        let due = self.outage.due(&self.schedule).unwrap_or(Instant::FAR);
        let due = due.min(self.schedule.due()).max(self.delays.attended);
        self.delays.lateness += now.since(due);
        self.delays.attended = self.delays.attended.max(now);
    }

    /// Why the hold has ended with `loss`. `is_found_here` says whether this lease's own timer or replies have shown it.
    pub(super) fn explain(
        &mut self,
        loss: Loss,
        is_found_here: bool,
        common: &mut CommonState,
        now: Instant,
    ) -> LossCause {
        let now = common.latest(now);
        let observed = match loss {
            Loss::Expired if self.deadline() <= now => self.obstacle(common, now),
            Loss::Deleted | Loss::Taken if is_found_here => {
                common.nodes.explain_missing_key(self.keys_set_at())
            }
            Loss::Expired | Loss::Deleted | Loss::Taken => Observed::Set,
            _ => Observed::Plain(loss),
        };
        observed.into()
    }

    /// Why the lock is lost, or else why it has not been extended.
    pub(crate) fn diagnose(&mut self, common: &mut CommonState, now: Instant) -> LossCause {
        match self.hold.loss() {
            Some(loss) => self.explain(loss, false, common, now),
            None => self.obstacle(common, common.latest(now)).into(),
        }
    }

    /// What has kept the lease from being extended.
    fn obstacle(&mut self, common: &mut CommonState, now: Instant) -> Observed {
        self.measure_lateness(now);
        let (terms, delays) = (&self.hold.spec().terms, &self.delays);
        let (validity, ended) = (terms.timing.max_validity(), self.deadline().min(now));
        if terms.extend_every.is_none() && !delays.was_requested {
            return Observed::NotRequested;
        }
        // The time that an extension has, from when it is due.
        let window = validity.saturating_sub(terms.extend_every.unwrap_or_default());
        let due = self.schedule.valid_until().before(window);
        // A long pause also makes healthy nodes look silent, so it is ruled out first.
        if delays.lateness >= ended.since(due).max(window / 4) / 2 {
            return Observed::Paused(delays.lateness);
        }
        if delays.cut >= window / 2 {
            return Observed::Plain(Loss::Frozen);
        }

        // Weaker evidence is added only until the nodes with a fault leave no quorum.
        let electorate = self.hold.spec().policy.electorate;
        let voters = common.nodes.counted(electorate, None, now);
        let nodes = &common.nodes;
        let mut faults = vec![None; nodes.len()];
        let mut add = |evidence: &dyn Fn(usize) -> Option<Fault>| {
            for (node, fault) in faults.iter_mut().enumerate() {
                *fault = fault.take().or_else(|| evidence(node));
            }
            nodes.blame(&faults)
        };
        // A node without a vote counts only if the key has been ours there without a gap (P7).
        let lacks_vote = |node| {
            let counts = voters.contains(node) || self.presence.relies_on(node, ended);
            (!counts).then(|| nodes.no_vote_reason(node, now))
        };
        let failures = add(&|node| nodes.present_fault(node, now))
            .or_else(|| add(&lacks_vote))
            .or_else(|| add(&|node| nodes.fault_since(node, due)));
        if let Some(failures) = failures {
            return failures;
        }

        // The timer of the last chance is due at least this long before the deadline.
        if delays.lateness >= terms.timing.ttl() / 20 {
            return Observed::Paused(delays.lateness);
        }
        let in_flight = self.extension.as_ref().filter(|it| !it.is_decided());
        let waited = in_flight.map_or(Duration::ZERO, |it| ended.since(it.started()));
        if waited < window / 2 && common.leases > 1 && common.scheduler.was_behind_since(due) {
            return Observed::Overloaded {
                held: common.leases,
            };
        }
        if terms.extend_every.is_none() && waited < terms.timing.extension_timeout() {
            return Observed::NotRequested;
        }
        let is_late = |node| {
            let detail = format!("no reply to the extension within {} ms", waited.as_millis());
            let is_unanswered = in_flight?.unanswered().contains(node);
            is_unanswered.then(|| Fault::new(FaultKind::Overloaded, detail))
        };
        add(&is_late).unwrap_or(Observed::Plain(Loss::Expired))
    }
}
