//! The lock is lost while the child runs. No process of the job may outlive the lock's validity.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use crate::common::*;
use support::helpers::*;
use support::*;

/// A shell script whose background subshell ignores TERM, and appends the system's uptime to a file every few
/// milliseconds as a heartbeat.
const BEATS: &str = "(trap '' TERM; while :; do cut -d' ' -f1 /proc/uptime >> beats-$N; done) & \
                     trap '' TERM; touch up-$N; wait; sleep 60";

/// The last heartbeat, in hundredths of a second since the boot.
fn last(text: &str) -> u64 {
    let line = text.lines().rfind(|line| line.contains('.'));
    let line = line.unwrap_or_else(|| panic!("no time in {text:?}"));
    line.replace('.', "").parse().expect("a number")
}

#[test]
fn partitioned_job_is_killed_before_the_next_holder_starts() {
    let site = Site::with(5, Duration::from_secs(1));
    let (rounds, together) = pick((1, 3), (20, 5));
    for round in 0..rounds {
        let proxies = Proxy::in_front_of_all(site.cluster.ports());
        let urls: Vec<_> = proxies.iter().map(Proxy::url).collect();
        site.configure("proxied.toml", &urls);
        let name = |index: usize| format!("{round}-{index}");
        let runs: Vec<_> = (0..together)
            .map(|index| {
                let name = name(index);
                let resource = format!("job-{name}");
                let args = ["run", "--config", "proxied.toml", "--grace", "200ms"];
                let args = [&args[..], &[&*resource, "--", "sh", "-c", BEATS]].concat();
                let mut command = site.command(&args);
                command.env("N", &name);
                let holder = Running::start(command);
                site.await_file(&format!("up-{name}"));
                let script = format!("cut -d' ' -f1 /proc/uptime > rival-{name}");
                let rival = ["run", "--wait", "20s", &resource, "--", "sh", "-c", &script];
                (name, holder, site.spawn(&rival))
            })
            .collect();
        std::thread::sleep(100 * MS);
        for proxy in &proxies {
            proxy.blackhole();
        }
        for (name, holder, rival) in runs {
            let done = holder.finish();
            assert_eq!(done.code(), 76, "{done:?}");
            assert!(done.err.contains("about to be lost"), "{done:?}");
            let done = rival.finish();
            assert_eq!(done.code(), 0, "{done:?}");
            let beat = last(&site.read(&format!("beats-{name}")));
            let start = last(&site.read(&format!("rival-{name}")));
            assert!(
                beat < start,
                "{name}: a beat at {beat}, the rival at {start}"
            );
        }
    }
}

#[test]
fn child_gets_its_grace_period_after_sigterm() {
    let site = Site::with(5, TTL);
    let script = "trap 'touch told; sleep 0.3; touch tidied; exit 0' TERM; touch up; \
                  while :; do sleep 0.01; done";
    let run = site.spawn(&["run", "--grace", "700ms", "job", "--", "sh", "-c", script]);
    site.await_file("up");
    for node in 0..3 {
        site.cluster[node].pause();
    }
    let done = run.finish();
    for node in 0..3 {
        site.cluster[node].resume();
    }
    assert_eq!(done.code(), 76, "{done:?}");
    assert!(site.exists("told") && site.exists("tidied"), "{done:?}");
    let advice = "raise --ttl (2s), or lower --grace (700.0ms)\n";
    assert!(done.err.contains(advice), "{done:?}");
}

#[test]
fn ended_job_is_told_what_limits_its_lease() {
    for (ttl, remedy) in [("2s", "with --long-leases"), ("4s", "add --long-leases")] {
        let site = Site::with(3, TTL);
        let mut command = site.command(&[
            "run",
            "--ttl",
            ttl,
            "--also",
            "job",
            "job",
            "-c",
            "touch up; sleep 60",
        ]);
        command.env("QUORUMLOCK_MAX_TTL", "2s");
        command.env("QUORUMLOCK_EXTEND_EVERY", "600ms");
        let run = Running::start(command);
        site.await_file("up");
        site.cluster.iter().for_each(Server::kill);
        let done = run.finish();
        for advice in [remedy, "lower extend_every", "lock \"job\" was"] {
            assert!(done.err.contains(advice), "{done:?}");
        }
    }
}

/// Starts a job that runs until it is stopped, lets `trouble` happen, and returns the messages of `run`.
fn messages_after(dir: &Path, mut run: Command, trouble: impl FnOnce()) -> Vec<String> {
    run.args(["run", "--ttl=4s", "job", "-c", "touch up; exec sleep 60"]);
    let run = Running::start(run);
    assert!(eventually(LIMIT, || dir.join("up").exists()));
    trouble();
    let done = run.finish();
    assert_eq!(done.code(), 76, "{done:?}");
    done.err.lines().map(str::to_owned).collect()
}

