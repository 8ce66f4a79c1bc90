//! Queues and tasks are bounded: what is under way on a connection, and what runs, depends on how
//! many want the lock, and not on how long the faults last.

use super::Seen;

/// Four workers, each with a round, extensions by hand and by itself, a writer intent, and releases that are
/// pending: scripts of up to five kilobytes.
const MOST_BYTES: usize = 240 << 10;

/// Four workers, one listener for each hold that is not over, and faults that end by themselves.
const MOST_TASKS: usize = 96;

pub fn check(seen: &Seen) -> Result<(), String> {
    let (bytes, tasks) = (seen.world.most_bytes(), seen.world.tasks());
    if bytes > MOST_BYTES || tasks > MOST_TASKS {
        return Err(format!("{bytes} bytes under way at once, {tasks} tasks"));
    }
    Ok(())
}
