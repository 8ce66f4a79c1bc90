//! The command in a container: as PID 1, and where it cannot start threads or its watchdog.

use std::fs;
use std::process::Command;

use support::*;

use crate::common::*;

/// Starts the command as PID 1 of a new namespace, and returns its process id outside.
fn start_as_init(site: &Site, args: &[&str]) -> (Running, u32) {
    let unshare = ["-Urpf", "--kill-child", env!("CARGO_BIN_EXE_quorumlock")];
    let mut command = program("unshare", site.dir.path(), &[&unshare, args].concat());
    command
        .env("QUORUMLOCK_TTL", "10s")
        .env("QUORUMLOCK_NODE_TIMEOUT", "2s");
    let running = Running::start(command);
    let children = format!("/proc/{0}/task/{0}/children", running.pid());
    let child = || fs::read_to_string(&children).ok()?.trim().parse().ok();
    assert!(eventually(LIMIT, || child().is_some()), "{args:?}");
    (running, child().expect("it is running"))
}

fn has_namespaces() -> bool {
    let status = Command::new("unshare").args(["-Urpf", "true"]).status();
    status.is_ok_and(|status| status.success())
}

/// Each subcommand runs as PID 1 and blocks: `watch` waits for a change, and the others wait for a node that never
/// answers. SIGTERM and SIGINT must end each subcommand with 128 plus the signal's number.
#[test]
fn subcommands_end_on_term_and_int_as_pid_1() {
    assert!(has_namespaces(), "this test needs user namespaces");
    let site = Site::start(1);
    let commands: [&[&str]; 6] = [
        &["watch", "job"],
        &["status", "job"],
        &["list"],
        &["release", "--force", "job"],
        &["check"],
        &["run", "job", "true"],
    ];
    for args in commands {
        for signal in [libc::SIGTERM, libc::SIGINT] {
            let node = Stub::never_speaks();
            site.configure("quorumlock.toml", &[node.url()]);
            let (running, pid) = start_as_init(&site, args);
            assert!(eventually(LIMIT, || node.connections() > 0), "{args:?}");
            send_signal(pid, signal).expect("it takes a signal");
            assert_eq!(running.finish().code(), 128 + signal, "{args:?}");
        }
    }
}

#[test]
fn holder_as_pid_1_forwards_term_and_releases() {
    assert!(has_namespaces(), "this test needs user namespaces");
    let site = Site::start(1);
    let job = "trap 'exit 7' TERM; touch started; for i in $(seq 3000); do sleep 0.01; done";
    let (running, pid) = start_as_init(&site, &["run", "job", "sh", "-c", job]);
    site.await_file("started");
    send_signal(pid, libc::SIGTERM).expect("it takes a signal");
    assert_eq!(running.finish().code(), 7);
    assert_eq!(site.run(&["status", "job"]).code(), 1);
}

/// When the command is started through the dynamic loader, `/proc/self/exe` is the loader, so the watchdog cannot
/// start. The command must exit with 70 without running the job.
#[test]
#[cfg(target_env = "gnu")]
fn job_is_not_started_without_a_working_watchdog() {
    let maps = fs::read_to_string("/proc/self/maps").expect("the mappings");
    let mut files = maps
        .lines()
        .filter_map(|line| line.split_whitespace().last());
    let loader = files
        .find(|file| file.contains("/ld-"))
        .expect("a dynamic loader");
    let site = Site::start(1);
    let args = [
        env!("CARGO_BIN_EXE_quorumlock"),
        "run",
        "job",
        "touch",
        "ran",
    ];
    let done = Running::start(program(loader, site.dir.path(), &args)).finish();
    assert_eq!(done.code(), 70, "{done:?}");
    assert!(
        done.err.contains("no watchdog") && !site.exists("ran"),
        "{done:?}"
    );
    assert_eq!(site.run(&["status", "job"]).code(), 1);
}

/// An impossible stack size makes every thread creation fail. A process limit would do the same, but does not apply to
/// root.
#[test]
fn failure_is_reported_when_no_thread_can_start() {
    let site = Site::start(1);
    let mut command = site.command(&["run", "job", "touch", "ran"]);
    command.env("RUST_MIN_STACK", (1_u64 << 60).to_string());
    let done = Running::start(command).finish();
    assert_eq!(done.code(), 70, "{done:?}");
    assert!(
        done.err.contains("thread") && done.err.contains("os error"),
        "{done:?}"
    );
    assert!(!site.exists("ran"));
}