/// Asserts that one message says that the job was stopped, with these `words`, and that none advises a longer TTL.
#[track_caller]
fn assert_stopped_for(messages: &[String], words: &str) {
    let outcome = "stopped the job, because lock \"job\" was lost: ";
    let explains = |line: &String| line.contains(outcome) && line.contains(words);
    assert!(messages.iter().any(explains), "{messages:#?}");
    assert!(!messages.concat().contains("--ttl"), "{messages:#?}");
}

#[test]
fn changed_password_is_named_as_the_cause() {
    let site = Site::start(1);
    let messages = messages_after(site.dir.path(), site.command(&[]), || {
        let mut probe = site.cluster[0].probe();
        probe.command(&["CONFIG", "SET", "requirepass", "new"]);
        probe.command(&["CLIENT", "KILL", "TYPE", "normal"]);
        probe.command(&["CLIENT", "KILL", "TYPE", "pubsub"]);
    });
    assert_stopped_for(&messages, "correct the credentials");
    assert_eq!(messages.len(), 2, "TERM, and the cause: {messages:#?}");
}

#[test]
fn forced_release_is_named_as_the_cause() {
    let site = Site::start(1);
    let release = || assert_eq!(site.run(&["release", "--force", "job"]).code(), 0);
    let messages = messages_after(site.dir.path(), site.command(&[]), release);
    assert_stopped_for(&messages, "released by force");
}

#[test]
fn full_pooler_is_named_as_the_cause() {
    let (server, dir) = (Postgres::start(), tempfile::tempdir().expect("a directory"));
    server.psql(quorumlock::POSTGRES_TABLE);
    let pooler = PgBouncer::start(&server, "transaction", 1);
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let url = pooler.url();
    let messages = messages_after(dir.path(), command(dir.path(), &["--node", &url]), || {
        // An open transaction keeps the pool's only connection.
        runtime.block_on(async {
            let connected = tokio_postgres::connect(&url, tokio_postgres::NoTls).await;
            let (client, connection) = connected.expect("a connection");
            tokio::spawn(connection);
            client.batch_execute("BEGIN").await.expect("a transaction");
            tokio::spawn(async move {
                let _client = client;
                std::future::pending::<()>().await
            });
        });
    });
    assert_stopped_for(&messages, "a pool of their own");
}

/// The key vanishes just before the job ends, so only the release notices that.
#[test]
fn loss_after_the_job_names_the_jobs_status() {
    let site = Site::start(1);
    let script = format!(
        "{} release --force job; exit 3",
        env!("CARGO_BIN_EXE_quorumlock")
    );
    let mut run = site.command(&["run", "job", "-c", &script]);
    run.envs([
        ("QUORUMLOCK_TTL", "60s"),
        ("QUORUMLOCK_MAX_TTL", "60s"),
        ("QUORUMLOCK_EXTEND_EVERY", "20s"),
    ]);
    let done = Running::start(run).finish();
    assert_eq!(done.code(), 76, "{done:?}");
    assert!(
        done.err.contains("the job has ended with status 3, but"),
        "{done:?}"
    );
}

#[test]
fn eviction_of_held_locks_is_warned_of() {
    let site = Site::start(1);
    let run = |flags: &[&str]| {
        site.spawn_patient(&[&["run"], flags, &["job", "true"]].concat())
            .finish()
    };
    let mut probe = site.cluster[0].probe();
    probe.command(&["CONFIG", "SET", "maxmemory-policy", "volatile-ttl"]);
    probe.command(&["CONFIG", "SET", "maxmemory", "4mb"]);
    assert_eq!(run(&[]).err, "");
    for page in 0..40 {
        probe.set_raw(format!("page:{page}"), "x".repeat(200_000), Some(LIMIT));
    }
    probe.command(&["CONFIG", "SET", "maxmemory", "100mb"]);
    let warned = run(&[]);
    assert!(
        warned.code() == 0 && warned.err.contains("has volatile-ttl: "),
        "{warned:?}"
    );
    assert_eq!(run(&["--quiet"]).err, "");
}

/// The outage begins shortly before a guard of the library would make its first extension.
#[test]
fn job_survives_an_outage_of_half_its_ttl() {
    let site = Site::with(1, Duration::from_secs(10));
    let script = "touch up; until [ -e end ]; do sleep 0.1; done";
    let mut command = site.command(&["run", "job", "sh", "-c", script]);
    command.env("QUORUMLOCK_NODE_TIMEOUT", "500ms");
    let run = Running::start(command);
    site.await_file("up");
    std::thread::sleep(site.ttl / 4);
    site.cluster[0].pause();
    std::thread::sleep(site.ttl / 2);
    site.cluster[0].resume();
    std::fs::write(site.path("end"), "").expect("a file");
    let done = run.finish();
    assert_eq!(done.code(), 0, "{done:?}");
}

