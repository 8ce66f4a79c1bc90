//! Waking callers. A waker is the only foreign code that the engine runs, so its panics are contained here.

use std::panic::{AssertUnwindSafe, catch_unwind};

use tokio::sync::oneshot;

/// Sends a caller its reply. If the caller is gone, the value is dropped, and any lock that the value contains is
/// released.
pub(super) fn answer<T>(reply: oneshot::Sender<T>, value: T) {
    waking(|| drop(reply.send(value)));
}

/// Drops something that owns a reply channel, which wakes the caller without a value.
pub(super) fn drop_reply<T>(reply: T) {
    waking(|| drop(reply));
}

/// Runs an action that wakes a task, and carries on if the waker panics.
pub(super) fn waking(action: impl FnOnce()) {
    let _ = catch_unwind(AssertUnwindSafe(action));
}
