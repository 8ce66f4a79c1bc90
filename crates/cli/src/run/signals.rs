//! The signal handlers of `run`.
//!
//! A signal that is ignored at startup (under `nohup`, or in a script's background job) gets no handler, so that the
//! child inherits it as ignored. `exec` would reset a handled signal to its default action.

use std::io;
use std::pin::pin;
use std::task::{Context, Poll};

use futures::FutureExt;
use futures::future::poll_fn;
use nix::sys::signal::{SigSet, SigmaskHow, Signal};
use tokio::signal::unix::{self, SignalKind};

use super::super::signals::{Ignored, take_over};

/// The signals that end the wait for the lock. Their default action would terminate the command.
const ENDING: [Signal; 6] = [
    Signal::SIGTERM,
    Signal::SIGINT,
    Signal::SIGHUP,
    Signal::SIGQUIT,
    Signal::SIGUSR1,
    Signal::SIGUSR2,
];

/// The signals that ask a job to stop. A job may take the others as a request to reload its settings.
const STOPPING: [Signal; 3] = [Signal::SIGTERM, Signal::SIGINT, Signal::SIGQUIT];

/// The additional signals that are forwarded once there is a child.
const CONTROL: [Signal; 3] = [Signal::SIGWINCH, Signal::SIGTSTP, Signal::SIGCONT];

/// Polls `future` with the signals that end the wait blocked, so that the threads which it starts inherit that mask.
///
/// The kernel may give a signal to any thread that does not block it. If that thread is preempted inside the handler,
/// the main thread finds no signal, and starts the child.
pub(super) async fn keep_from_new_threads<T>(future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    poll_fn(|context| {
        let before = SigSet::from_iter(ENDING).thread_swap_mask(SigmaskHow::SIG_BLOCK);
        let polled = future.as_mut().poll(context);
        // These calls fail only for an invalid argument.
        let _ = before.and_then(|mask| mask.thread_set_mask());
        polled
    })
    .await
}

pub(super) struct Signals {
    sources: Vec<(Signal, unix::Signal)>,
    ignored: Ignored,
    /// Whether SIGINT has been received.
    pub(super) interrupted: bool,
    /// Whether the job or this process has been told to stop.
    pub(super) told_to_stop: bool,
}

impl Signals {
    /// Installs handlers for the signals that end the wait.
    ///
    /// # Errors
    /// A handler cannot be installed.
    pub(super) fn waiting() -> io::Result<Self> {
        let mut signals = Signals {
            sources: Vec::new(),
            ignored: Ignored::read(),
            interrupted: false,
            told_to_stop: false,
        };
        signals.add(&ENDING)?;
        take_over();
        Ok(signals)
    }

    /// Installs handlers for the remaining forwarded signals, and for SIGCHLD.
    ///
    /// # Errors
    /// A handler cannot be installed.
    pub(super) fn all(&mut self) -> io::Result<()> {
        self.add(&CONTROL)?;
        // Handle SIGCHLD even if it was ignored. Otherwise the kernel would reap the child and discard its status.
        self.listen(Signal::SIGCHLD)
    }

    fn add(&mut self, signals: &[Signal]) -> io::Result<()> {
        for signal in signals {
            if !self.ignored.contains(*signal) {
                self.listen(*signal)?;
            }
        }
        Ok(())
    }

    fn listen(&mut self, signal: Signal) -> io::Result<()> {
        let source = unix::signal(SignalKind::from_raw(signal as i32))?;
        self.sources.push((signal, source));
        Ok(())
    }

    /// Waits for the next signal and returns its number. This is cancel safe.
    pub(super) async fn next(&mut self) -> i32 {
        poll_fn(|context| self.poll(context)).await
    }

    /// Waits for a signal that ends a wait for the nodes, before or after the job. A daemon that is not running has no
    /// settings to reload and no log to reopen, so the signals that ask for that are discarded.
    pub(super) async fn next_ending(&mut self, is_daemon: bool) -> i32 {
        use Signal::{SIGHUP, SIGUSR1, SIGUSR2};
        loop {
            match Signal::try_from(self.next().await) {
                Ok(SIGHUP | SIGUSR1 | SIGUSR2) if is_daemon => {}
                Ok(signal) if ENDING.contains(&signal) => return signal as i32,
                _ => {}
            }
        }
    }

    /// Returns a signal that has already been delivered, without waiting.
    pub(super) fn pending(&mut self) -> Option<i32> {
        self.next().now_or_never()
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<i32> {
        for (signal, source) in &mut self.sources {
            if let Poll::Ready(Some(())) = source.poll_recv(context) {
                self.interrupted |= *signal == Signal::SIGINT;
                self.told_to_stop |= STOPPING.contains(signal);
                return Poll::Ready(*signal as i32);
            }
        }
        Poll::Pending
    }
}
