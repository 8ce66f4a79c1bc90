//! Computes the figures of a turn (one contender in one scenario) from the workers' measurements.

use std::collections::BTreeMap;

use crate::process::Hold;

/// Measured values, each under the key of its column in the results table.
pub type Figures = BTreeMap<&'static str, f64>;

/// One hold of the lock, by a task or process.
#[derive(Clone, Copy, Debug)]
struct Held {
    who: u64,
    got: u64,
    done: u64,
}

/// Computes the figures for one contended key over `wall` microseconds from `begin`. Each element of `seen` has the
/// holds of one process. If there is only one process, its tasks count as separate holders.
pub fn contended(seen: &[Vec<Hold>], begin: u64, wall: u64) -> Figures {
    let end = begin + wall;
    let apart = seen.len() == 1;
    let mut holds = Vec::new();
    let mut longest = 0;
    for (process, own) in seen.iter().enumerate() {
        for &(task, asked, got, done) in own {
            let who = if apart { task } else { process as u64 };
            let until = if got == 0 { end } else { got };
            longest = longest.max(until.saturating_sub(asked));
            if got != 0 {
                holds.push(Held { who, got, done });
            }
        }
    }
    holds.sort_unstable_by_key(|hold| (hold.got, hold.done));
    let (handed, overlaps) = handovers(&holds);
    let seconds = wall as f64 / 1e6;
    Figures::from([
        ("handovers", handed as f64 / seconds),
        ("holds", holds.len() as f64 / seconds),
        ("longest", longest as f64 / 1e3),
        ("overlaps", overlaps as f64),
    ])
}

/// Returns the number of handovers to another holder, and the number of overlapping holds. `holds`
/// must be sorted by time.
fn handovers(holds: &[Held]) -> (u64, u64) {
    let (mut handed, mut overlaps) = (0, 0);
    let mut free_at = 0;
    for (index, hold) in holds.iter().enumerate() {
        if index > 0 {
            overlaps += u64::from(hold.got < free_at);
            handed += u64::from(holds[index - 1].who != hold.who);
        }
        free_at = free_at.max(hold.done);
    }
    (handed, overlaps)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reacquisition_is_not_a_handover() {
        let seen = [vec![
            (0, 0, 100, 200),
            (0, 210, 220, 320),
            (1, 0, 400, 500),
            (2, 0, 0, 0),
        ]];
        let figures = contended(&seen, 0, 1_000);
        assert_eq!(figures["handovers"], 1_000.0);
        assert_eq!(figures["holds"], 3_000.0);
        // The task that never got the lock has the longest wait.
        assert_eq!(figures["longest"], 1.0);
        assert_eq!(figures["overlaps"], 0.0);
    }

    #[test]
    fn overlap_between_processes_is_counted() {
        let seen = [vec![(0, 0, 100, 200)], vec![(0, 0, 190, 300)]];
        let figures = contended(&seen, 0, 1_000);
        assert_eq!(figures["overlaps"], 1.0);
        assert_eq!(figures["handovers"], 1_000.0);
    }
}
