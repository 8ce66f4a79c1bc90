//! The subcommands for operators: `status`, `list`, `release --force` and `check`.

use serde_json::Value;

use crate::common::*;
use support::helpers::*;
use support::*;

fn json(done: &Done) -> Value {
    serde_json::from_str(&done.out).unwrap_or_else(|error| panic!("{error}: {done:?}"))
}

/// A shell script that creates the file `up`, and runs until the file `enough` exists.
const UNTIL_ENOUGH: &str = "touch up; while [ ! -e enough ]; do sleep 0.01; done";

#[test]
fn status_and_list_show_the_holder() {
    let site = Site::start(5);
    let free = site.run(&["status", "job"]);
    assert_eq!(free.code(), 1, "{free:?}");
    assert!(free.out.starts_with("lock \"job\": free\n"), "{free:?}");
    assert_eq!(
        json(&site.run(&["status", "--json", "job"]))["state"],
        "free"
    );

    let args = [
        "run",
        "--label",
        "by hand",
        "job",
        "--",
        "sh",
        "-c",
        UNTIL_ENOUGH,
    ];
    let run = site.spawn(&args);
    site.await_file("up");
    let pid = run.pid();
    // The label is written in the background, so it may appear after the child has started.
    let mut held = None;
    let labelled = eventually(LIMIT, || {
        let done = site.run(&["status", "--json", "job"]);
        assert_eq!(done.code(), 0, "{done:?}");
        let status = json(&done);
        let there = status["host"].is_string();
        held = Some(status);
        there
    });
    assert!(labelled, "{held:?}");
    let held = held.expect("a status");
    assert_eq!(
        (&held["label"], &held["process"]),
        (&"by hand".into(), &pid.into())
    );
    let since = held["since"].as_str().expect("a time");
    assert!(since.starts_with("20") && since.ends_with('Z'), "{since}");
    assert!(held["left_ms"].as_u64().is_some_and(|left| left <= 2_000));
    assert_eq!(held["nodes"].as_array().map(Vec::len), Some(5));

    let listed = site.run(&["list", "j"]);
    assert_eq!(listed.code(), 0, "{listed:?}");
    assert!(
        listed.out.contains("\n\"job\"     held   by hand  "),
        "{listed:?}"
    );
    assert!(listed.out.contains(&format!("  {pid}  ")), "{listed:?}");
    let none = json(&site.run(&["list", "--json", "other"]));
    assert_eq!(none["locks"].as_array().map(Vec::len), Some(0));
    let one = json(&site.run(&["--json", "list"]));
    assert_eq!(one["locks"][0]["since"], since);

    for node in 0..3 {
        site.cluster[node].kill();
    }
    let unknown = site.run(&["status", "job"]);
    assert_eq!(unknown.code(), 69, "{unknown:?}");
    let partial = site.run(&["list"]);
    assert_eq!(partial.code(), 69, "{partial:?}");
    std::fs::write(site.path("enough"), "").expect("a file");
    run.finish();
    assert_eq!(site.run(&["status", ""]).code(), 64);
}

#[test]
fn holder_does_not_restore_a_force_released_lock() {
    let site = Site::start(5);
    let run = site.spawn(&["run", "job", "--", "sh", "-c", UNTIL_ENOUGH]);
    site.await_file("up");
    let labelled = eventually(LIMIT, || {
        site.run(&["status", "job"]).out.contains("process")
    });
    assert!(labelled, "no label");
    let without = site.run(&["release", "job"]);
    assert_eq!(without.code(), 64, "{without:?}");
    assert!(without.err.contains("--force"), "{without:?}");
    assert_eq!(
        site.run(&["status", "job"]).code(),
        0,
        "nothing has happened"
    );

    let pid = run.pid();
    let freed = site.run(&["release", "--force", "job"]);
    assert_eq!(freed.code(), 0, "{freed:?}");
    assert!(freed.out.contains("it was held"), "{freed:?}");
    assert!(
        freed.out.contains(&format!("process {pid}")),
        "the holder is not named: {freed:?}"
    );
    let done = run.finish();
    assert_eq!(done.code(), 76, "{done:?}");
    assert!(done.err.contains("released by force"), "{done:?}");
    assert!(
        site.no_key("job", SLACK),
        "it was set again, or a label is left"
    );

    let nothing = site.run(&["release", "--force", "--json", "job"]);
    assert_eq!(nothing.code(), 1, "{nothing:?}");
    assert_eq!(json(&nothing)["deleted"], 0);
    // A stale key on a single node is deleted, but does not count as a held lock.
    let left = ["SET", "quorumlock:{job}", &"a".repeat(40), "PX", "60000"];
    site.cluster[0].probe().command(&left);
    let nobody = site.run(&["release", "--force", "--json", "job"]);
    assert_eq!(
        (nobody.code(), &json(&nobody)["deleted"]),
        (1, &Value::from(1))
    );
    site.occupy("job", LIMIT);
    for node in 0..3 {
        site.cluster[node].pause();
    }
    let unsure = site.run(&["release", "--force", "job"]);
    assert_eq!(unsure.code(), 69, "{unsure:?}");
    for node in 0..3 {
        site.cluster[node].resume();
    }
}

