//! The figures of one library in one case, and their comparison with another's.

use serde::{Deserialize, Serialize};

use crate::case::{Case, Fault};
use crate::history::{Call, History, Kind, Outcome};
use crate::library::Library;
use crate::load::Load;
use crate::rules::Timeline;
use crate::workload::CLIENTS;

/// A call that takes more seconds than this has not recovered.
const SLOW: f64 = 1.0;

/// The figures count from the repair, and ignore votes: the wait after a restart is a cost that rslock does not have.
#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize)]
pub struct Score {
    pub second_holders: usize,
    pub lost_locks: usize,
    /// Acquisitions that failed while a majority of the servers was up.
    pub failed_calls: usize,
    /// rslock has none, because it has one error for a held lock and for an outage.
    pub false_refusals: Option<usize>,
    /// The seconds from the repair to the end of the last acquisition that failed or was slow.
    pub recovery: f64,
    /// The seconds from the repair until a try gets a free lock.
    pub first_grant: f64,
    /// Sentinel and Cluster have none, because they send all libraries to the same address.
    pub connections: Option<usize>,
    /// Measured only if the library has healthy nodes to itself.
    pub load: Load,
}

impl Score {
    pub fn new(
        case: &Case,
        timeline: &Timeline,
        library: Library,
        history: &History,
        connections: usize,
    ) -> Self {
        let fault = &timeline.fault;
        let met_outage =
            |call: &Call| case.stops_majority() && call.start < fault.end && call.end > fault.start;
        let slow = history.calls.iter().filter(|call| {
            matches!(call.kind, Kind::Try | Kind::Race | Kind::Wait) && call.end - call.start > SLOW
        });
        // A waiter that polls can be unlucky on healthy nodes too. That is no outage while others get the lock.
        let stuck = slow.filter(|call| {
            let lately = call.end - SLOW..call.end;
            !history
                .holds
                .iter()
                .any(|hold| lately.contains(&hold.start) && hold.lock == call.lock)
        });
        let grants = history.calls.iter().filter(|call| {
            call.kind == Kind::Try && call.outcome == Outcome::Done && call.end > fault.end
        });
        Self {
            second_holders: history.second_holders().count(),
            lost_locks: history.losses().count(),
            failed_calls: history.failures().filter(|call| !met_outage(call)).count(),
            false_refusals: (library != Library::Rslock).then(|| history.false_refusals().count()),
            recovery: history
                .failures()
                .chain(stuck)
                .map(|call| call.end - fault.end)
                .fold(0.0, f64::max),
            first_grant: grants.map(|call| call.end).fold(timeline.end, f64::min) - fault.end,
            connections: (!case.route.has_witnesses()).then_some(connections),
            load: Load::default(),
        }
    }

    /// Adds the counts, and keeps the longer times.
    pub fn merge(self, other: Self) -> Self {
        Self {
            second_holders: self.second_holders + other.second_holders,
            lost_locks: self.lost_locks + other.lost_locks,
            failed_calls: self.failed_calls + other.failed_calls,
            false_refusals: [self.false_refusals, other.false_refusals]
                .into_iter()
                .sum(),
            recovery: self.recovery.max(other.recovery),
            first_grant: self.first_grant.max(other.first_grant),
            connections: [self.connections, other.connections].into_iter().sum(),
            load: self.load,
        }
    }

    /// The figures in which callers fare worse than with `other`, beyond the tolerances in `README.md`.
    pub fn worse_than(&self, other: &Self, case: &Case) -> Vec<String> {
        // Behind a late address, chance decides whether the challenger moves up to 3 s before the holders, or after them.
        let chance_grants = if case.fault == Fault::LateAddress {
            12
        } else {
            3
        };
        let counts = [
            (
                "second holders",
                self.second_holders,
                other.second_holders,
                chance_grants,
            ),
            ("lost locks", self.lost_locks, other.lost_locks, 1),
            ("failed calls", self.failed_calls, other.failed_calls, 20),
        ];
        let mut worse: Vec<_> = counts
            .into_iter()
            .filter(|(_, ours, theirs, tolerance)| *ours > theirs + tolerance)
            .map(|(name, ours, theirs, _)| format!("{ours} {name} against {theirs}"))
            .collect();
        if self.recovery > other.recovery + 1.0 {
            worse.push(format!(
                "recovery in {:.1} s against {:.1} s",
                self.recovery, other.recovery
            ));
        }
        worse
    }

    /// The figures that break rule 5. Where the only node restarts or is replaced, the wait for its vote is an accepted
    /// price, which rule 3 limits.
    pub fn regressions(&self, released: &Self, case: &Case) -> Vec<String> {
        let mut allowed = *released;
        if case.has_one_address() && case.wait_for_votes() > 0.0 {
            (allowed.failed_calls, allowed.recovery) = (self.failed_calls, self.recovery);
        }
        self.worse_than(&allowed, case)
    }

    pub fn excess_connections(&self, released: &Self, case: &Case) -> Option<String> {
        let (ours, theirs) = (self.connections?, released.connections?);
        let tolerance = if case.fault == Fault::Healthy {
            theirs / 10
        } else {
            // To be back within 3 s, a client must try a faulty node about every 2 s.
            theirs / 4 + CLIENTS * case.faulty * (case.seconds / 2.0).ceil() as usize
        };
        (ours > theirs + tolerance).then(|| format!("{ours} connections against {theirs}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_wait_of_one_node_is_no_regression() {
        let today = Score {
            failed_calls: 200,
            recovery: 11.0,
            lost_locks: 2,
            ..Score::default()
        };
        let cases = crate::case::all(1);
        for (name, figures) in [("wipe-1of1", 1), ("hang-1of1", 3), ("wipe-2of3", 3)] {
            let case = cases.iter().find(|case| case.name.starts_with(name));
            let regressions = today.regressions(&Score::default(), case.unwrap());
            assert_eq!(regressions.len(), figures, "{name}: {regressions:?}");
        }
    }
}
