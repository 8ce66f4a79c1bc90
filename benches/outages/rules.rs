//! Judges one library's history by the rules in `README.md`.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::case::{Case, Fault, Scene, Setting};
use crate::history::{Call, History, Hold, Kind, Outcome};
use crate::workload::TURNS;

/// The longest outage that loses no lock: 0.55 times the TTL.
pub const SURVIVABLE: f64 = 5.5;
const RECOVERY: f64 = 3.0;
/// No connection breaks when an address moves late, so a client needs a probe to notice, and then restores its keys.
const LATE_ADDRESS_RECOVERY: f64 = 5.0;
/// Half of `node_timeout`. A faster answer has not waited for a silent node.
pub const PROMPT: f64 = 0.25;
/// How long clients go on after a voting majority is back. A key that was left behind expires within that time.
const AFTERMATH: f64 = 14.0;

/// The evidence against each rule that was broken.
pub type Breaches = BTreeMap<String, Vec<String>>;

#[derive(Clone, Debug)]
pub struct Timeline {
    pub fault: Range<f64>,
    /// From here on, everything must work again.
    pub due: f64,
    pub end: f64,
}

impl Timeline {
    pub fn new(case: &Case, fault: Range<f64>) -> Self {
        let voting = fault.end + case.wait_for_votes();
        let recovery = if case.fault == Fault::LateAddress {
            LATE_ADDRESS_RECOVERY
        } else {
            RECOVERY
        };
        Self {
            fault,
            due: voting + recovery,
            end: voting + AFTERMATH,
        }
    }

    pub fn length(&self) -> f64 {
        self.fault.end - self.fault.start
    }

    fn is_troubled(&self, time: f64) -> bool {
        (self.fault.start..self.due).contains(&time)
    }

    pub fn describe(&self, call: &Call) -> String {
        let (start, end) = (call.start - self.fault.start, call.end - self.fault.start);
        let outcome = match &call.outcome {
            Outcome::Done => "succeeded".to_owned(),
            Outcome::Pending => "had not returned".to_owned(),
            Outcome::Contended(error) => format!("was contended: {error}"),
            Outcome::Failed(error) => format!("failed: {error}"),
        };
        format!(
            "{start:.3} to {end:.3} s: {:?} of {} {outcome}",
            call.kind, call.lock
        )
        .replace('\n', " ")
    }
}

/// The rule that a lost lock or a failed job breaks, unless the case excuses it.
pub fn rule_for_holders(case: &Case) -> &'static str {
    if case.stops_majority() {
        "rule 2"
    } else {
        rule_for_callers(case)
    }
}

/// The rule that a failed call or a blocked lock breaks, unless the case excuses it.
pub fn rule_for_callers(case: &Case) -> &'static str {
    if case.fault.moves_clocks() {
        "rule 6"
    } else if case.stops_majority() {
        "rule 3"
    } else {
        "rule 1"
    }
}

pub fn judge(case: &Case, timeline: &Timeline, history: &History) -> Breaches {
    let mut judge = Judge {
        case,
        timeline,
        history,
        breaches: Breaches::new(),
    };
    judge.exclusion();
    judge.losses();
    judge.calls();
    judge.answers();
    judge.breaches
}

struct Judge<'a> {
    case: &'a Case,
    timeline: &'a Timeline,
    history: &'a History,
    breaches: Breaches,
}

