//! The nodes' clocks step forward while a job runs, which cuts its lease by as much.

use std::time::Duration;

use crate::common::*;
use support::helpers::*;
use support::*;

/// Starts a job on nodes that share `clock`. The job notes TERM in the file `told`, and runs until there is a file `end`.
fn start(nodes: usize, clock: &ServerClock, settings: &str) -> (Site, Running) {
    let site = Site {
        cluster: Cluster::with(nodes, |_, server| clock.of(server)),
        dir: tempfile::tempdir().expect("a directory"),
        ttl: TTL,
    };
    let text = format!("nodes = {:?}\n{settings}", site.cluster.urls());
    std::fs::write(site.path("quorumlock.toml"), text).expect("a file");
    let script =
        "trap ': > told' TERM; echo $$ > pid; : > up; until [ -e end ]; do sleep 0.1; done";
    let run = site.spawn(&["run", "job", "sh", "-c", script]);
    site.await_file("up");
    // The client needs a reading of the clocks from before the step.
    std::thread::sleep(1_500 * MS);
    (site, run)
}

/// The step of 52 s leaves less than the grace, so the job depends on TERM waiting for an extension.
#[test]
fn job_survives_a_step_within_its_lease() {
    let long = "ttl = '60s'\nextend_every = '1s'\nnode_timeout = '2s'";
    for (nodes, settings, step) in [(1, "ttl = '10s'", 2), (3, "ttl = '10s'", 2), (3, long, 52)] {
        let clock = ServerClock::default();
        let (site, mut run) = start(nodes, &clock, settings);
        clock.set(step);
        let has_ended = eventually(4_000 * MS, || run.has_ended());
        std::fs::write(site.path("end"), "").expect("a file");
        let done = run.finish();
        assert!(!has_ended && !site.exists("told"), "{step} s: {done:?}");
        assert_eq!(done.code(), 0, "{step} s: {done:?}");
        assert!(!done.err.contains("drift"), "{step} s: {done:?}");
    }
}

/// The node refuses extensions, so the cut is final. The command is stopped once it has seen the cut, and only the
/// watchdog can then end the job in time.
#[test]
fn watchdog_follows_a_cut_lease() {
    let clock = ServerClock::default();
    let (site, run) = start(1, &clock, "ttl = '60s'\nextend_every = '500ms'");
    let mut probe = site.cluster[0].patient_probe();
    probe.command(&["ACL", "SETUSER", "default", "-pexpire"]);
    clock.set_ahead(Duration::from_secs(54));
    site.await_file("told");
    run.signal(libc::SIGSTOP);
    let pid = site.read("pid").trim().parse().expect("a number");
    assert!(is_alive(pid));
    assert!(eventually(LIMIT, || probe.get(key("job")).is_none()));
    assert!(!is_alive(pid), "the job works without its lock");
    run.signal(libc::SIGCONT);
    assert_eq!(run.finish().code(), 76);
}
