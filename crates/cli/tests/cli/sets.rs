//! `--also` and `--permits`: sets of locks, and semaphores.

use crate::common::*;

/// A job that creates `NAME.began`, and runs until the test creates `NAME.end`.
const WORK: &str = "touch $0.began; while ! [ -e $0.end ]; do sleep 0.01; done";

fn end(site: &Site, name: &str, running: Running) {
    std::fs::write(site.path(&format!("{name}.end")), "").expect("a file");
    assert_eq!(running.finish().code(), 0);
}

#[test]
fn run_with_also_flag_acquires_all_locks_or_none() {
    let site = Site::start(3);
    let first = [
        "run", "--also", "b", "--also", "c", "a", "sh", "-c", WORK, "one",
    ];
    let first = site.spawn(&first);
    site.await_file("one.began");
    for name in ["a", "b", "c"] {
        assert_eq!(site.run(&["status", name]).code(), 0, "{name}");
        let refused = site.run(&["run", "--wait", "0s", name, "true"]);
        assert_eq!(refused.code(), 75, "{refused:?}");
    }
    // The message names the holder of the lock that blocks the set.
    let refused = site.run(&["run", "--wait", "0s", "--also", "c", "d", "true"]);
    assert_eq!(refused.code(), 75);
    assert!(
        refused.err.contains("\"d\", \"c\": held by"),
        "{}",
        refused.err
    );
    assert_eq!(
        site.run(&["run", "d", "true"]).code(),
        0,
        "the failed attempt did not release d"
    );
    end(&site, "one", first);
    assert!(site.no_key("b", LIMIT));
}

#[test]
fn permits_limit_concurrent_jobs() {
    let site = Site::start(3);
    let run = |name| ["run", "--permits", "2", "job", "sh", "-c", WORK, name];
    let (one, two) = (site.spawn(&run("one")), site.spawn(&run("two")));
    site.await_file("one.began");
    site.await_file("two.began");
    let third = ["run", "--permits", "2", "--if-held", "skip", "job", "false"];
    assert_eq!(site.run(&third).code(), 0, "skipped");
    let refused = site.run(&["run", "--permits", "2", "-n", "job", "true"]);
    let full = "semaphore \"job\" has no free permit: one is held by";
    assert!(
        refused.code() == 75 && refused.err.contains(full),
        "{refused:?}"
    );
    let held = site.run(&["list", "job/"]);
    assert!(
        held.out.contains("job/0") && held.out.contains("job/1"),
        "{}",
        held.out
    );
    end(&site, "one", one);
    let show = [
        "run",
        "--permits",
        "2",
        "job",
        "sh",
        "-c",
        "echo $QUORUMLOCK_RESOURCE",
    ];
    let third = site.run(&show);
    assert!(["job/0\n", "job/1\n"].contains(&&*third.out), "{third:?}");
    end(&site, "two", two);
}

#[test]
fn also_may_repeat_a_name() {
    let site = Site::start(1);
    for options in [&["run"][..], &["run", "--once-per", "1h"]] {
        let done = site.run(&[options, &["--also", "job", "job", "echo", "ran"]].concat());
        assert_eq!((done.code(), &*done.out), (0, "ran\n"), "{done:?}");
    }
}

#[test]
fn invalid_permits_or_lock_set_exits_64() {
    let site = Site::start(1);
    for wrong in [
        &["run", "--permits", "0", "job", "true"][..],
        &["run", "--permits", "1001", "job", "true"],
        &["run", "--also", "other", "--permits", "2", "job", "true"],
    ] {
        let done = site.run(wrong);
        assert_eq!(done.code(), 64, "{wrong:?}: {done:?}");
    }
}

#[test]
fn status_of_a_semaphore_shows_its_permits() {
    let site = Site::start(3);
    for resource in ["up/10", "up/2", "up/02", "up/x", "seat/12a"] {
        site.occupy(resource, LIMIT * 2);
    }
    let done = site.run(&["status", "up"]);
    assert_eq!(done.code(), 0, "{done:?}");
    assert!(
        done.out.starts_with("semaphore \"up\": 2 permits held"),
        "{done:?}"
    );
    let done = site.run(&["--json", "status", "up"]);
    let json: serde_json::Value = serde_json::from_str(&done.out).expect("JSON");
    assert_eq!(json["state"], "semaphore");
    assert_eq!(json["permits"][1]["resource"], "up/10");
    let done = site.run(&["status", "--permits", "4", "up"]);
    assert!(done.out.contains("1 of 4 permits held"), "{done:?}");
    assert_eq!(site.run(&["status", "--permits", "2", "up"]).code(), 1);
    assert_eq!(site.run(&["status", "seat"]).code(), 1);

    for node in site.cluster.iter() {
        node.probe()
            .command(&["ACL", "SETUSER", "default", "-scan"]);
    }
    let done = site.run(&["status", "up"]);
    assert!(
        done.out.contains("2 permits held"),
        "without SCAN: {done:?}"
    );
}

#[test]
fn status_reports_unreadable_permits_as_unknown() {
    let site = Site::start(1);
    site.occupy("up/1", LIMIT * 2);
    // Deny access to all permits but the first. The semaphore's bare name and the library's bookkeeping keys stay
    // readable.
    let readable = [
        "~quorumlock:{up}*",
        "~quorumlock:{up/0}*",
        "~quorumlock:[^{]*",
    ];
    let rules = [&["ACL", "SETUSER", "default", "resetkeys"], &readable[..]].concat();
    let rules = [&rules[..], &["~quorumlock:{[0-9]*"]].concat();
    site.cluster[0].probe().command(&rules);
    assert_eq!(site.run(&["status", "--permits", "1", "up"]).code(), 1);
    for status in [&["status", "--permits", "2", "up"][..], &["status", "up"]] {
        let done = site.run(status);
        assert_eq!(done.code(), 69, "{done:?}");
        let summary = done.out.lines().next().unwrap_or_default();
        assert!(
            summary.ends_with("unknown") && !summary.contains("held"),
            "{done:?}"
        );
    }
}

/// Clients pick their permits at random, so any of the 1,000 may be the only one that is held.
#[test]
fn high_permits_are_found_without_a_search() {
    let site = Site::start(1);
    let run = |args: &[&str]| site.spawn_patient(args).finish();
    let mut probe = site.cluster[0].probe();
    for resource in ["up/57", "up/999", "up/1000"] {
        site.occupy(resource, LIMIT * 2);
    }
    // Permits are read one by one only if they cannot be counted, and then only once. Each read has one `PTTL`.
    for (rule, most_reads) in [("+exists", 20), ("-exists", 1_020)] {
        probe.command(&["ACL", "SETUSER", "default", rule]);
        let done = run(&["status", "up"]);
        assert!(
            done.code() == 0 && done.out.contains("2 permits held"),
            "{rule}: {done:?}"
        );
        let done = run(&["release", "--force", "up"]);
        assert!(done.out.contains("up/999"), "{rule}: {done:?}");

        let before = probe.commandstats("pttl");
        let done = run(&["status", "free"]);
        assert_eq!((done.code(), &*done.err), (1, ""), "{rule}: {done:?}");
        let reads = probe.commandstats("pttl") - before;
        assert!(reads <= most_reads, "{rule}: {reads}");
    }
    // A search would visit the keys of every application on the server.
    assert_eq!(probe.commandstats("scan"), 0);
}
