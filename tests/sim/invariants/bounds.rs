//! The bytes in flight and the number of tasks are bounded by the number of callers, however long the faults last.

use super::Seen;

/// The limit on bytes in flight. It allows for four workers, each with a round, manual and automatic extensions, a
/// writer intent and pending releases, sent as scripts. The limit scales with the largest script, the queue's grant,
/// which has 5.3 kB. It is meant to find unbounded growth.
const MOST_BYTES: usize = 320 << 10;

/// The limit on tasks. It allows for four workers, one task per hold that waits for the loss, and the tasks that end
/// transient faults.
const MOST_TASKS: usize = 96;

pub fn check(seen: &Seen) -> Result<(), String> {
    let (bytes, tasks) = (seen.world.most_bytes(), seen.world.tasks());
    if bytes > MOST_BYTES || tasks > MOST_TASKS {
        return Err(format!("{bytes} bytes under way at once, {tasks} tasks"));
    }
    Ok(())
}
