//! The controlling terminal, and who has it.
//!
//! The child's group is not ours, and only one group at a time may read a terminal and gets its
//! Ctrl-C. So the child's group is given the terminal, as a shell does it, where ours has it: at
//! once if both standard input and output are terminals; else when the child asks for it, by
//! reading or by changing its modes (SIGTTIN, SIGTTOU). In `run … | less` it is `less` that needs
//! the terminal. The child's stop is ours, so that the shell around sees a stopped job, and
//! `fg` gives the terminal back.

use std::fs::{File, OpenOptions};
use std::io::{self, IsTerminal};

use nix::errno::Errno;
use nix::sys::signal::{SaFlags, SigAction, SigHandler, SigSet, Signal, kill, killpg, sigaction};
use nix::unistd::{Pid, getpgid, getpgrp, getpid, getppid, getsid, tcgetpgrp, tcsetpgrp};

use super::descendants;

/// Never by its number: that may be 1 in a container, and `killpg(1, …)` reaches every process.
const OUR_GROUP: Pid = Pid::from_raw(0);

/// The first process of a container.
const FIRST: Pid = Pid::from_raw(1);

pub(super) struct Terminal {
    child: Pid,
}

/// Our controlling terminal, if there is one. Open for a moment only: `ssh` waits at logout until no
/// process has it open.
fn device() -> Option<File> {
    let device = OpenOptions::new().read(true).write(true).open("/dev/tty");
    device.ok()
}

/// What a stop of the child comes to.
pub(super) enum Stop {
    /// It may go on: it has the terminal that it asked for, or there is no shell to stop for.
    Resume,
    /// It wants a terminal that it can never have.
    Never,
    /// It wants one that another command of our group has for now.
    Later,
    /// The whole job is to stop.
    Job,
    /// Only the child has stopped.
    Child,
}

impl Terminal {
    pub(super) fn of(child: Pid) -> Self {
        let terminal = Terminal { child };
        terminal.offer();
        terminal
    }

    /// Gives the terminal to the child where that is what the user works with. Else it may ask for it.
    pub(super) fn offer(&self) {
        if io::stdin().is_terminal() && io::stdout().is_terminal() {
            self.give();
        }
    }

    /// Gives the terminal to the child if it is ours to give; says whether the child has it.
    pub(super) fn give(&self) -> bool {
        match self.holder() {
            Some(holder) if holder == self.child => true,
            Some(holder) if holder == getpgrp() => self.set(self.child),
            _ => false,
        }
    }

    /// Takes the terminal back from the child; says whether the child had it.
    pub(super) fn take_back(&self) -> bool {
        let holder = self.holder();
        // That of a shell's job which was killed with the shell.
        if holder.is_some_and(|group| killpg(group, None) == Err(Errno::ESRCH)) {
            self.set(getpgrp());
        }
        holder == Some(self.child) && self.set(getpgrp())
    }

    /// `signal` has stopped the child, or its remaining descendants in this `group`.
    pub(super) fn stopped(&mut self, signal: Signal, group: Pid) -> Stop {
        let Some(holder) = self.holder() else {
            return Stop::Child;
        };
        let wants = matches!(signal, Signal::SIGTTIN | Signal::SIGTTOU);
        if (wants || holder == group) && group != self.child {
            self.take_back();
            self.child = group;
        }
        if wants && self.give() {
            return Stop::Resume;
        }
        if !can_stop() && (wants || signal == Signal::SIGTSTP) {
            // No shell could resume the job after Ctrl-Z, or give it the terminal.
            let beside = || match descendants::parent(holder) {
                // It has just ended: the terminal comes back soon.
                None => cfg!(target_os = "linux"),
                first => std::iter::successors(first, |it| descendants::parent(*it))
                    .take_while(|it| *it >= FIRST)
                    .any(|it| getpgid(Some(it)) == Ok(getpgrp())),
            };
            return match wants {
                true if beside() => Stop::Later,
                true => Stop::Never,
                false => Stop::Resume,
            };
        }
        match wants || holder == self.child || holder == getpgrp() {
            true => Stop::Job,
            false => Stop::Child,
        }
    }

    /// Stops this process, and with it the others of the job; returns when it goes on.
    pub(super) fn stop_job(&self, signal: Signal) {
        self.take_back();
        // What stopped the child was for the whole job, and only the child's group has got it. The
        // shell sees a stopped job once nobody of our group runs. The kernel drops these signals where
        // nobody could go on with us.
        if signal != Signal::SIGTSTP {
            let _ = kill(OUR_GROUP, Signal::SIGTTIN);
            return;
        }
        // `sudo`, or another `quorumlock run`, would answer SIGTTIN with the terminal.
        let default = SigAction::new(SigHandler::SigDfl, SaFlags::empty(), SigSet::empty());
        // SAFETY: the default runs no code of ours, and the handler that was there comes back.
        #[allow(unsafe_code)]
        unsafe {
            let before = sigaction(Signal::SIGTSTP, &default);
            let _ = kill(OUR_GROUP, Signal::SIGTSTP);
            if let Ok(before) = before {
                let _ = sigaction(Signal::SIGTSTP, &before);
            }
        }
    }

    fn holder(&self) -> Option<Pid> {
        tcgetpgrp(device()?).ok()
    }

    fn set(&self, group: Pid) -> bool {
        let Some(device) = device() else {
            return false;
        };
        // A background process gets SIGTTOU for this call, unless the signal is blocked.
        let mut set = SigSet::empty();
        set.add(Signal::SIGTTOU);
        let before = set.thread_swap_mask(nix::sys::signal::SigmaskHow::SIG_BLOCK);
        let done = tcsetpgrp(device, group).is_ok();
        if let Ok(before) = before {
            let _ = before.thread_set_mask();
        }
        done
    }
}

/// Ctrl-C, or SIGINT: it has ended the run.
pub(super) struct Interrupt {
    /// It came from the terminal while the child's group had that, and nobody else has got it.
    pub(super) of_child: bool,
}

impl Interrupt {
    /// Ends this process as an interrupt at the terminal ends whatever runs there, so that a shell around
    /// leaves its loop or its script: an exit status alone does not tell it. Returns where the terminal is
    /// not ours, or there is no shell.
    pub(super) fn end_process(self) {
        if has_shell() && device().is_some_and(|device| tcgetpgrp(device) == Ok(getpgrp())) {
            if self.of_child {
                let _ = kill(OUR_GROUP, Signal::SIGINT);
            }
            let _ = signal_hook::low_level::emulate_default_handler(Signal::SIGINT as i32);
        }
    }
}

/// Whether a stop of our group can end: the kernel stops no group that nobody around could continue.
fn can_stop() -> bool {
    let (mut around, ours) = (getppid(), getpgrp());
    while around > FIRST && getpgid(Some(around)) == Ok(ours) {
        match descendants::parent(around) {
            Some(parent) => around = parent,
            None => return has_shell(),
        }
    }
    // None has the number 0: that would be ourselves.
    let outside = around >= FIRST && getpgid(Some(around)) != Ok(ours);
    outside && getsid(Some(around)) == getsid(None)
}

/// Whether a shell with job control may be around: a parent in our session.
fn has_shell() -> bool {
    match (getsid(None), getsid(Some(getppid()))) {
        (Ok(ours), Ok(parents)) => ours == parents && ours != getpid() && getpid() != FIRST,
        _ => false,
    }
}
