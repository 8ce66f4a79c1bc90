//! What the clients of one library saw. Times are seconds on the process's monotonic clock.

use std::sync::LazyLock;
use std::time::{Duration, Instant};

pub fn now() -> f64 {
    static EPOCH: LazyLock<Instant> = LazyLock::new(Instant::now);
    EPOCH.elapsed().as_secs_f64()
}

pub fn time_until(time: f64) -> Duration {
    Duration::from_secs_f64((time - now()).max(0.0))
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Kind {
    /// A try for a lock that no other client uses.
    Try,
    /// One of several simultaneous tries for a new lock.
    Race,
    Wait,
    /// A try for a holder's lock.
    Challenge,
    /// The same by a client that was opened after the fault.
    Newcomer,
    Release,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    Done,
    Contended(String),
    Failed(String),
    /// The call had not returned when the case ended.
    Pending,
}

#[derive(Clone, Debug)]
pub struct Call {
    pub kind: Kind,
    pub lock: String,
    pub start: f64,
    pub end: f64,
    pub outcome: Outcome,
}

impl Call {
    pub fn is_contended(&self) -> bool {
        matches!(self.outcome, Outcome::Contended(_))
    }

    pub fn is_error(&self) -> bool {
        matches!(self.outcome, Outcome::Contended(_) | Outcome::Failed(_))
    }
}

#[derive(Clone, Debug)]
pub struct Hold {
    pub lock: String,
    pub start: f64,
    /// The release, or the end of the validity. If the library has reported a loss before that, it is the last time at
    /// which the lock was seen to be held, so that an overlap is not due to a late observer.
    pub end: f64,
    /// The end of the validity, as the library last stated it.
    pub deadline: f64,
    pub loss: Option<String>,
}

impl Hold {
    pub fn new(lock: &str, start: f64) -> Self {
        Self {
            lock: lock.to_owned(),
            start,
            end: start,
            deadline: start,
            loss: None,
        }
    }

    /// Records the validity that was left at `time`.
    pub fn observe(&mut self, time: f64, remaining: Duration) {
        if !remaining.is_zero() {
            (self.end, self.deadline) = (time, time + remaining.as_secs_f64());
        } else if time >= self.deadline {
            self.end = self.deadline;
        }
    }
}

#[derive(Debug, Default)]
pub struct History {
    pub calls: Vec<Call>,
    pub holds: Vec<Hold>,
    /// The longest delay of a timer, which tells whether the machine was too busy for a verdict.
    pub lag: f64,
}

impl History {
    /// The holds that began during another hold of their lock.
    pub fn second_holders(&self) -> impl Iterator<Item = &Hold> {
        self.holds
            .iter()
            .filter(|hold| self.is_held(&hold.lock, hold.start, hold.start))
    }

    pub fn losses(&self) -> impl Iterator<Item = &Hold> {
        self.holds.iter().filter(|hold| hold.loss.is_some())
    }

    /// The calls that did not get the answer that healthy nodes give. A race without a winner counts once.
    pub fn failures(&self) -> impl Iterator<Item = &Call> {
        let alone = self
            .calls
            .iter()
            .filter(|call| matches!(call.kind, Kind::Try | Kind::Wait) && call.is_error());
        alone.chain(self.races_where_all(Call::is_error))
    }

    /// The tries for a free lock in which every caller was told that it was contended.
    pub fn false_refusals(&self) -> impl Iterator<Item = &Call> {
        let alone = self
            .calls
            .iter()
            .filter(|call| call.kind == Kind::Try && call.is_contended());
        alone.chain(self.races_where_all(Call::is_contended))
    }

    /// Whether one holder had the lock from before `start` until after `end`.
    pub fn is_held(&self, lock: &str, start: f64, end: f64) -> bool {
        self.holds
            .iter()
            .any(|hold| hold.start < start && end < hold.end && hold.lock == lock)
    }

    /// The call that ended last, of each race whose calls all meet the condition.
    fn races_where_all(&self, condition: fn(&Call) -> bool) -> Vec<&Call> {
        let calls: Vec<_> = self
            .calls
            .iter()
            .filter(|call| call.kind == Kind::Race)
            .collect();
        calls
            .chunk_by(|a, b| a.lock == b.lock)
            .filter(|race| race.iter().copied().all(condition))
            .filter_map(|race| race.iter().copied().max_by(|a, b| a.end.total_cmp(&b.end)))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A holder that retries an extension is not observed until it gives up, and its work goes on meanwhile.
    #[test]
    fn hold_counts_until_its_deadline() {
        let second_holders = |seen_lost, granted| {
            let mut first = Hold::new("lock", 0.0);
            first.observe(3.0, Duration::from_secs(7));
            first.observe(seen_lost, Duration::ZERO);
            let holds = vec![first, Hold::new("lock", granted)];
            History {
                holds,
                ..History::default()
            }
            .second_holders()
            .count()
        };
        assert_eq!(second_holders(10.5, 9.9), 1);
        assert_eq!(second_holders(10.5, 10.1), 0);
        assert_eq!(second_holders(4.0, 5.0), 0);
    }
}