impl Judge<'_> {
    /// Whether nodes vote although they have forgotten locks, so that second holders are expected.
    fn is_unguarded(&self) -> bool {
        self.case.setting == Setting::Off && self.case.fault.loses_data()
    }

    fn exclusion(&mut self) {
        if self.is_unguarded() {
            return;
        }
        for hold in self.history.second_holders() {
            self.report_hold("rule 0, a second holder", hold, hold.start);
        }
    }

    fn losses(&mut self) {
        let is_survivable = self.case.seconds <= SURVIVABLE
            && !self.case.fault.loses_data()
            && self.case.scene != Scene::CutOff;
        for hold in self.history.losses() {
            if hold.end < self.timeline.fault.start - PROMPT {
                self.report_hold("rule 1, a lost lock", hold, hold.end);
            } else if is_survivable || !self.case.stops_majority() {
                let rule = rule_for_holders(self.case);
                self.report_hold(&format!("{rule}, a lost lock"), hold, hold.end);
            }
        }
    }

    fn calls(&mut self) {
        let rule = rule_for_callers(self.case);
        let history = self.history;
        let other_errors = history.calls.iter().filter(|call| {
            !matches!(call.kind, Kind::Try | Kind::Wait)
                && matches!(call.outcome, Outcome::Failed(_))
        });
        let refusals = history
            .failures()
            .filter(|call| call.kind != Kind::Race || call.is_contended());
        for call in refusals.chain(other_errors) {
            if !self.is_excused(call) {
                self.report(&format!("{rule}, a failed call"), call);
            }
        }
        for call in &history.calls {
            if self.is_blocked(call) {
                self.report(&format!("{rule}, a blocked call"), call);
            }
            if self.is_refused_by_leftovers(call) && !self.is_excused(call) {
                self.report(&format!("{rule}, a lost lock stays blocked"), call);
            }
        }
    }

    fn answers(&mut self) {
        for call in self.history.false_refusals() {
            self.report("rule 4, a free lock was contended", call);
        }
        // The emptied majority grants such a try. If the holders use other addresses, their key on the remaining node
        // vetoes it (P42), and the try repeats its request first. The alternative to that late refusal is a second holder.
        if self.is_unguarded() {
            return;
        }
        for call in &self.history.calls {
            let is_slow = call.kind == Kind::Challenge
                && call.is_contended()
                && call.end - call.start > PROMPT;
            let met_outage = self.case.stops_majority() && self.timeline.is_troubled(call.start);
            if is_slow
                && !met_outage
                && !self.is_excused(call)
                && self.history.is_held(&call.lock, call.start, call.end)
            {
                self.report("rule 4, a slow answer for a held lock", call);
            }
        }
    }

    /// Whether the call ended while no voting majority was there, or in the time allowed for the recovery.
    fn is_excused(&self, call: &Call) -> bool {
        // A server that only closes its connections is never away, so that excuses only the calls in flight.
        let came_later =
            self.case.fault == Fault::Disconnect && call.start > self.timeline.fault.end;
        self.case.stops_majority() && self.timeline.is_troubled(call.end) && !came_later
    }

    /// Whether the call took longer than a recovery may. A waiter also has to let the others take their turns.
    fn is_blocked(&self, call: &Call) -> bool {
        let turns = if call.kind == Kind::Wait { TURNS } else { 0.0 };
        let met_outage = self.case.stops_majority() && call.end > self.timeline.fault.start;
        let due = if met_outage { self.timeline.due } else { 0.0 };
        call.end > due.max(call.start + RECOVERY) + turns
    }

    /// Whether a lock was refused although its holder had lost it, and had had the time to remove its keys.
    fn is_refused_by_leftovers(&self, call: &Call) -> bool {
        let is_rival = |other: &Call| {
            let overlaps = other.start < call.end && call.start < other.end + PROMPT;
            overlaps && other.lock == call.lock && other.kind != call.kind
        };
        call.is_contended()
            && self
                .history
                .losses()
                .any(|hold| hold.lock == call.lock && hold.end + PROMPT < call.start)
            && !self.history.calls.iter().any(is_rival)
    }

    fn report(&mut self, rule: &str, call: &Call) {
        self.breaches
            .entry(rule.to_owned())
            .or_default()
            .push(self.timeline.describe(call));
    }

    fn report_hold(&mut self, rule: &str, hold: &Hold, time: f64) {
        let event = hold.loss.as_deref().unwrap_or("granted while it was held");
        let evidence = format!(
            "{:.3} s: {}: {event}",
            time - self.timeline.fault.start,
            hold.lock
        );
        self.breaches
            .entry(rule.to_owned())
            .or_default()
            .push(evidence);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The rules that are broken if the case's fault lasts from 10 to 15 s.
    fn broken(name: &str, calls: Vec<Call>, holds: Vec<Hold>) -> Vec<String> {
        let case = crate::case::all(1)
            .into_iter()
            .find(|case| case.name.starts_with(name))
            .unwrap();
        let history = History {
            calls,
            holds,
            lag: 0.0,
        };
        judge(&case, &Timeline::new(&case, 10.0..15.0), &history)
            .into_keys()
            .collect()
    }

    fn call(kind: Kind, Range { start, end }: Range<f64>, outcome: Outcome) -> Call {
        Call {
            kind,
            lock: String::new(),
            start,
            end,
            outcome,
        }
    }

    fn hold(Range { start, end }: Range<f64>, loss: Option<&str>) -> Hold {
        Hold {
            lock: String::new(),
            start,
            end,
            deadline: end,
            loss: loss.map(str::to_owned),
        }
    }

    #[test]
    fn failure_needs_a_missing_voting_majority() {
        let fails = |name, at| {
            broken(
                name,
                vec![call(Kind::Try, at..at, Outcome::Failed(String::new()))],
                vec![],
            )
        };
        assert_eq!(fails("loss-1of3", 12.0), ["rule 1, a failed call"]);
        for (name, due) in [
            ("loss-2of3", 18.0),
            ("restart-1of1", 30.1),
            ("wipe-1of1", 30.1),
            ("failover-1of1", 30.1),
            ("lateaddress", 32.1),
            ("hang-1of1", 18.0),
            ("restart-2of3", 81.0),
            ("restart-3of3-direct-tls-short-trustaof", 18.0),
            ("wipe-2of3-direct-plain-blip-trustaof", 81.0),
            ("wipe-3of5-proxy-tls-blip-maxttl", 31.0),
            ("switchover-1of1-sentinel", 81.0),
            ("disconnect", 15.0),
        ] {
            assert!(fails(name, due - 0.1).is_empty(), "{name}");
            assert_eq!(fails(name, due + 0.1), ["rule 3, a failed call"], "{name}");
        }
    }

    #[test]
    fn call_that_never_returns_is_blocked() {
        let calls = vec![call(Kind::Wait, 11.0..29.0, Outcome::Pending)];
        assert_eq!(
            broken("hang-1of1", calls, vec![]),
            ["rule 3, a blocked call"]
        );
    }

    #[test]
    fn waiters_get_time_for_their_turns() {
        for (name, kind, limit) in [
            ("lateaddress", Kind::Wait, 32.4),
            ("lateaddress", Kind::Try, 32.1),
            ("failover-1of1", Kind::Wait, 30.4),
        ] {
            let ends = |at| broken(name, vec![call(kind, 14.0..at, Outcome::Done)], vec![]);
            assert!(ends(limit - 0.01).is_empty(), "{name}, {kind:?}");
            assert_eq!(
                ends(limit + 0.01),
                ["rule 3, a blocked call"],
                "{name}, {kind:?}"
            );
        }
    }

    #[test]
    fn outage_excuses_no_false_refusal() {
        let refused = Outcome::Contended(String::new());
        let race = |other| {
            [refused.clone(), other]
                .map(|outcome| call(Kind::Race, 11.0..11.1, outcome))
                .into()
        };
        assert!(broken("loss-2of3", race(Outcome::Done), vec![]).is_empty());
        assert_eq!(
            broken("loss-2of3", race(refused.clone()), vec![]),
            ["rule 4, a free lock was contended"]
        );
    }

    #[test]
    fn short_outage_loses_a_lock_only_with_its_data() {
        let loses = |name| broken(name, vec![], vec![hold(1.0..17.0, Some("expired"))]);
        assert_eq!(loses("restart-2of3"), ["rule 2, a lost lock"]);
        assert_eq!(loses("wipe-2of5"), ["rule 1, a lost lock"]);
        assert!(loses("wipe-2of3").is_empty());
    }

    /// These faults hit every node, and two of them last longer than any outage that a holder must survive.
    #[test]
    fn moved_clocks_excuse_nothing() {
        for name in [
            "smallstep",
            "largestep-3of3",
            "largestep-1of1",
            "stepsinturn",
            "drift",
        ] {
            let tried = |outcome| vec![call(Kind::Try, 11.0..11.1, outcome)];
            let kept = vec![hold(1.0..29.0, None)];
            assert!(
                broken(name, tried(Outcome::Done), kept).is_empty(),
                "{name}"
            );

            let lost = vec![hold(1.0..12.0, Some("expired")), hold(11.0..11.5, None)];
            assert_eq!(
                broken(name, tried(Outcome::Failed(String::new())), lost),
                [
                    "rule 0, a second holder",
                    "rule 6, a failed call",
                    "rule 6, a lost lock"
                ],
                "{name}"
            );
        }
    }

    #[test]
    fn outage_excuses_no_second_holder() {
        let granted = |name, at| {
            broken(
                name,
                vec![],
                vec![hold(1.0..29.0, None), hold(at..at, None)],
            )
        };
        for name in [
            "wipe-1of1",
            "failover-1of1",
            "lateaddress",
            "wipe-2of3",
            "switchover-1of1-sentinel",
        ] {
            assert_eq!(granted(name, 16.0), ["rule 0, a second holder"], "{name}");
        }
    }
}
