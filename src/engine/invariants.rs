//! The facts on which the transitions rely. Debug builds with the feature `test-util`, which all our tests have, check
//! them after each step of the client.
//!
//! Once a step has ended, only a timer, a reply or the scheduler moves a lock on. If a transition has arranged for none
//! of them, the symptom comes much later and only with more callers: a try blocks, or two sets deadlock. The check finds
//! the faulty step instead, in every test that takes it.

use super::common::Due;
use super::entry::{LockEntry, State};
use super::id::{LockId, WaiterId};
use super::{Engine, broken};
use crate::clock::Instant;

/// The check takes quadratic time, and applications' tests may run it too. So it skips a step at which the client
/// has more callers or more entries than this.
const MOST_CHECKED: usize = 64;

impl Engine {
    /// Panics if the step that has just ended has broken an invariant.
    pub(crate) fn check_invariants(&self) {
        let callers = self.common.waiters.len();
        // The timers of the passed deadlines have fired, and the next steps handle them.
        if callers.max(self.table.len()) > MOST_CHECKED || !self.passed_deadlines.is_empty() {
            return;
        }
        let mut queued = 0;
        for (id, entry) in self.table.iter() {
            self.check_entry(id, entry);
            for caller in entry.queue.iter(&self.common.waiters) {
                self.check_caller(caller, entry);
                queued += 1;
            }
        }
        require(queued == callers, "each caller is in one entry's queue");
    }

    fn check_entry(&self, id: LockId, entry: &LockEntry) {
        match entry.state {
            State::Free => require(entry.queue.first().is_none(), "a free entry has no caller"),
            State::Ready(_) => require(
                self.common.scheduler.rounds().any(|lock| lock == id),
                "the scheduler has each round that waits for capacity",
            ),
            State::Waiting(_) | State::Acquiring(_) | State::Held(_) => {}
        }
        // The expiry of an unused `Waiting` is left out. A reader's release can create one in a main entry that is in
        // use, and that entry's next transition sets the timer.
        require(
            self.has_timer(Due::Lock(id), entry.state_due()),
            "each lease, round and sleep has a timer",
        );
    }

    /// A caller's limit is its next attempt, or else the end of its wait. The next round answers the first caller and
    /// the overdue ones. Any other caller without a timer would wait for another caller's whole hold.
    fn check_caller(&self, id: WaiterId, entry: &LockEntry) {
        let Some(caller) = self.common.waiters.get(id) else {
            return broken("a queue lists only pending waiters");
        };
        let limit = caller.next_attempt().unwrap_or(caller.deadline);
        let has_round = entry.lease().is_none()
            && (entry.queue.first() == Some(id) || entry.overdue.contains(&id));
        require(
            has_round || self.has_timer(Due::Waiter(id), limit),
            "a timer or a round applies each caller's limits",
        );
    }

    fn has_timer(&self, due: Due, by: Instant) -> bool {
        by >= Instant::FAR || self.common.timers.fires_by(by, &due)
    }
}

#[track_caller]
fn require(holds: bool, invariant: &str) {
    if !holds {
        broken(invariant);
    }
}
