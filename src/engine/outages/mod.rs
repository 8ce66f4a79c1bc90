//! Decides whether the client is in an *outage*, a time in which no quorum can grant, and publishes that for the calls
//! that fail open. No decision of the engine depends on it, and a client without such calls runs none of this.
//!
//! There are two kinds of evidence, and either one suffices:
//!
//! | module | the outage begins when | and ends when |
//! |---|---|---|
//! | [`absences`] | too many nodes are down, silent or without a vote | enough of them are back |
//! | [`failed_rounds`] | connected nodes refuse writes, or keep answering too late | a quorum answers a round, or the evidence is old |
//!
//! Only a write shows that the second kind is over. So a caller that goes on without its lock leaves a try behind,
//! which nobody waits for. A client makes one such try in each `node_timeout` at most, and none while it has no callers.
//! With the defaults, 1,000 clients thus send a failing node up to 2,000 rounds a second, over the connections that they
//! have, and never more than their calls would cost a healthy one.
//!
//! That verdict is the fast path. A call that the nodes fail in any other way goes on by itself, once it [`stalls`].

use std::sync::Arc;
use std::time::Duration;

use self::absences::Absences;
use self::failed_rounds::FailedRounds;
use self::stalls::Stalls;
use super::common::CommonState;
use super::entry::Refusal;
use super::health::{Health, HealthSignal, ProgressWatch, RoundOutcome};
use super::log_event::LogEvent;
use super::meters::Meter;
use super::spec::Spec;
use super::table::LockTable;
use crate::clock::Instant;
use crate::error::{Failures, Printable, Vote};

mod absences;
mod failed_rounds;
mod stalls;

/// The interval between the warnings of one outage.
const WARN_EVERY: Duration = Duration::from_secs(60);

/// The shortest interval between the warnings of two outages, so that nodes that flap cannot flood the log.
const WARN_AGAIN_AFTER: Duration = Duration::from_secs(1);

/// Slow nodes stall some calls and grant others. So they have recovered only if no call has stalled for this time.
const RECOVERED_AFTER: Duration = Duration::from_secs(10);

pub(super) struct Outages {
    signal: Arc<HealthSignal>,
    absences: Absences,
    rounds: FailedRounds,
    stalls: Stalls,
    /// When a call last stalled, until the nodes have recovered.
    stalled_at: Option<Instant>,
    /// The votes of the latest round that failed, and its end.
    last_failure: Option<(Box<[Vote]>, Instant)>,
    /// The nodes' faults when the latest outage began.
    cause: String,
    next_try: Instant,
    warned_at: Option<Instant>,
    /// Whether a warning has been logged since the last recovery.
    has_warned: bool,
    /// The runs without a lock since the last recovery that was logged.
    runs: u64,
}

impl Outages {
    pub(super) fn new(signal: Arc<HealthSignal>, common: &mut CommonState, now: Instant) -> Self {
        common.outcomes = Some(Vec::new());
        Outages {
            signal,
            absences: Absences::new(common, now),
            rounds: FailedRounds::default(),
            stalls: Stalls::new(common),
            stalled_at: None,
            last_failure: None,
            cause: String::new(),
            next_try: now,
            warned_at: None,
            has_warned: false,
            runs: 0,
        }
    }

    pub(super) fn watch(&mut self, watch: ProgressWatch, now: Instant) {
        self.stalls.watch(watch, now);
    }

