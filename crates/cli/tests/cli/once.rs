//! `run --once-per`: one of several hosts runs each tick.

use crate::common::*;

/// Runs `script` as the hourly job.
fn hourly(site: &Site, flags: &[&str], script: &str) -> Running {
    let job = ["job", "sh", "-c", script];
    site.spawn_patient(&[&["run", "--once-per", "1h"], flags, &job].concat())
}

#[test]
fn one_of_five_hosts_runs_the_job_and_the_others_skip_silently() {
    let site = Site::start(3);
    assert!(!site.run(&["status", "job"]).out.contains("last run"));
    let hosts: Vec<_> = (0..5)
        .map(|_| hourly(&site, &[], "echo ran >> log"))
        .collect();
    for host in hosts {
        let done = host.finish();
        assert_eq!((done.code(), &*done.err), (0, ""), "{done:?}");
    }
    let late = hourly(&site, &["-v"], "echo late >> log").finish();
    assert!(late.code() == 0 && late.err.contains("skipped"), "{late:?}");
    assert_eq!(site.read("log"), "ran\n");
    let status = site.run(&["status", "job"]);
    assert!(status.out.contains("last run finished 20"), "{status:?}");
}

#[test]
fn failed_run_is_repeated_unless_it_was_marked_first() {
    for (flags, expected) in [(&[][..], "failed\nran\n"), (&["--mark-first"], "failed\n")] {
        let site = Site::start(1);
        assert_eq!(
            hourly(&site, flags, "echo failed >> log; exit 3")
                .finish()
                .code(),
            3
        );
        assert_eq!(hourly(&site, flags, "echo ran >> log").finish().code(), 0);
        assert_eq!(site.read("log"), expected, "{flags:?}");
    }
}

#[test]
fn waiting_host_takes_over_from_a_runner_that_dies() {
    let site = Site::start(3);
    let runner = hourly(&site, &["--ttl", "6s"], "touch began; exec sleep 60");
    site.await_file("began");
    let impatient = hourly(&site, &["-n"], "touch impatient").finish();
    assert_eq!((impatient.code(), &*impatient.err), (0, ""));
    let strict = hourly(&site, &["-n", "--if-held", "fail"], "touch impatient");
    assert_eq!(strict.finish().code(), 75);
    let waiter = hourly(&site, &[], "touch took_over");
    runner.signal(libc::SIGKILL);
    assert_eq!(waiter.finish().code(), 0);
    assert!(site.exists("took_over") && !site.exists("impatient"));
}

#[test]
fn unusable_period_or_combination_is_wrong_usage() {
    let site = Site::start(1);
    for flags in [
        &["--once-per", "0"][..],
        &["--once-per", "60"],
        &["--once-per", "1h", "--permits", "2"],
        &["--once-per", "1h", "--shared"],
        &["--mark-first"],
    ] {
        let done = site.run(&[&["run"], flags, &["job", "touch", "ran"]].concat());
        assert_eq!(done.code(), 64, "{flags:?}: {done:?}");
    }
    assert!(!site.exists("ran"));
}
