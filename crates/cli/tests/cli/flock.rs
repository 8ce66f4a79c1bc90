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

#[test]
fn last_of_exclusive_and_shared_counts() {
    let site = Site::start(1);
    let _reader = site.spawn_patient(&["run", "-s", "job", "-c", "touch up; exec sleep 100"]);
    site.await_file("up");
    for (flag, status) in [
        ("-x", 75),
        ("-e", 75),
        ("--exclusive", 75),
        ("-sx", 75),
        ("-xs", 0),
    ] {
        let done = site.run(&["run", "-n", flag, "job", "true"]);
        assert_eq!(done.code(), status, "{flag}: {done:?}");
    }
}

#[test]
fn conflict_exit_code_applies_only_to_a_held_lock() {
    let site = Site::start(1);
    site.occupy("job", LIMIT * 2);
    let run = |flags: &[&str]| site.run(&[&["run", "-n"], flags, &["false"]].concat());
    assert_eq!(run(&["-E", "9", "job"]).code(), 9);
    assert_eq!(run(&["-E9", "--once-per=1h", "job"]).code(), 9);
    assert_eq!(run(&["-E9", "free"]).code(), 1);
    assert_eq!(run(&["-E256", "job"]).code(), 64);
    assert_eq!(run(&["-E9", "--if-held=skip", "job"]).code(), 64);
    let skipped = run(&["--conflict-exit-code=0", "job"]);
    assert_eq!((skipped.code(), &*skipped.err), (0, ""));
    site.cluster[0].kill();
    assert_eq!(run(&["-E0", "job"]).code(), 69);
}
