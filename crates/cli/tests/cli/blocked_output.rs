//! The command kills its child in time even when its own output is blocked.

use std::io::{ErrorKind, Write};
use std::os::fd::AsRawFd;
use std::time::Duration;

use crate::common::*;
use crate::pty::Session;
use crate::terminal::shell;
use support::*;

const SHORT: Duration = Duration::from_secs(1);

/// A shell script that ignores TERM, and appends to a file for as long as it runs.
const BEATS: &str = "trap '' TERM; while :; do echo . >> beats; sleep 0.02; done";

/// Returns a full pipe, like that of `| less` after the first page.
fn full_pipe() -> (std::io::PipeReader, std::io::PipeWriter) {
    let (reader, mut writer) = std::io::pipe().expect("a pipe");
    let mode = |flags: libc::c_int| {
        // SAFETY: the descriptor is open, and the call touches no memory.
        let done = unsafe { libc::fcntl(writer.as_raw_fd(), libc::F_SETFL, flags) };
        assert_eq!(done, 0);
    };
    mode(libc::O_NONBLOCK);
    let full = loop {
        if let Err(error) = (&writer).write(b".") {
            break error.kind();
        }
    };
    assert_eq!(full, ErrorKind::WouldBlock);
    mode(0);
    writer.flush().expect("nothing to do");
    (reader, writer)
}

/// Pauses all nodes under a running job, and asserts that the child is dead by the time the keys expire.
fn child_ends_in_time(site: &Site) {
    site.await_file("beats");
    site.cluster.iter().for_each(Server::pause);
    std::thread::sleep(SHORT);
    let size = || site.read("beats").len();
    let before = size();
    std::thread::sleep(SHORT / 2);
    let after = size();
    site.cluster.iter().for_each(Server::resume);
    assert_eq!(before, after, "the child works without the lock");
}

#[test]
fn full_pipe_delays_neither_kill_nor_exit() {
    let site = Site::with(3, SHORT);
    let (reader, writer) = full_pipe();
    let mut command = site.command(&["run", "--grace", "100ms", "job", "--", "sh", "-c", BEATS]);
    command.stdout(writer.try_clone().expect("a copy"));
    command.stderr(writer);
    let mut run = Running::start(command);
    child_ends_in_time(&site);
    assert_eq!(run.wait(SHORT).code(), Some(76));
    drop(reader);
}

#[test]
fn terminal_stopped_by_ctrl_s_does_not_delay_killing_the_child() {
    let site = Site::with(3, SHORT);
    let command = site.command(&["run", "--grace", "100ms", "job", "--", "sh", "-c", BEATS]);
    let mut session = Session::start(command);
    site.await_file("beats");
    session.type_in("\u{13}");
    child_ends_in_time(&site);
    assert_eq!(session.finish().code(), Some(76));
}

#[test]
fn terminal_with_tostop_does_not_delay_killing_the_child() {
    let site = Site::with(3, SHORT);
    let mut session = shell(&site);
    session.type_in("stty tostop\n");
    session.sees("ready> ");
    session.type_in(&format!("$ql run --grace 100ms job -- sh -c \"{BEATS}\"\n"));
    child_ends_in_time(&site);
    session.sees("ready> ");
    session.type_in("echo status-$?\n");
    session.sees("status-76");
}