/// With two nodes the holder needs both, so deleting the key on one node breaks the lock. The release must succeed
/// although one node is not a quorum.
#[test]
fn forced_release_succeeds_on_one_of_two_nodes() {
    let site = Site::start(2);
    site.occupy("job", LIMIT);
    site.cluster[1].pause();
    let freed = site.run(&["release", "--force", "job"]);
    site.cluster[1].resume();
    assert_eq!(freed.code(), 0, "{freed:?}");
}

#[test]
fn check_exit_status_reflects_node_health() {
    let site = Site::start(3);
    let asked = [&["check"][..], &["check", "--json"]].map(|args| site.spawn(args));
    let [good, report] = asked.map(Running::finish);
    // A busy machine may cause a latency warning, but no critical finding.
    assert!([0, 1].contains(&good.code()), "{good:?}");
    assert!(good.out.starts_with("3 nodes, quorum 2"), "{good:?}");
    assert_eq!(json(&report)["nodes"].as_array().map(Vec::len), Some(3));
    // The restart guard admits new nodes only after all of them have answered. Turn it off, since a node is killed
    // next.
    let check = || {
        let mut command = site.command(&["check"]);
        command.env("QUORUMLOCK_RESTART_GUARD", "off");
        Running::start(command).finish()
    };
    site.cluster[0].kill();
    let one = check();
    assert_eq!(one.code(), 1, "{one:?}");
    site.cluster[1].kill();
    let two = check();
    assert_eq!(two.code(), 69, "{two:?}");
}

#[test]
fn run_reports_events_as_json() {
    let site = Site::start(3);
    site.occupy("job", LIMIT);
    let done = site.run(&["run", "--json", "--wait", "0s", "job", "--", "true"]);
    assert_eq!(done.code(), 75, "{done:?}");
    let line: Value = serde_json::from_str(&done.err).expect("JSON on standard error");
    assert_eq!(line["event"], "held");
    let done = site.run(&["--json", "run", "--ttl", "5", "job", "--", "true"]);
    let line: Value = serde_json::from_str(&done.err).expect("JSON on standard error");
    assert_eq!((done.code(), &line["event"]), (64, &Value::from("usage")));
}

#[test]
fn list_does_not_truncate_long_names() {
    let site = Site::start(1);
    let name = "n".repeat(300);
    site.occupy(&name, LIMIT);
    let done = site.run(&["list"]);
    assert!(
        done.out.contains(&format!("\n\"{name}\"  held")),
        "{done:?}"
    );
    assert!(done.out.starts_with("1 lock, 1 held"), "{done:?}");
    let done = site.run(&["check"]);
    assert!(done.out.starts_with("1 node, quorum 1"), "{done:?}");
    assert!(!done.out.contains("idle"), "{done:?}");
}

#[test]
fn unwritable_stdout_exits_70() {
    let site = Site::start(1);
    for args in [
        &["list"][..],
        &["--json", "status", "job"],
        &["check"],
        &["config"],
        &["sql"],
        &["man"],
        &["completions", "bash"],
        &["watch", "job"],
    ] {
        let full = std::fs::OpenOptions::new().write(true).open("/dev/full");
        let mut command = site.command(args);
        command.stdout(full.expect("a device without room"));
        let done = command.output().expect("the command");
        assert_eq!(done.status.code(), Some(70), "{args:?}: {done:?}");
        let text = String::from_utf8_lossy(&done.stderr);
        assert!(
            text.contains("standard output: No space"),
            "{args:?}: {text}"
        );
    }
}

