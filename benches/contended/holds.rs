//! The intervals in which the contending processes held the lock, and their summary.

use std::time::Duration;

/// One hold of the lock, in nanoseconds of the machine's boot clock.
#[derive(Clone, Copy, Debug)]
pub struct Hold {
    pub process: usize,
    pub from: u64,
    pub until: u64,
}

/// A summary of all holds.
pub struct Sum {
    /// How often the lock passed from one process to a different process.
    pub handed: usize,
    /// The time for which the lock was free at each handover.
    pub gaps: Vec<Duration>,
    pub least: usize,
    pub most: usize,
}

/// Summarizes the holds.
///
/// # Panics
///
/// If two holds overlap.
pub fn sum(mut holds: Vec<Hold>, processes: usize) -> Sum {
    holds.sort_unstable_by_key(|hold| hold.from);
    let mut gaps = Vec::new();
    for pair in holds.windows(2) {
        let (before, after) = (pair[0], pair[1]);
        assert!(before.until <= after.from, "two holders: {pair:?}");
        if before.process != after.process {
            gaps.push(Duration::from_nanos(after.from - before.until));
        }
    }
    let of = |process| holds.iter().filter(|hold| hold.process == process).count();
    Sum {
        handed: gaps.len(),
        gaps,
        least: (0..processes).map(of).min().unwrap_or(0),
        most: (0..processes).map(of).max().unwrap_or(0),
    }
}
