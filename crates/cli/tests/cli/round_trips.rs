//! The command at a distance from its store: requests that it must not wait for one after the other.

use std::time::Duration;

use crate::common::*;
use support::helpers::*;
use support::*;

const STUCK: &str = "touch began; until [ -e enough ]; do sleep 0.02; done";

/// 2020-05-02T03:00:00Z, in milliseconds since 1970.
const TICK: u64 = 1_588_388_400_000;

fn end_stuck_job(site: &Site) {
    std::fs::write(site.path("enough"), "").expect("a file");
}

/// A call for `TICK` that does not wait. If it gave a holder time to record its start, that would take 45 s.
fn call_with_long_timeout(site: &Site) -> Running {
    let words = [
        "run",
        "-n",
        "--once-for=2020-05-02T03:00:00Z",
        "job",
        "false",
    ];
    let mut command = site.command(&words);
    command.envs([("QUORUMLOCK_TTL", "60s"), ("QUORUMLOCK_MAX_TTL", "60s")]);
    command.env("QUORUMLOCK_NODE_TIMEOUT", "15s");
    command.env("QUORUMLOCK_RESTART_GUARD", "off");
    Running::start(command)
}

/// A listing reads for 10 s at most, which is 200 round trips here.
#[test]
fn distant_listing_has_ten_thousand_marks() {
    let site = Site::start(1);
    let pattern = key("@");
    let (start, end) = pattern.split_once('@').expect("a name");
    let fill = "for n = 1, 10000 do \
                redis.call('SET', ARGV[1] .. n .. ARGV[2] .. ':done', string.format('%016d %016d 1 1', n, n)) end";
    site.cluster[0]
        .probe()
        .command(&["EVAL", fill, "0", start, end]);
    let proxy = Proxy::in_front_of(site.cluster[0].port());
    proxy.delay(25 * MS);
    let done = site
        .spawn_patient(&["--json", "--node", &proxy.url(), "marks"])
        .finish();
    assert_eq!(done.code(), 0, "{}", done.err);
    let found: serde_json::Value = serde_json::from_str(&done.out).expect("JSON");
    let marks = found["marks"].as_array().expect("a list");
    assert_eq!(marks.len(), 10_000);
    for mark in marks {
        assert_eq!(mark["resource"], mark["tick_ms"].to_string());
    }
}

#[test]
fn label_is_removed_before_the_release_is_answered() {
    let site = Site::start(1);
    let proxy = Proxy::in_front_of(site.cluster[0].port());
    let run = site.spawn_patient(&["--node", &proxy.url(), "run", "job", "-c", STUCK]);
    let is_labelled = || site.run(&["status", "job"]).out.contains(", process ");
    assert!(eventually(LIMIT, is_labelled));
    proxy.hold_replies();
    end_stuck_job(&site);
    assert!(site.no_key("job", LIMIT));
    // The requests were sent together, but the node may still be reading the last of them.
    std::thread::sleep(200 * MS);
    let mut probe = site.cluster[0].probe();
    let before = probe.commandstats("getrange");
    proxy.heal();
    assert_eq!(run.finish().code(), 0);
    assert_eq!(probe.commandstats("getrange"), before);
}

#[test]
fn refused_call_does_not_poll_behind_an_older_run() {
    let site = Site::start(1);
    let earlier = "--once-for=2020-05-01T03:00:00Z";
    let _runner = site.spawn_patient(&["run", earlier, "job", "-c", STUCK]);
    let is_labelled = || site.run(&["status", "job"]).out.contains(", process ");
    assert!(eventually(LIMIT, is_labelled));
    let done = call_with_long_timeout(&site).finish();
    assert!(
        done.code() == 75 && done.err.contains("no run has started"),
        "{done:?}"
    );
}

#[test]
fn refused_call_lets_a_new_holder_record_its_start() {
    let site = Site::start(1);
    site.occupy("job", 2 * LIMIT);
    let mut call = call_with_long_timeout(&site);
    assert!(!eventually(Duration::from_secs(2), || call.has_ended()));
    let started = format!("{0:016} {0:016} 0 0 0 {TICK:016} 0", 0);
    site.cluster[0]
        .probe()
        .set_raw(key("job") + ":done", started, None);
    let done = call.finish();
    assert_eq!((done.code(), &*done.err), (0, ""));
}