    /// Publishes the verdict. This is the end of a step, so every reply that has arrived has been read.
    pub(super) fn publish(&mut self, table: &LockTable, common: &mut CommonState, now: Instant) {
        for outcome in common.outcomes.iter().flatten() {
            self.rounds
                .note(outcome, self.absences.failed(), common, now);
        }
        for outcome in common.outcomes.get_or_insert_default().drain(..) {
            match outcome {
                RoundOutcome::Answered => {
                    _ = self
                        .stalled_at
                        .take_if(|at| now.since(*at) >= RECOVERED_AFTER)
                }
                RoundOutcome::Failed { votes, .. } => self.last_failure = Some((votes, now)),
            }
        }
        self.rounds.expire(now);
        let was_outage = self.signal.get() == Health::Outage;
        let health = match self.absences.judge(common, now) {
            // The callers get `Rejected`, since only a change of the settings helps.
            _ if common.nodes.is_rejected() => Health::Available,
            _ if self.rounds.cause().is_some() => Health::Outage,
            // An attempt to reconnect does not end an outage, or callers would wait for each one.
            Health::Unknown if was_outage => Health::Outage,
            health => health,
        };
        if health == Health::Outage && !was_outage {
            self.update_cause(common, now);
        }
        self.signal.set(health);
        if self.stalls.check(health, table, common, now) {
            self.stalled_at = Some(now);
        }
        let has_recovered = health == Health::Available
            && self.stalled_at.is_none()
            && !self.rounds.is_unresolved()
            && !common.nodes.is_rejected();
        if has_recovered && std::mem::take(&mut self.has_warned) {
            let runs = std::mem::take(&mut self.runs);
            common.outbox.log(LogEvent::LockingResumed { runs });
        }
    }

    /// Keeps the earlier cause if the outage has just ended.
    fn update_cause(&mut self, common: &mut CommonState, now: Instant) {
        if let Some(votes) = self.rounds.cause() {
            self.cause = describe(votes, common);
        } else if !common.quorum.reached_by(absences::present(common, now)) {
            self.cause = describe(Refusal::no_quorum(&mut common.nodes, now).votes(), common);
        }
    }

    /// Says why a call for this lock has stalled: rounds have just failed, or else they have waited for slow nodes.
    fn describe_stall(&self, spec: &Spec, common: &CommonState, now: Instant) -> String {
        let has_fault =
            |votes: &[Vote]| votes.iter().filter_map(Vote::fault).count() > common.quorum.spare();
        let why = match &self.last_failure {
            Some((votes, at)) if now.since(*at) < common.config.patience && has_fault(votes) => {
                describe(votes, common)
            }
            _ => format!(
                "the servers take {:.0?} to answer; run `quorumlock check`",
                common.scheduler.latency()
            ),
        };
        format!(
            "lock {} has shown neither a grant nor a holder: {why}",
            Printable(spec.resource())
        )
    }

    /// Counts and logs a run without a lock. Returns whether its try is to be made.
    pub(super) fn on_unlocked_run(
        &mut self,
        spec: &Spec,
        common: &mut CommonState,
        now: Instant,
    ) -> bool {
        common.outbox.count(Meter::UnlockedRun);
        self.runs += 1;
        let interval = if self.has_warned {
            WARN_EVERY
        } else {
            WARN_AGAIN_AFTER
        };
        if self.warned_at.is_none_or(|at| now.since(at) >= interval) {
            (self.warned_at, self.has_warned) = (Some(now), true);
            if self.stalled_at.is_some() {
                self.cause = self.describe_stall(spec, common, now);
            }
            // An outage is the better explanation, if there is one.
            self.update_cause(common, now);
            let (cause, runs) = (self.cause.clone(), self.runs);
            common.outbox.log(LogEvent::Unlocked { cause, runs });
        }
        let is_due = now >= self.next_try;
        if is_due {
            self.next_try = now.after(common.config.node_timeout);
        }
        is_due
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        let times = [
            self.absences.next_tick(),
            self.rounds.expires(),
            self.stalls.next_check(),
        ];
        times.into_iter().flatten().min()
    }
}

impl Drop for Outages {
    /// Sends the waiting callers back to the engine, where they learn that it has ended.
    fn drop(&mut self) {
        self.signal.set(Health::Available);
    }
}

/// Names the nodes that have failed, with their faults and a remedy.
pub(super) fn describe(votes: &[Vote], common: &CommonState) -> String {
    let nodes = common.config.names.iter().zip(votes);
    let failed = nodes.filter_map(|(name, vote)| match vote {
        Vote::Failed(fault) => Some((&**name, fault)),
        _ => None,
    });
    let failures = Failures::new(failed, common.quorum.nodes(), common.quorum.needed());
    if failures.missing() == 0 {
        return "too few nodes stored a fencing token: run `quorumlock check`".to_owned();
    }
    failures.to_string()
}

/// The resolution at which silence is timed. A timer that fires later than this shows that the process was paused.
fn tick(common: &CommonState) -> Duration {
    common.config.node_timeout / 8
}
