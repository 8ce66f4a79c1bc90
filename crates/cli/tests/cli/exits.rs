//! Every exit status of `run`.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use crate::common::*;
use support::helpers::*;
use support::*;

const HELD: i32 = 75;
const UNAVAILABLE: i32 = 69;
const LOST: i32 = 76;
const USAGE: i32 = 64;

#[test]
fn child_exit_status_is_passed_through() {
    let site = Site::start(3);
    for _ in 0..times() {
        for code in [0, 1, 2, 42, 64, 126, 255] {
            let script = format!("exit {code}");
            let done = site.run(&["run", "job", "--", "sh", "-c", &script]);
            assert_eq!((done.code(), &*done.out, &*done.err), (code, "", ""));
        }
        for signal in [
            libc::SIGKILL,
            libc::SIGTERM,
            libc::SIGSEGV,
            libc::SIGHUP,
            40,
        ] {
            let script = format!("kill -{signal} $$");
            let done = site.run(&["run", "job", "--", "sh", "-c", &script]);
            assert_eq!(done.code(), 128 + signal, "{done:?}");
        }
        assert!(site.no_key("job", TTL / 10 + SLACK));
    }
}

#[test]
fn lock_is_released_if_the_program_cannot_start() {
    let site = Site::start(3);
    let plain = site.path("plain");
    fs::write(&plain, "exit 0\n").expect("a file");
    fs::set_permissions(&plain, fs::Permissions::from_mode(0o644)).expect("a mode");
    let plain = plain.display().to_string();
    for _ in 0..times() {
        for (program, code) in [("no-such-program", 127), ("./nothing", 127), (&plain, 126)] {
            // The program never ran, so `--at-least` does not keep the lock.
            let done = site.run(&["run", "--at-least", "5s", "job", "--", program]);
            assert_eq!(done.code(), code, "{done:?}");
            assert!(done.err.contains("cannot be run"), "{done:?}");
            assert!(site.no_key("job", TTL / 10 + SLACK), "{program}");
        }
    }
}

#[test]
fn run_on_held_lock_exits_75_or_0_with_if_held_skip() {
    let site = Site::start(5);
    for _ in 0..times() {
        site.occupy("job", LIMIT);
        let skip = ["run", "--if-held", "skip", "job", "--", "touch", "ran"];
        let patient = [
            "run",
            "--if-held",
            "skip",
            "--wait",
            "2500ms",
            "job",
            "--",
            "touch",
            "ran",
        ];
        for args in [&skip[..], &patient] {
            let done = site.run(args);
            let told = (done.code(), &*done.out, &*done.err);
            assert_eq!(told, (0, "", ""), "{args:?}");
        }
        for args in [
            &["run", "--wait", "0s", "job", "--", "touch", "ran"][..],
            &["run", "--wait", "100ms", "job", "--", "touch", "ran"],
            &["run", "--at-least", "1s", "job", "--", "touch", "ran"],
        ] {
            let done = site.run(args);
            assert_eq!(done.code(), HELD, "{done:?}");
            assert!(done.err.contains("held"), "{done:?}");
        }
        assert!(!site.exists("ran"));
        site.vacate("job");
        assert_eq!(site.run(&skip).code(), 0);
        assert!(site.exists("ran"));
        fs::remove_file(site.path("ran")).expect("the mark");
    }
}

#[test]
fn missing_quorum_exits_69_even_with_skip() {
    let site = Site::start(5);
    for node in 0..3 {
        site.cluster[node].kill();
    }
    for _ in 0..times() {
        for more in [&[][..], &["--if-held", "skip"]] {
            let mut args = vec!["run", "--wait", "100ms"];
            args.extend(more);
            args.extend(["job", "--", "touch", "ran"]);
            let done = site.run(&args);
            assert_eq!(done.code(), UNAVAILABLE, "{done:?}");
            assert!(done.err.contains("refused"), "{done:?}");
        }
    }
    assert!(!site.exists("ran"));
}

/// One node is down, one has a stale key from a dead client, and one is free. No client holds the lock, so
/// `--if-held skip` must fail with 69 instead of skipping silently.
#[test]
fn stale_key_on_a_minority_exits_69_even_with_if_held_skip() {
    let site = Site::start(3);
    site.cluster[0].kill();
    let mut node = site.cluster[1].probe();
    // The stale key must outlast all three runs. Otherwise the last run would get the lock.
    node.set_raw(key("job"), "ab".repeat(20), Some(4 * LIMIT));
    for names in [
        &["--wait", "0s", "job"][..],
        &["--wait", "1s", "job"],
        &["--wait", "0s", "--also", "job", "another"],
    ] {
        let args = [
            &["run", "--if-held", "skip"],
            names,
            &["--", "touch", "ran"],
        ];
        let mut command = site.command(&args.concat());
        command.env("QUORUMLOCK_RESTART_GUARD", "off");
        let done = Running::start(command).finish();
        assert_eq!(done.code(), UNAVAILABLE, "{done:?}");
        assert!(!done.err.is_empty() && !site.exists("ran"));
    }
}

