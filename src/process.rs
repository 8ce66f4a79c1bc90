//! The id of this process, by which a forked child notices that the client's thread is not its own.
//!
//! An acquire and its release ask three times. Where system calls are expensive, `getpid` would cost a busy client an eighth
//! of its rate. So the id is kept until a `pthread_atfork` handler reports a fork, and only children ask the system.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use forkguard::Guard;
use once_cell::race::OnceBox;

/// The id of the first process that has asked, and the means to notice that this is no longer that process.
static FIRST: OnceBox<(u32, Guard)> = OnceBox::new();

/// As [`std::process::id`].
#[inline]
pub(crate) fn id() -> u32 {
    match FIRST.get() {
        // The guard reports a fork only once, so a copy is asked.
        Some((id, guard)) if !guard.clone().detected_fork() => *id,
        _ => ask_system(),
    }
}

#[cold]
fn ask_system() -> u32 {
    // `Guard::try_new` takes a lock, which a child may inherit from another thread. So only one call ever gets there.
    static HAS_ASKED: AtomicBool = AtomicBool::new(false);
    if !HAS_ASKED.swap(true, Relaxed) {
        let _ = Guard::try_new().map(|guard| FIRST.set(Box::new((std::process::id(), guard))));
    }
    std::process::id()
}
