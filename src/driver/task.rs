//! Runs a client of in-memory nodes as a task of a test's runtime, instead of on a thread of its own.
//!
//! A paused tokio runtime advances its clock when all of its tasks are idle. It does not know of other threads, so it
//! would skip ahead while a client's thread is still working. If the client is a task, the runtime waits for it and
//! takes its timers into account.

use std::future::poll_fn;

use tokio::runtime;
use tokio::sync::mpsc;
use tokio::task::unconstrained;

use super::barrier::Waiters;
use super::spin::SpinPolicy;
use super::{Driver, Setup};
use crate::engine::Handle;

/// Spawns the client as a task on `runtime`. The task ends when the client is closed, when its last handle is dropped,
/// or when the runtime shuts down.
pub(crate) fn spawn(setup: Setup, runtime: &runtime::Handle) -> Handle {
    let (sender, commands) = mpsc::unbounded_channel();
    let weak = sender.downgrade();
    runtime.spawn(async move {
        // Callers may share this task's thread. So they must not block on the exit barrier, and spinning for their next
        // call would be useless.
        let waiters = Waiters::none();
        let mut driver = Driver::new(setup, commands, weak, waiters);
        driver.spin = SpinPolicy::new(1);
        unconstrained(poll_fn(move |context| driver.poll(context))).await;
    });
    Handle::new(sender, None)
}
