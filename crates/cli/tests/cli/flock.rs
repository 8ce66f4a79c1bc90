//! The options that `run` shares with flock(1).

use crate::common::*;

#[test]
fn nonblock_and_timeout_limit_the_wait() {
    let site = Site::start(1);
    site.occupy("job", LIMIT * 2);
    for flags in [&["-n"][..], &["-w", "0.1"], &["-w", "100ms"]] {
        let mut command = site.command(&[&["run"], flags, &["job", "touch", "ran"]].concat());
        command.env("QUORUMLOCK_WAIT", "forever");
        let done = Running::start(command).finish();
        assert_eq!(done.code(), 75, "{flags:?}: {done:?}");
    }
    assert!(!site.exists("ran"));
    let waiter = site.spawn(&["run", "-w", "25", "job", "touch", "ran"]);
    site.vacate("job");
    assert_eq!(waiter.finish().code(), 0);
    assert!(site.exists("ran"));
}

#[test]
fn dash_c_runs_a_shell_line_unless_given_after_the_program() {
    let site = Site::start(1);
    for args in [
        &["job", "-c", "echo $QUORUMLOCK_RESOURCE; exit 3"][..],
        &["-c", "echo job; exit 3", "job"],
        &["job", "sh", "-c", "echo job; exit 3"],
    ] {
        let mut command = site.command(&[&["run"], args].concat());
        command.env_remove("SHELL");
        let done = Running::start(command).finish();
        assert_eq!((done.code(), &*done.out), (3, "job\n"), "{done:?}");
    }
    assert_eq!(site.run(&["run", "job", "-c", "true", "true"]).code(), 64);
    assert_eq!(site.run(&["run", "job"]).code(), 64);
}