#[test]
fn usage_errors_exit_64_before_any_request() {
    let site = Site::start(3);
    let run = |flags: &[&str]| {
        let mut args = vec!["run"];
        args.extend(flags);
        args.extend(["job", "--", "touch", "ran"]);
        let done = site.run(&args);
        assert_eq!(done.code(), USAGE, "{flags:?}: {done:?}");
        assert!(done.out.is_empty(), "{done:?}");
        done.err
    };
    for _ in 0..times() {
        let text = run(&["--ttl", "5"]);
        assert!(text.contains("ttl = \"5\" (argument --ttl): "), "{text}");
        let text = run(&["--grace", "2s"]);
        assert!(text.contains("--grace = 2s: does not fit"), "{text}");
        assert!(text.contains("given ttl = 2s (quorumlock.toml"), "{text}");
        let text = run(&["--at-least", "11s"]);
        assert!(
            text.contains("--at-least = 11s: is longer than max_ttl")
                && text.contains("--long-leases"),
            "{text}"
        );
        run(&["--grace", "soon"]);
        run(&["--wait", "-1s"]);
        run(&["--if-held", "maybe"]);
        run(&["--no-such-flag"]);
        let text = run(&["--config", "nowhere.toml"]);
        assert!(text.contains("nowhere.toml"), "{text}");
        let text = run(&["--node", "redis://:hunter2@127.0.0.1:1"]);
        assert!(!text.contains("hunter2"), "{text}");
        fs::write(
            site.path("bad.toml"),
            "nodes = [\"redis://a\"]\ntll = \"1s\"",
        )
        .expect("a file");
        let text = run(&["--config", "bad.toml"]);
        assert!(text.contains("bad.toml, line 2"), "{text}");
        assert!(text.contains("did you mean ttl?"), "{text}");
    }
    for args in [&["run", "job"][..], &["run", "", "--", "true"], &[]] {
        assert_eq!(site.run(args).code(), USAGE, "{args:?}");
    }
    assert!(!site.exists("ran"));
    for node in site.cluster.iter() {
        assert_eq!(node.probe().keys("*"), Vec::<Vec<u8>>::new());
    }
    assert_eq!(site.run(&["--help"]).code(), 0);
    assert_eq!(site.run(&["run", "--help"]).code(), 0);
}

#[test]
fn lost_lock_exits_76_even_if_the_child_succeeds() {
    let site = Site::with(5, Duration::from_secs(1));
    for _ in 0..times() {
        // The key is deleted while the child runs, so the child must be terminated.
        let script = "trap 'exit 0' TERM; touch ran; while :; do sleep 0.01; done";
        let run = site.spawn(&["run", "job", "--", "sh", "-c", script]);
        site.await_file("ran");
        site.vacate("job");
        let done = run.finish();
        assert_eq!(done.code(), LOST, "{done:?}");
        assert!(done.err.contains("deleted"), "{done:?}");
        fs::remove_file(site.path("ran")).expect("the mark");
    }
    // A majority of the nodes hangs. The child gets SIGTERM in time, and exits with 0.
    for _ in 0..pick(1, 5) {
        let script = "trap 'touch told; exit 0' TERM; touch ran; while :; do sleep 0.01; done";
        let run = site.spawn(&["run", "job", "--", "sh", "-c", script]);
        site.await_file("ran");
        for node in 0..3 {
            site.cluster[node].pause();
        }
        let done = run.finish();
        assert_eq!(done.code(), LOST, "{done:?}");
        assert!(site.exists("told"), "{done:?}");
        for node in 0..3 {
            site.cluster[node].resume();
        }
        for mark in ["ran", "told"] {
            fs::remove_file(site.path(mark)).expect("the mark");
        }
        // Wait for the lock's key only. The label could not be deleted while the nodes hung, and expires later.
        let job = key("job").into_bytes();
        let released = || {
            !site
                .cluster
                .probe()
                .all_keys()
                .iter()
                .any(|(_, it)| *it == job)
        };
        assert!(eventually(site.ttl + SLACK * 4, released));
    }
}

/// The job is the first client to contact the nodes after their restart, as a nightly job may be. It must wait until
/// their restart delay has passed, and then run.
#[test]
fn job_waits_for_nodes_restarted_with_data() {
    let site = Site::start(3);
    let run = |args: &[&str]| {
        let mut command = site.command(args);
        command
            .env("QUORUMLOCK_TTL", "1s")
            .env("QUORUMLOCK_MAX_TTL", "1s");
        Running::start(command).finish()
    };
    for (file, one_is_down) in [("first", false), ("second", true)] {
        assert_eq!(run(&["run", "job", "--", "true"]).code(), 0);
        // Wait out the `restart_delay` of 3 s. Until then the nodes count as a newly created set, which grants locks
        // without a restart delay.
        std::thread::sleep(Duration::from_millis(3200));
        let nodes = &site.cluster;
        nodes.iter().for_each(|node| node.restart_with_data());
        if one_is_down {
            nodes[0].kill();
        }
        let done = run(&["run", "--if-held", "skip", "job", "--", "touch", file]);
        assert_eq!((done.code(), site.exists(file)), (0, true), "{done:?}");
    }
}

#[cfg(target_os = "linux")]
#[test]
fn run_reports_a_leftover_process_that_keeps_the_lock() {
    let site = Site::start(1);
    // The background process exits once the log has named it, or after about 20 s.
    let job = "(for _ in $(seq 400); do grep -q 'left running' log && break; sleep 0.05; done) & echo $! > pid";
    let line = "exec \"$0\" run --ttl 10s job sh -c \"$1\" 2> log";
    let args = ["-c", line, env!("CARGO_BIN_EXE_quorumlock"), job];
    let done = Running::start(program("sh", site.dir.path(), &args)).finish();
    assert_eq!(done.code(), 0, "{done:?}");
    let (log, pid) = (site.read("log"), site.read("pid"));
    assert!(log.contains(&format!("{} (sh)", pid.trim())), "{log}");
    assert_eq!(log.lines().count(), 1, "{log}");
}
