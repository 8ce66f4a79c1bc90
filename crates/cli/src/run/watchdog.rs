//! The watchdog is a second process. It kills the job if `quorumlock run` is itself killed, or stays stopped until the
//! lock expires.
//!
//! The watchdog reads the child's process group and a deadline from a pipe. It kills the job at the deadline, or when
//! the pipe closes. No job starts before the watchdog has reported that it is ready, and the child itself sends its
//! group id between fork and exec. So the watchdog knows of every running child, however early `quorumlock run` dies.
//!
//! Once `quorumlock run` is dead, its orphans are reparented and can no longer be traced to the job. The watchdog
//! therefore scans for descendants in other process groups once per `TICK`. It can miss a process in another group that
//! was orphaned after the last scan.

use std::collections::BTreeSet;
use std::env;
use std::fs::File;
use std::io::{self, PipeWriter, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::Duration;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{SigSet, Signal, killpg};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::time::{ClockId, clock_gettime};
use nix::unistd::{Pid, getpgrp, getpid, getppid};

use super::descendants;

/// The `argv[0]` that makes this program run as a watchdog. It differs from `quorumlock`, so that killing the command
/// by name does not kill the watchdog.
const NAME: &str = "lock-watchdog";

/// The message types. `GROUP` carries the child's process group, or zero once that is empty. `UNTIL` carries a deadline
/// in nanoseconds. `OVER` says that the job has finished.
const GROUP: u64 = 0;
const UNTIL: u64 = 1;
const OVER: u64 = 2;

/// The longest interval between the watchdog's clock checks, and between updates of its deadline.
pub(super) const TICK: Duration = Duration::from_secs(1);

/// The byte that the watchdog writes to its standard output once it is ready. It must do so within `START_TIMEOUT`.
const READY: u8 = 6;
const START_TIMEOUT: Duration = Duration::from_secs(10);

/// Writes one message for [`read`]. It allocates nothing, because the child calls it between fork and exec.
fn send(mut pipe: &PipeWriter, what: u64, value: u64) -> io::Result<()> {
    pipe.write_all([what, value].map(u64::to_ne_bytes).as_flattened())
}

pub(super) struct Watchdog {
    pipe: PipeWriter,
    pub(super) pid: Pid,
}

impl Watchdog {
    /// Starts a watchdog for the process group that `command` will lead, and for all other descendants of this process
    /// except those in `foreign_groups`.
    ///
    /// # Errors
    /// The watchdog cannot be started, or does not become ready.
    pub(super) fn of(command: &mut Command, foreign_groups: &BTreeSet<Pid>) -> io::Result<Self> {
        let (reader, writer) = io::pipe()?;
        // This path works even after the executable has been replaced on disk.
        let running = Path::new("/proc/self/exe");
        let program = match running.exists() {
            true => PathBuf::from(running),
            false => env::current_exe()?,
        };
        let mut watchdog = Command::new(&program);
        // The watchdog gets its own process group, so that signals to our group do not reach it.
        watchdog.arg0(NAME).process_group(0).stdin(reader);
        watchdog.arg(getpid().to_string());
        watchdog.args(foreign_groups.iter().map(Pid::to_string));
        let mut watchdog = watchdog
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()?;
        await_ready(&mut watchdog, &program)?;
        let pipe = writer.try_clone()?;
        let send_group = move || send(&pipe, GROUP, std::process::id().into());
        // SAFETY: between fork and exec the closure makes two system calls, and allocates nothing.
        #[allow(unsafe_code)]
        unsafe {
            command.pre_exec(send_group)
        };
        Ok(Watchdog {
            pipe: writer,
            pid: Pid::from_raw(watchdog.id().cast_signed()),
        })
    }

    /// Sets the deadline to `left` from now.
    pub(super) fn allow(&self, left: Duration) {
        let until = u64::try_from((now() + left).as_nanos()).unwrap_or(u64::MAX);
        // Skip the update if the pipe is full. A stopped watchdog reads nothing, and a blocking write would stall the
        // supervisor.
        let mut room = [PollFd::new(self.pipe.as_fd(), PollFlags::POLLOUT)];
        if poll(&mut room, PollTimeout::ZERO) == Ok(1) {
            let _ = send(&self.pipe, UNTIL, until);
        }
    }

    /// Tells the watchdog that the child's group is empty. The kernel may reuse the group's id, so the watchdog must no
    /// longer signal it.
    pub(super) fn forget_group(&self) {
        let _ = send(&self.pipe, GROUP, 0);
    }

    /// Ends the watchdog after the job has exited.
    ///
    /// Waits briefly to reap the watchdog, which would otherwise stay a zombie in a container whose init process reaps
    /// only its own children. The wait is bounded, because the watchdog may be stopped.
    pub(super) fn dismiss(&self) {
        let _ = send(&self.pipe, OVER, 0);
        for _ in 0..250 {
            if waitpid(self.pid, Some(WaitPidFlag::WNOHANG)) != Ok(WaitStatus::StillAlive) {
                return;
            }
            thread::sleep(Duration::from_micros(200));
        }
    }
}

/// Waits until the watchdog reports that it is ready. A successful spawn is not enough: if this program was started
/// through the dynamic loader, its executable is the loader, and the spawned process is no watchdog.
fn await_ready(watchdog: &mut Child, program: &Path) -> io::Result<()> {
    let mut output = watchdog.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
    let deadline = now() + START_TIMEOUT;
    let mut has_answered = false;
    // Poll in a loop, because a signal can end a single `poll` early.
    while !has_answered && now() < deadline {
        has_answered = is_readable(&output, TICK);
    }
    let mut byte = [0];
    if has_answered && output.read_exact(&mut byte).is_ok() && byte == [READY] {
        return Ok(());
    }
    let _ = watchdog.kill();
    let status = watchdog.wait()?;
    let program = program.canonicalize().unwrap_or_else(|_| program.into());
    let program = program.display();
    Err(io::Error::other(match has_answered {
        true => {
            format!("{program} ended before it was ready ({status}); the command was not started")
        }
        false => {
            format!("{program} was not ready within {START_TIMEOUT:?}; the command was not started")
        }
    }))
}

/// The time since boot. This clock is the same for all processes, and on Linux it keeps running during a suspend.
fn now() -> Duration {
    #[cfg(target_os = "linux")]
    let clock = ClockId::CLOCK_BOOTTIME;
    #[cfg(not(target_os = "linux"))]
    let clock = ClockId::CLOCK_MONOTONIC;
    clock_gettime(clock).map_or(Duration::ZERO, Duration::from)
}

/// Whether this process was started as a watchdog.
pub(crate) fn is_requested() -> bool {
    env::args_os().next().is_some_and(|name| name == NAME)
}

/// The watchdog's main loop. It kills the job when the deadline passes or the pipe closes, unless it is dismissed
/// first.
pub(crate) fn watch() {
    // Block all signals, so that a signal meant to shut the command down gracefully does not kill the watchdog first.
    let _ = SigSet::all().thread_block();
    let Ok(pipe) = io::stdin().as_fd().try_clone_to_owned() else {
        return;
    };
    let (mut pipe, mut until) = (File::from(pipe), Duration::MAX);
    let Some(mut job) = Job::given() else {
        return;
    };
    // The write fails only if the command is dead. The loop below then sees the closed pipe.
    let _ = io::stdout()
        .write_all(&[READY])
        .and_then(|()| io::stdout().flush());
    loop {
        // Read pending messages first: after a pause they may contain a later deadline.
        if is_readable(&pipe, Duration::ZERO) {
            match read(&mut pipe) {
                Some((OVER, _)) => return,
                Some((GROUP, 0)) => job.leader = None,
                Some((GROUP, pid)) => job.leader = Some(Pid::from_raw(pid as i32)),
                Some((_, moment)) => until = Duration::from_nanos(moment),
                None => break,
            }
        } else if until <= now() {
            break;
        } else {
            job.scan();
            // The timeout of `poll` does not advance during a system suspend, so check the clock at every tick.
            is_readable(&pipe, until.saturating_sub(now()).min(TICK));
        }
    }
    job.kill();
}

/// Waits up to `within` for data or the end of the file.
fn is_readable(pipe: &impl AsFd, within: Duration) -> bool {
    let pause = within.as_nanos().div_ceil(1_000_000) as u16;
    let mut told = [PollFd::new(pipe.as_fd(), PollFlags::POLLIN)];
    poll(&mut told, PollTimeout::from(pause)) == Ok(1)
}

/// Reads the next message. Returns `None` when the pipe is closed, which means that the command is dead.
fn read(pipe: &mut File) -> Option<(u64, u64)> {
    let mut words = [[0; 8]; 2];
    pipe.read_exact(words.as_flattened_mut()).ok()?;
    let [what, value] = words.map(u64::from_ne_bytes);
    Some((what, value))
}

/// The processes to kill.
struct Job {
    /// The `quorumlock run` process, which is the watchdog's parent.
    main: Pid,
    /// The child's process id, which is also its group's id. `None` before the child starts and once the group is
    /// empty.
    leader: Option<Pid>,
    /// All descendants of the main process, as of the last scan.
    members: Vec<Pid>,
    foreign_groups: BTreeSet<Pid>,
}

impl Job {
    /// Builds the job from the command-line arguments that [`Watchdog::of`] has passed.
    fn given() -> Option<Self> {
        let numbers = env::args().skip(1).filter_map(|number| number.parse().ok());
        let mut numbers = numbers.map(Pid::from_raw);
        Some(Job {
            main: numbers.next()?,
            leader: None,
            members: Vec::new(),
            foreign_groups: numbers.chain([getpgrp()]).collect(),
        })
    }

    fn scan(&mut self) {
        let members = descendants::members(descendants::children(self.main), &self.foreign_groups);
        // Discard the scan if the main process has died, because its children have then been reparented.
        if getppid() == self.main {
            self.members = members.into_keys().collect();
        }
    }

    fn kill(mut self) {
        self.scan();
        // Walk the process tree again from the known members. This finds their current process groups, and any
        // descendants that started after the last scan.
        self.members.extend(self.leader);
        let members = descendants::members(self.members, &self.foreign_groups);
        let groups: BTreeSet<_> = members.into_values().chain(self.leader).collect();
        for group in groups {
            let _ = killpg(group, Signal::SIGKILL);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stopped_watchdog_does_not_block_the_command() {
        let (_unread, pipe) = io::pipe().unwrap();
        let pid = getpid();
        let watchdog = Watchdog { pipe, pid };
        for _ in 0..10_000 {
            watchdog.allow(Duration::from_secs(1));
        }
        watchdog.dismiss();
    }
}
