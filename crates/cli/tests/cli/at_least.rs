//! `--at-least`: a short job runs on only one of several hosts, even if their clocks differ.

use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::Duration;

use crate::common::*;
use support::helpers::*;
use support::*;

/// After a short job, the keys must expire `--at-least` after the job's start. The minimums are long enough to outlast
/// any stall of the machine, so the test reads the keys' TTLs instead of waiting for the expiry.
#[test]
fn at_least_duration_counts_from_the_start_of_the_job() {
    let site = Site::start(5);
    let run = |args: &[&str]| {
        let mut command = site.command(args);
        command.env("QUORUMLOCK_TTL", "90s");
        command.env("QUORUMLOCK_MAX_TTL", "120s");
        command.env("QUORUMLOCK_NODE_TIMEOUT", "2s");
        Running::start(command).finish()
    };
    // One minimum is longer than the TTL, and one is shorter.
    for (name, least) in [("longer", 120_000), ("shorter", 60_000)] {
        let at_least = format!("{least}ms");
        let args = ["run", "--at-least", &at_least, "--label", "by hand", name];
        let began = std::time::Instant::now();
        let done = run(&[&args[..], &["sleep", "0.1"]].concat());
        assert_eq!((done.code(), &*done.err), (0, ""), "{done:?}");
        let owners = site.cluster.probe().owners(key(name));
        let passed = began.elapsed().as_millis() as i64;
        let lefts = owners.iter().flatten().map(|(_, left)| *left);
        let within = lefts.filter(|left| *left <= least - 100 && *left > least - passed - 100);
        assert!(within.count() >= 3, "{name}: {owners:?}");
        let done = run(&["status", name]);
        assert_eq!(done.code(), 0, "{done:?}");
        assert!(done.out.contains("held by by hand ("), "{done:?}");
        assert!(done.out.contains(", done, kept until 20"), "{done:?}");
        let again = run(&["run", "--at-least", &at_least, name, "--", "true"]);
        assert_eq!(again.code(), 75, "{again:?}");
    }
    // The label's key must expire together with the lock.
    let done = run(&["run", "--at-least", "500ms", "brief", "sleep", "0.1"]);
    assert_eq!(done.code(), 0, "{done:?}");
    assert!(site.no_key("brief", Duration::from_secs(15)));
}

#[test]
fn lock_is_released_when_job_outlasts_at_least() {
    let site = Site::start(3);
    let done = site.run(&["run", "--at-least", "100ms", "job", "--", "sleep", "0.2"]);
    assert_eq!(done.code(), 0, "{done:?}");
    assert!(site.no_key("job", SLACK));
}

#[test]
fn at_least_keeps_the_lock_after_a_failed_job() {
    let site = Site::start(3);
    let done = site.run(&["run", "--at-least", "5s", "job", "--", "false"]);
    assert_eq!(done.code(), 1, "{done:?}");
    let done = site.run(&["run", "--at-least", "5s", "job", "--", "touch", "ran"]);
    assert_eq!(done.code(), 75, "{done:?}");
    assert!(!site.exists("ran"));
}

/// Returns the path of libfaketime, if `scripts/test` has unpacked it or it is installed.
fn faketime() -> Option<String> {
    if let Ok(path) = std::env::var("TEST_FAKETIME") {
        return Some(path);
    }
    let output = Command::new("sh")
        .args([
            "-c",
            "ls /usr/lib/*/faketime/libfaketimeMT.so.1 2>/dev/null",
        ])
        .output();
    let text = String::from_utf8(output.ok()?.stdout).ok()?;
    text.lines().next().map(str::to_owned)
}

/// In each period, two hosts whose wall clocks are three minutes apart start the same job almost simultaneously.
/// Neither wall clock affects which host runs the job, or how long the key stays.
#[test]
fn job_runs_once_per_period_despite_clock_skew() {
    let site = Site::start(5);
    // `LD_PRELOAD` cannot hold a path with a space, which the checkout's may have.
    let library = site.path("faketime.so");
    std::fs::copy(faketime().expect("this test needs libfaketime"), &library).expect("a copy");
    let (periods, together) = pick((6, 6), (200, 10));
    let periods: Vec<_> = (0..periods).collect();
    let mut dice = Dice::new();
    for batch in periods.chunks(together) {
        let mut runs = Vec::new();
        let resources: Vec<_> = batch.iter().map(|it| format!("job-{it}")).collect();
        for resource in &resources {
            for skew in ["+0", "+180s"] {
                let script = "echo $(date +%s) >> $QUORUMLOCK_RESOURCE; sleep 0.02";
                let args = ["run", "--if-held", "skip", "--at-least", "10s", resource];
                let mut command = site.command(&[&args[..], &["--", "sh", "-c", script]].concat());
                command.env("LD_PRELOAD", &library).env("FAKETIME", skew);
                command.env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
                command.arg0("quorumlock");
                runs.push(Running::start(command));
                std::thread::sleep(dice.span(30 * MS));
            }
        }
        for run in runs {
            let done = run.finish();
            assert_eq!(done.code(), 0, "{done:?}");
        }
        for resource in &resources {
            let lines = site.read(resource).lines().count();
            assert_eq!(lines, 1, "{resource} ran {lines} times");
        }
    }
    // Check that libfaketime really skewed the clock.
    let time = |skew: &str| {
        let mut command = site.command(&["run", "clock", "--", "date", "+%s"]);
        command.env("LD_PRELOAD", &library).env("FAKETIME", skew);
        command.env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
        let done = Running::start(command).finish();
        done.out.trim().parse::<u64>().expect("seconds")
    };
    let (early, late) = (time("+0"), time("+180s"));
    assert!((179..=240).contains(&(late - early)), "{early} {late}");
}

