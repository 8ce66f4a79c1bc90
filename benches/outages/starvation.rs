//! Notices servers that wait for a CPU. On a busy machine they starve long before a timer is late, because the kernel
//! prefers threads that mostly sleep.

use std::sync::OnceLock;
use std::thread;
use std::time::Duration;

use crate::history::now;
use crate::rules::Timeline;

/// The most seconds for which a process waited for a CPU within one second, until the case ends. It is zero on a
/// kernel without scheduler statistics.
pub fn watch(pid: impl Fn() -> Option<u32>, timeline: &OnceLock<Timeline>) -> f64 {
    let mut most = Duration::ZERO;
    while timeline.get().is_none_or(|timeline| now() < timeline.end) {
        // A restart changes the process id.
        let pid = pid();
        let before = pid.and_then(run_queue_time);
        thread::sleep(Duration::from_secs(1));
        if let Some((before, after)) = before.zip(pid.and_then(run_queue_time)) {
            most = most.max(after.saturating_sub(before));
        }
    }
    most.as_secs_f64()
}

fn run_queue_time(pid: u32) -> Option<Duration> {
    let statistics = std::fs::read_to_string(format!("/proc/{pid}/schedstat")).ok()?;
    statistics
        .split(' ')
        .nth(1)?
        .parse()
        .ok()
        .map(Duration::from_nanos)
}
