//! Tests that the findings of `check` about a Sentinel service match how `run` behaves.

use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use support::helpers::MS;
use support::{SentinelService, Server};
use tempfile::TempDir;

use crate::common::{Done, Running, command};

/// A failure-detection timeout so long that the sentinels never start a failover by themselves.
const NEVER: Duration = Duration::from_secs(600);

/// A `ttl` at which `run` tolerates an outage of several seconds.
const TTL: Duration = Duration::from_secs(24);

struct Site {
    service: SentinelService,
    dir: TempDir,
}

impl Site {
    fn start() -> Site {
        Site {
            service: SentinelService::start(&Server::builder().aof(true), NEVER),
            dir: tempfile::tempdir().expect("a directory"),
        }
    }

    fn command(&self, args: &[&str]) -> Command {
        let mut command = command(self.dir.path(), args);
        command.env("QUORUMLOCK_NODES", self.service.url());
        command.env("QUORUMLOCK_TTL", format!("{}s", TTL.as_secs()));
        command
    }

    /// Runs `check`, and returns its result and the text of the finding that contains `words`.
    fn finding(&self, words: &str) -> (Done, String) {
        let done = Running::start(self.command(&["check", "--json"])).finish();
        let report: serde_json::Value = serde_json::from_str(&done.out).expect("a report");
        let findings = report["findings"].as_array().expect("findings").iter();
        let mut texts = findings.filter_map(|finding| finding["measured"].as_str());
        let text = texts.find(|text| text.contains(words)).map(str::to_owned);
        let text = text.unwrap_or_else(|| panic!("nothing about {words}: {done:?}"));
        (done, text)
    }
}

/// The primary needs one replica for writes, and has only one. After a failover the new primary would refuse every
/// extension until the old primary rejoins, about ten seconds later. `check` must warn of this.
#[test]
fn check_warns_of_min_replicas_without_a_spare_replica() {
    let site = Site::start();
    let primary = &site.service.servers[0];
    let set = ["CONFIG", "SET", "min-replicas-to-write", "1"];
    assert_eq!(primary.patient_probe().command(&set).error(), None);
    let (done, _) = site.finding("min-replicas-to-write is 1, and no replica is spare");
    assert_ne!(done.code(), 0);
}

/// The primary is down for almost as long as `check` says that `run` tolerates, and all jobs must keep their locks.
/// Their starts are staggered, so that the outage begins just before one job's extension.
#[support::tier(full, "waits for an outage and a TTL")]
#[test]
fn jobs_survive_a_primary_outage_that_check_calls_tolerable() {
    let site = Site::start();
    let (_, text) = site.finding("under `run`");
    let figure = text
        .split("less than about ")
        .nth(1)
        .and_then(|it| it.split_once(" s "));
    let promised = Duration::from_secs_f64(figure.expect("seconds").0.parse().expect("a number"));

    let job = "until [ -e end ]; do sleep 0.2; done";
    let start = |number| {
        sleep(TTL / 3 / 8);
        Running::start(site.command(&["run", &format!("job-{number}"), "sh", "-c", job]))
    };
    let jobs: Vec<_> = (0..8).map(start).collect();
    sleep(TTL / 3);

    // Restart one second early, to give the server time to start on a busy machine.
    let primary = &site.service.servers[0];
    let began = Instant::now();
    primary.stop();
    sleep((promised - 1_000 * MS).saturating_sub(began.elapsed()));
    primary.restart();
    let outage = began.elapsed();
    sleep(TTL.saturating_sub(outage));

    std::fs::write(site.dir.path().join("end"), "").expect("a file");
    for job in jobs {
        let done = job.finish();
        assert_eq!(
            done.code(),
            0,
            "away for {outage:?} of {promised:?}: {done:?}"
        );
    }
}

/// Returns the TTL that `check` proposes for the nodes of `url`, whose timeout it must name as `setting`.
fn proposed_ttl(url: &str, setting: &str) -> String {
    let dir = tempfile::tempdir().expect("a directory");
    let done = Running::start(command(dir.path(), &["check", "--node", url])).finish();
    assert!(done.out.contains(setting), "{done:?}");
    let (_, rest) = done.out.split_once("set ttl to ").expect(&done.out);
    rest.split_whitespace().next().expect("a TTL").to_owned()
}

#[test]
fn check_reads_the_failover_time_from_the_servers() {
    let service = SentinelService::start(&Server::builder(), 30_000 * MS);
    assert_eq!(
        proposed_ttl(&service.url(), "down-after-milliseconds 30000"),
        "55s"
    );
    let cluster = support::ShardedCluster::one_shard(&Server::builder(), 15_000 * MS);
    assert_eq!(
        proposed_ttl(&cluster.url(), "cluster-node-timeout 15000"),
        "45s"
    );
}

#[support::tier(full, "waits for a failover and a TTL")]
#[test]
fn job_survives_a_crash_only_with_the_proposed_ttl() {
    let site = Site {
        service: SentinelService::start(&Server::builder(), 8_000 * MS),
        dir: tempfile::tempdir().expect("a directory"),
    };
    let proposed = proposed_ttl(&site.service.url(), "down-after-milliseconds 8000");
    let jobs = ["10s", &proposed].map(|ttl| {
        let script = format!("touch {ttl}; sleep 30");
        let job = Running::start(site.command(&["run", "--ttl", ttl, ttl, "sh", "-c", &script]));
        assert!(support::eventually(TTL, || site
            .dir
            .path()
            .join(ttl)
            .exists()));
        job
    });
    site.service.await_replication();
    site.service.servers[0].kill();
    let done = jobs.map(|job| job.finish_within(3 * TTL));
    assert_eq!(done.each_ref().map(Done::code), [76, 0], "{done:?}");
}
