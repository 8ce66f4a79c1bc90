//! A node's backlog and the number of tasks stay bounded, however long the faults last.

use std::time::Duration;

use super::Seen;

/// A window closes once requests have queued for two seconds beyond the node's distance, and lets the backlog grow no
/// further (P41). The releases that follow may double that. The distance includes a silence, be it a stall or the backlog
/// of other clients, so the world deducts twice the longest one.
const MOST_BACKLOG: Duration = Duration::from_secs(4);

/// The limit on tasks. It allows for four workers, one task per hold that waits for the loss, and the tasks that end
/// transient faults.
const MOST_TASKS: usize = 96;

pub fn check(seen: &Seen) -> Result<(), String> {
    let (backlog, tasks) = (seen.world.largest_backlog(), seen.world.tasks());
    if backlog > MOST_BACKLOG || tasks > MOST_TASKS {
        return Err(format!("{backlog:.1?} of traffic under way, {tasks} tasks"));
    }
    Ok(())
}