#[test]
fn closed_pipe_is_not_an_error() {
    let site = Site::start(1);
    for line in ["list", "watch job", "sql", "man", "completions bash"] {
        let mut command = site.command(&Vec::from_iter(line.split(' ')));
        let (_, writer) = std::io::pipe().expect("a pipe");
        command.stdout(writer);
        let done = Running::start(command).finish();
        assert_eq!((done.code(), &*done.err), (0, ""), "{line}");
    }
}

#[test]
fn plain_lock_is_visible_only_with_the_plain_flag() {
    let site = Site::start(3);
    let _run = site.spawn_patient(&["run", "--plain", "job", "--", "sh", "-c", UNTIL_ENOUGH]);
    site.await_file("up");
    assert_eq!(site.run(&["status", "job"]).code(), 1);
    assert_eq!(site.run(&["release", "--force", "job"]).code(), 1);
    assert_eq!(site.run(&["status", "--plain", "job"]).code(), 0);
    let listed = site.run(&["list", "--plain", "jo"]);
    assert!(listed.out.contains("job"), "{listed:?}");
    let freed = site.run(&["release", "--force", "--plain", "job"]);
    assert_eq!(freed.code(), 0, "{freed:?}");
    std::fs::write(site.path("enough"), "").expect("a file");
}

#[test]
fn forced_release_says_that_another_library_keeps_its_lock() {
    let site = Site::start(1);
    let release = || {
        site.spawn_patient(&["release", "--force", "--plain", "job"])
            .finish()
    };
    site.cluster[0]
        .probe()
        .set_raw("job", b"5f0c2a9e", Some(LIMIT));
    let done = release();
    assert_eq!(done.code(), 1, "{done:?}");
    assert!(done.out.contains("another library's lock"), "{done:?}");
    assert!(
        !done.out.contains("not held") && !done.out.contains("not a lock"),
        "{done:?}"
    );
    assert!(site.cluster[0].probe().get("job").is_some());
    site.cluster[0].probe().set_raw("job", b"no expiry", None);
    assert!(release().out.contains("data that is not a lock"));
}

/// Parallel runs often share one log. A datagram socket shows where each write ends.
#[test]
fn message_is_one_write() {
    let dir = tempfile::tempdir().expect("a directory");
    let (log, stderr) = std::os::unix::net::UnixDatagram::pair().expect("sockets");
    log.set_read_timeout(Some(LIMIT)).expect("a timeout");
    let mut command = command(dir.path(), &["man", "walk"]);
    command.stderr(std::os::fd::OwnedFd::from(stderr));
    Running::start(command).finish();
    let mut bytes = [0; 200];
    let length = log.recv(&mut bytes).expect("a message");
    let first = String::from_utf8_lossy(&bytes[..length]);
    assert!(
        first.starts_with("quorumlock: ") && first.ends_with('\n'),
        "{first}"
    );
}

#[test]
fn json_keeps_control_characters_of_a_name() {
    let site = Site::start(1);
    let name = "a\x7f\x1b[2Jb";
    assert_eq!(
        json(&site.run(&["status", "--json", name]))["resource"],
        name
    );
}

/// Operators copy names from the output, so the vowel marks of Thai must not be escaped. The library writes the message
/// of `release`, and the command writes the others.
#[test]
fn name_is_shown_with_its_combining_marks() {
    let site = Site::start(1);
    let name = "Bob's บัญชี \"\x1b\u{202e}";
    let shown = r#""Bob's บัญชี \"\u{1b}\u{202e}""#;
    site.occupy(name, LIMIT);
    for args in [
        &["list"][..],
        &["run", "-n", name, "true"],
        &["release", "--force", name],
        &["run", name, "no-such-program"],
    ] {
        let done = site.spawn_patient(args).finish();
        assert!(
            done.out.contains(shown) || done.err.contains(shown),
            "{done:?}"
        );
    }
}