/// The server starts to refuse writes while the job runs. The key must still last for `--at-least`, because it was
/// extended before the job started.
#[test]
fn at_least_keeps_the_lock_if_writes_fail_at_job_end() {
    let site = Site::start(1);
    let script = "touch began; while [ ! -e enough ]; do sleep 0.02; done";
    let mut command = site.command(&["run", "--at-least", "10m", "job", "sh", "-c", script]);
    command.env("QUORUMLOCK_MAX_TTL", "10m");
    command.env("QUORUMLOCK_TTL", "10s");
    command.env("QUORUMLOCK_NODE_TIMEOUT", "2s");
    let run = Running::start(command);
    site.await_file("began");
    let mut probe = site.cluster[0].probe();
    probe.command(&["CONFIG", "SET", "min-replicas-to-write", "1"]);
    std::fs::write(site.path("enough"), "").expect("a file");
    let done = run.finish();
    assert_eq!((done.code(), &*done.err), (0, ""), "{done:?}");
    let owners = site.cluster.probe().owners(key("job"));
    assert!(
        matches!(owners[..], [Some((_, left))] if left > 300_000),
        "{owners:?}"
    );
}

#[test]
fn at_least_releases_the_lock_if_the_program_cannot_start() {
    let site = Site::start(1);
    let args = ["run", "--at-least", "10s", "job"];
    let done = site.run(&[&args[..], &["./no-such-program"]].concat());
    assert_eq!(done.code(), 127, "{done:?}");
    let done = site.run(&[&args[..], &["true"]].concat());
    assert_eq!(done.code(), 0, "{done:?}");
}

#[test]
fn long_ttl_and_cooldown_are_granted() {
    for (nodes, option) in [(1, &[][..]), (3, &["--long-leases"])] {
        let site = Site::start(nodes);
        let done = site
            .spawn_patient(&["run", "--ttl", "10m", "job", "true"])
            .finish();
        assert_eq!((done.code(), &*done.err), (0, ""), "{done:?}");
        let args = [&["run"], option, &["--at-least", "1h", "alert", "true"]].concat();
        assert_eq!(site.spawn_patient(&args).finish().code(), 0);
        let owners = site.cluster.probe().owners(key("alert"));
        let long = owners
            .iter()
            .flatten()
            .filter(|(_, left)| *left > 3_500_000);
        assert!(long.count() > nodes / 2, "{owners:?}");
    }
}

#[test]
fn single_try_waits_for_its_proxy() {
    let site = Site::start(3);
    let proxies = Proxy::in_front_of_all(site.cluster.ports());
    let urls: Vec<_> = proxies.iter().map(Proxy::url).collect();
    site.configure("quorumlock.toml", &urls);
    // New nodes that appear one by one would have to wait for their votes.
    assert_eq!(site.run(&["run", "first", "sleep", "0.2"]).code(), 0);
    proxies.iter().for_each(Proxy::refuse);
    let job = site.spawn_patient(&["run", "--if-held", "skip", "job", "touch", "ran"]);
    // This run gives up after half of its minimum, before another host's run can be over.
    let late = site.run(&["run", "--at-least", "4s", "other", "true"]);
    assert_eq!(late.code(), 69, "{late:?}");
    proxies.iter().for_each(Proxy::reopen);
    assert_eq!(job.finish().code(), 0);
    assert!(site.exists("ran"));
}

/// The second reader's shorter minimum must not cut the share of the first.
#[test]
fn readers_keep_the_lock_for_their_longest_minimum() {
    let site = Site::start(1);
    let began = std::time::Instant::now();
    for minimum in ["--at-least=60s", "--at-least=20s"] {
        let args = ["run", "--shared", "--ttl=5m", minimum, "job", "true"];
        let done = site.spawn_patient(&args).finish();
        assert_eq!((done.code(), &*done.err), (0, ""), "{done:?}");
        let left = site.cluster[0].probe().pttl(key("job"));
        let least = 60_000 - began.elapsed().as_millis() as i64;
        assert!((least..65_000).contains(&left), "{minimum}: {left} ms");
    }
}

#[test]
fn command_stays_until_at_least_fits_a_zookeeper_session() {
    let server = Zookeeper::start_with(1, "maxSessionTimeout=6000");
    let dir = tempfile::tempdir().expect("a directory");
    let start = |args: &[&str]| {
        let mut command = command(dir.path(), args);
        command.env(
            "QUORUMLOCK_NODES",
            format!("zookeeper://{}", server.hosts()[0]),
        );
        command.env("QUORUMLOCK_TTL", "4s");
        command.env("QUORUMLOCK_NODE_TIMEOUT", "1500ms");
        Running::start(command)
    };
    assert_eq!(
        start(&["run", "--wait", "20s", "warm", "true"])
            .finish()
            .code(),
        0
    );
    let began = std::time::Instant::now();
    let done = start(&["run", "--at-least", "10s", "job", "true"]).finish();
    assert_eq!((done.code(), &*done.err), (0, ""), "{done:?}");
    assert_eq!(
        start(&["run", "--wait", "20s", "job", "true"])
            .finish()
            .code(),
        0
    );
    assert!(began.elapsed() >= Duration::from_secs(10));

    // A signal ends the stay, and the job's status counts.
    let staying = start(&["run", "--at-least", "60s", "stopped", "true"]);
    let is_kept = || {
        start(&["status", "stopped"])
            .finish()
            .out
            .contains("done, kept")
    };
    assert!(eventually(LIMIT, is_kept));
    staying.signal(libc::SIGTERM);
    let done = staying.finish();
    assert!(
        done.code() == 0 && done.err.contains("maxSessionTimeout"),
        "{done:?}"
    );
}
