//! Signal dispositions that all subcommands share. `run` has its own handlers in `run/signals.rs`.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::{fs, io, process};

use nix::sys::signal::Signal;
use signal_hook::flag::register_conditional_shutdown;

use super::exit;

/// Whether the handlers of [`exit_on_signals_as_init`] end the process.
static EXITS: LazyLock<Arc<AtomicBool>> = LazyLock::new(|| Arc::new(AtomicBool::new(true)));

/// Makes TERM, INT, HUP and QUIT end the process if it is PID 1, as in a container. The kernel drops these signals for
/// PID 1 unless a handler is installed.
///
/// The process exits inside the signal handler, so this also works while the main thread is blocked on a full pipe.
///
/// # Errors
/// A handler cannot be installed.
pub(crate) fn exit_on_signals_as_init() -> io::Result<()> {
    use Signal::{SIGHUP, SIGINT, SIGQUIT, SIGTERM};
    if process::id() != 1 {
        return Ok(());
    }
    let ignored = Ignored::read();
    for signal in [SIGTERM, SIGINT, SIGHUP, SIGQUIT] {
        if !ignored.contains(signal) {
            let status = exit::by_signal(signal as i32).into();
            register_conditional_shutdown(signal as i32, status, Arc::clone(&EXITS))?;
        }
    }
    Ok(())
}

/// Undoes [`exit_on_signals_as_init`], once the caller has installed its own handlers.
pub(crate) fn take_over() {
    EXITS.store(false, Ordering::SeqCst);
}

/// The signals that this process ignores.
#[derive(Clone, Copy)]
pub(crate) struct Ignored(u64);

impl Ignored {
    /// Reads the ignored signals from `/proc`. Without `/proc`, the set is empty.
    pub(crate) fn read() -> Self {
        let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
        let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
        let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
        Ignored(mask.unwrap_or(0))
    }

    pub(crate) fn contains(self, signal: Signal) -> bool {
        self.0 & (1 << (signal as u32 - 1)) != 0
    }
}