/// The pause leaves less of the lease than the grace. The job goes on if the lease can then be extended, and otherwise
/// still gets TERM before KILL.
#[test]
fn pause_into_the_grace_ends_the_job_only_in_an_outage() {
    for is_outage in [false, true] {
        let site = Site::start(1);
        let script = "trap 'touch told; exit' TERM; touch up; until [ -e end ]; do sleep 0.1; done";
        let mut run = site.spawn_patient(&["run", "--grace", "6s", "job", "sh", "-c", script]);
        site.await_file("up");
        await_turn(run.pid());
        run.signal(libc::SIGSTOP);
        // The node answers late, so that the extension cannot win the race with the first look at the lease.
        site.cluster[0].pause();
        std::thread::sleep(4_500 * MS);
        run.signal(libc::SIGCONT);
        if !is_outage {
            std::thread::sleep(200 * MS);
            site.cluster[0].resume();
            assert!(!eventually(2_500 * MS, || run.has_ended()));
            std::fs::write(site.path("end"), "").expect("a file");
        }
        let done = run.finish();
        assert_eq!(done.code(), if is_outage { 76 } else { 0 }, "{done:?}");
        assert_eq!(site.exists("told"), is_outage, "{done:?}");
    }
}

#[test]
fn reaching_max_hold_is_reported_as_the_cause() {
    let site = Site::with(3, TTL);
    let max_hold = |span: &str, args: &[&str]| {
        let mut command = site.command(args);
        command.env("QUORUMLOCK_MAX_HOLD", span);
        Running::start(command).finish()
    };
    let args = ["run", "--grace", "500ms", "job", "--", "sleep", "60"];
    let done = max_hold("3s", &args);
    assert_eq!(done.code(), 76, "{done:?}");
    assert!(done.err.contains("max_hold allows"), "{done:?}");
    assert!(!done.err.contains("no quorum"), "{done:?}");
    let done = max_hold("500ms", &args);
    assert_eq!(done.code(), 64, "{done:?}");
    assert!(
        done.err.contains("max_hold = 500ms (environment"),
        "{done:?}"
    );
}

/// `timeout` runs its program in a separate process group. That program must die when the lock is lost, and when the
/// command is terminated, killed or stopped.
#[test]
fn process_in_another_group_never_outlives_the_lock() {
    let site = Site::with(3, Duration::from_secs(2));
    let script = "timeout 60 sh -c 'echo $$ > pid; touch up; sleep 60'; sleep 60";
    for trouble in ["lost", "ended", "killed", "stopped"] {
        let mut run = site.spawn(&["run", "job", "--", "sh", "-c", script]);
        site.await_file("up");
        let pid = site.read("pid").trim().parse().expect("a number");
        assert!(is_alive(pid));
        let code = match trouble {
            "lost" => {
                site.vacate("job");
                Some(76)
            }
            "ended" => {
                run.signal(libc::SIGTERM);
                Some(128 + libc::SIGTERM)
            }
            "killed" => {
                run.signal(libc::SIGKILL);
                None
            }
            _ => {
                run.signal(libc::SIGSTOP);
                let probe = site.cluster.probe();
                while is_alive(pid) {
                    let held = probe.holder_by_quorum(key("job")).is_some();
                    assert!(held || !is_alive(pid), "it works without the lock");
                    std::thread::sleep(5 * MS);
                }
                let over = || probe.holder_by_quorum(key("job")).is_none();
                assert!(eventually(LIMIT, over), "the lock did not expire");
                run.signal(libc::SIGCONT);
                Some(76)
            }
        };
        assert_eq!(run.wait(LIMIT).code(), code, "{trouble}");
        // A killed command cannot wait for the process to die, so the watchdog gets a second to kill it.
        let within = if trouble == "killed" { 1000 } else { 0 } * MS;
        assert!(
            eventually(within, || !is_alive(pid)),
            "{trouble}: the process is still running"
        );
        site.vacate("job");
        std::fs::remove_file(site.path("up")).expect("it was there");
    }
}

#[test]
fn stopped_child_is_killed_when_the_lock_is_lost() {
    let site = Site::with(3, Duration::from_secs(1));
    let run = site.spawn(&[
        "run",
        "job",
        "--",
        "sh",
        "-c",
        "echo $$ > pid; kill -STOP $$",
    ]);
    let stopped = eventually(LIMIT, || {
        let pid = site.read("pid").trim().parse().ok();
        pid.and_then(state_of) == Some('T')
    });
    assert!(stopped, "it does not stop");
    site.vacate("job");
    assert_eq!(run.finish().code(), 76);
    let pid = site.read("pid").trim().parse().expect("a number");
    assert!(!is_alive(pid));
}

#[test]
fn lock_survives_two_failed_nodes_of_five() {
    let site = Site::with(5, Duration::from_secs(1));
    let run = site.spawn(&[
        "run",
        "job",
        "--",
        "sh",
        "-c",
        "touch up; sleep 1.6; exit 4",
    ]);
    site.await_file("up");
    site.cluster[0].pause();
    site.cluster[1].kill();
    let done = run.finish();
    site.cluster[0].resume();
    assert_eq!((done.code(), &*done.err), (4, ""), "{done:?}");
}
