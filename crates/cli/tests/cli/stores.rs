//! The cases of `run` and `status` that depend on the store, on each store.

use std::fs;
use std::process::Command;
use std::time::{Duration, UNIX_EPOCH};

use futures::stream::{self, StreamExt};
use tempfile::TempDir;

use crate::common::*;
use support::*;

/// One server of a store, and a directory for the commands that use it.
struct Store {
    url: String,
    dir: TempDir,
}

impl Store {
    fn at(url: String) -> Store {
        let dir = tempfile::tempdir().expect("a directory");
        Store { url, dir }
    }

    /// Starts `quorumlock run` with the words of `flags`, the last of which is the name. `wait` is configured.
    fn run(&self, wait: &str, flags: &str, script: &str) -> Running {
        let words = ["run"].into_iter().chain(flags.split(' '));
        self.start(wait, &Vec::from_iter(words.chain(["sh", "-c", script])))
    }

    fn start(&self, wait: &str, words: &[&str]) -> Running {
        Running::start(self.command(wait, words))
    }

    fn command(&self, wait: &str, words: &[&str]) -> Command {
        let mut command = command(self.dir.path(), words);
        command.env("QUORUMLOCK_NODES", &self.url);
        command.env("QUORUMLOCK_NODE_TIMEOUT", "2s");
        command.env("QUORUMLOCK_WAIT", wait);
        command
    }

    /// Starts a job that fails once [`Store::end_jobs`] is called.
    fn hang(&self, flags: &str) -> Running {
        let script = "touch began; until [ -e enough ]; do sleep 0.02; done; exit 3";
        let runner = self.run("30s", flags, script);
        let began = || fs::remove_file(self.dir.path().join("began")).is_ok();
        assert!(eventually(LIMIT, began), "{flags}");
        runner
    }

    fn end_jobs(&self) {
        fs::write(self.dir.path().join("enough"), "").expect("a file");
    }
}

fn scheduled_calls_succeed_only_if_their_tick_runs(store: &Store) {
    let call = |flags: &str| store.run("1s", flags, "echo ran");
    let assert_missed = |flags: &str, reason: &str| {
        let done = call(flags).finish();
        assert_eq!((done.code(), &*done.out), (75, ""), "{flags}: {done:?}");
        assert!(done.err.contains(reason), "{flags}: {done:?}");
    };
    let first = store.run("30s", "--once-per 1h shared", "echo ran");
    assert_eq!(first.finish().out, "ran\n");
    assert_missed("-q --if-held skip --once-per 1d shared", "another schedule");

    let daily = "--once-for 2020-05-01T03:00:00Z daily";
    let runners = [daily, "--once-per 1h hourly"].map(|flags| store.hang(flags));
    let mut standbys = [daily, "--once-per 1h hourly"].map(call);
    let next_day = "-q --once-for 2020-05-02T03:00:00Z daily";
    assert_missed(next_day, "no run has started");

    // A standby leaves in silence when its tick ends, or the wait of its flag.
    let brief = store.hang("--once-per 12s brief");
    for flags in ["--once-per 12s brief", "--wait 1s --once-per 1h hourly"] {
        let done = call(flags).finish();
        assert_eq!(
            (done.code(), &*done.out, &*done.err),
            (0, "", ""),
            "{flags}"
        );
    }

    // The others have outlasted their configured wait several times, and take over.
    assert!(!standbys.iter_mut().any(Running::has_ended));
    store.end_jobs();
    for done in standbys.map(Running::finish) {
        assert_eq!((done.code(), &*done.out, &*done.err), (0, "ran\n", ""));
    }
    for runner in runners.into_iter().chain([brief]) {
        assert_eq!(runner.finish().code(), 3);
    }
}

/// A scheduler retries a run that was killed long after its tick. The dead run's lock outlasts four waits.
fn late_retry_outwaits_a_dead_holder(store: &Store) {
    let schedule = daily_schedule_since(20);
    let call = |wait, script| {
        let flags = ["run", "--time-zone=UTC", "--schedule", &schedule];
        store.start(
            wait,
            &[&flags[..], &["killed", "sh", "-c", script]].concat(),
        )
    };
    let runner = call("30s", "touch doomed; exec sleep 60");
    assert!(eventually(LIMIT, || store
        .dir
        .path()
        .join("doomed")
        .exists()));
    runner.signal(libc::SIGKILL);
    let done = call("1s", "echo ran").finish();
    assert_eq!((done.code(), &*done.out, &*done.err), (0, "ran\n", ""));
}

/// A watcher learns of the end of a run from a notification. Its next read would otherwise come after 100 s.
fn watcher_sees_a_run_end(store: &Store, runners_url: &str) {
    let seen = store.dir.path().join("seen");
    let mut watch = store.command("30s", &["watch", "led"]);
    watch.envs([("QUORUMLOCK_TTL", "5m"), ("QUORUMLOCK_MAX_TTL", "5m")]);
    watch.stdout(fs::File::create(&seen).expect("a file"));
    let _watcher = Running::start(watch);
    let script = "until grep -q web-3 seen; do sleep 0.02; done";
    let mut run = store.command("30s", &["run", "--label=web-3", "led", "-c", script]);
    run.envs([("QUORUMLOCK_TTL", "5m"), ("QUORUMLOCK_MAX_TTL", "5m")]);
    run.env("QUORUMLOCK_NODES", runners_url);
    run.env("QUORUMLOCK_NODE_TIMEOUT", "10s");
    assert_eq!(Running::start(run).finish().code(), 0);
    let is_last = |text: String| {
        text.lines()
            .last()
            .is_some_and(|line| line.contains("nobody"))
    };
    assert!(eventually(LIMIT, || fs::read_to_string(&seen).is_ok_and(is_last)));
}

fn max_hold_ends_a_hung_job(store: &Store) {
    let done = store.run("30s", "--max-hold 5s hung", "exec sleep 60");
    let done = done.finish();
    assert!(
        done.code() == 76 && done.err.contains("max_hold"),
        "{done:?}"
    );
    let next = store.run("30s", "--max-hold 1h hung", "echo ran").finish();
    assert_eq!((next.code(), &*next.out), (0, "ran\n"), "{next:?}");
}

fn status_finds_a_semaphores_permits(store: &Store) {
    let names = "--also up/10 --also up/2 --also up/02 --also up/1000 up/999";
    let status = format!("{} status up", env!("CARGO_BIN_EXE_quorumlock"));
    let done = store.run("30s", names, &status).finish();
    assert!(done.out.contains(": 3 permits held"), "{done:?}");
    let places = ["up/2", "up/10", "up/999"].map(|name| done.out.find(name));
    assert!(places[0].is_some() && places.is_sorted(), "{done:?}");
    assert_eq!(store.start("30s", &["status", "up"]).finish().code(), 1);
}

/// There are more marks than one request reads on any store, and each has its own tick.
fn marks_lists_every_job(store: &Store) {
    const JOBS: u64 = 300;
    let config = quorumlock::Config::new([&store.url]).node_timeout(Duration::from_secs(2));
    let client = quorumlock::Client::with_config(config).expect("a client");
    let run = async |second| {
        let tick = UNIX_EPOCH + Duration::from_secs(second);
        let job = client.lock(format!("many/{second}000")).once_for(tick);
        assert_eq!(
            job.run(async |_| Ok::<_, ()>(())).await.expect("a run"),
            Ok(Some(()))
        );
    };
    helpers::block_on(stream::iter(1..=JOBS).for_each_concurrent(32, run));
    let done = store.start("30s", &["--json", "marks", "many/"]).finish();
    let found: serde_json::Value = serde_json::from_str(&done.out).expect("JSON");
    let marks = found["marks"].as_array().expect("a list");
    assert_eq!((done.code(), marks.len() as u64), (0, JOBS), "{}", done.err);
    for mark in marks {
        assert_eq!(mark["resource"], format!("many/{}", mark["tick_ms"]));
    }
}

fn assert_all(store: &Store) {
    marks_lists_every_job(store);
    status_finds_a_semaphores_permits(store);
    std::thread::scope(|scope| {
        scope.spawn(|| max_hold_ends_a_hung_job(store));
        scope.spawn(|| late_retry_outwaits_a_dead_holder(store));
        scope.spawn(|| watcher_sees_a_run_end(store, &store.url));
        scheduled_calls_succeed_only_if_their_tick_runs(store);
    });
}

#[test]
fn jobs_on_redis() {
    let server = Server::start();
    assert_all(&Store::at(server.url()));
}

#[test]
fn jobs_on_postgres() {
    let server = Postgres::start();
    server.psql(quorumlock::POSTGRES_TABLE);
    assert_all(&Store::at(server.url("postgres")));
}

/// The notification needs two round trips, which here take longer than the command waits after its release.
#[test]
fn watcher_sees_a_distant_run_end_on_postgres() {
    let server = Postgres::on_tcp();
    server.psql(quorumlock::POSTGRES_TABLE);
    let proxy = Proxy::in_front_of(server.port());
    proxy.delay(Duration::from_millis(100));
    let distant = format!("postgres://postgres@127.0.0.1:{}/postgres", proxy.port());
    let near = format!("{}&port={}", server.url("postgres"), server.port());
    watcher_sees_a_run_end(&Store::at(near), &distant);
}

#[test]
fn status_on_postgres_reads_only_its_own_rows() {
    let server = Postgres::start();
    server.psql(quorumlock::POSTGRES_TABLE);
    server.psql(
        "INSERT INTO quorumlock_lease (id, name, owner, until, token)
         SELECT sha256(n::text::bytea), n::text::bytea, '', 'epoch', 0 FROM generate_series(1, 100000) AS n;
         ANALYZE quorumlock_lease",
    );
    let store = Store::at(server.url("postgres"));
    assert_eq!(store.start("30s", &["status", "free"]).finish().code(), 1);
    let counter = |name: &str| {
        let sql =
            format!("SELECT {name} FROM pg_stat_user_tables WHERE relname = 'quorumlock_lease'");
        server.psql(&sql).trim().parse::<u64>().expect("a number")
    };
    // A session reports its counters when it ends.
    assert!(eventually(LIMIT, || counter("idx_scan") > 0));
    assert_eq!(counter("seq_tup_read"), 0);
}

#[test]
fn jobs_on_etcd() {
    let server = Etcd::vendored(1);
    assert_all(&Store::at(format!("etcd://{}", server.hosts()[0])));
}

#[test]
fn jobs_on_zookeeper() {
    let server = Zookeeper::start(1);
    assert_all(&Store::at(format!("zookeeper://{}", server.hosts()[0])));
}

/// The standby's very first wait ends in the outage. A call whose flag prevents standing by gives up.
#[test]
fn standby_outlasts_an_early_outage() {
    let server = Server::start();
    let proxy = Proxy::in_front_of(server.port());
    let (direct, cut_off) = (Store::at(server.url()), Store::at(proxy.url()));
    let daily = "--once-for 2020-05-01T03:00:00Z daily";
    let runner = direct.hang(daily);
    let mut standby = cut_off.run("10s", daily, "echo ran");
    assert!(!eventually(Duration::from_secs(7), || standby.has_ended()));
    proxy.refuse();
    let late = cut_off
        .run("30s", &format!("--wait 7s {daily}"), "echo ran")
        .finish();
    assert_eq!(late.code(), 69, "{late:?}");
    proxy.reopen();
    direct.end_jobs();
    let done = standby.finish();
    assert_eq!((done.code(), &*done.out), (0, "ran\n"), "{done:?}");
    assert_eq!(runner.finish().code(), 3);
}

/// A node that answers, but grants nothing, counts as an outage too.
#[test]
fn retry_of_a_failed_tick_gives_up_in_an_outage() {
    let server = Server::start();
    let store = Store::at(server.url());
    let daily = "--also db --once-for 2020-05-01T03:00:00Z daily";
    assert_eq!(store.run("30s", daily, "exit 3").finish().code(), 3);
    let _other = store.hang("db");
    server.probe().command(&["CONFIG", "SET", "maxmemory", "1"]);
    let retry = store
        .run("500ms", daily, "echo ran")
        .finish_within(3 * LIMIT);
    assert_eq!((retry.code(), &*retry.out), (69, ""), "{retry:?}");
    store.end_jobs();
}

/// The store accepts connections, but serves no lock until `recover` is called.
fn assert_single_tries_wait(store: &Store, more_flags: &[&str], recover: impl FnOnce()) {
    let flags = ["--if-held skip one", "--if-held skip --once-per 1h two"];
    let start = |flags: &&str| store.run("30s", flags, "echo ran");
    let mut runs = Vec::from_iter(flags.iter().chain(more_flags).map(start));
    let refused = store.run("30s", "--wait 3s four", "echo ran").finish();
    assert_eq!(refused.code(), 69, "{refused:?}");
    let gives_up = || runs.iter_mut().any(Running::has_ended);
    assert!(!eventually(Duration::from_secs(2), gives_up), "{refused:?}");
    recover();
    for done in runs.into_iter().map(Running::finish) {
        assert_eq!((done.code(), &*done.out), (0, "ran\n"), "{done:?}");
    }
}

#[test]
fn single_try_waits_for_redis_to_accept_writes() {
    let server = Server::start();
    let needs_replicas = |count| {
        let words = ["CONFIG", "SET", "min-replicas-to-write", count];
        server.probe().command(&words);
    };
    needs_replicas("1");
    let store = Store::at(server.url());
    assert_single_tries_wait(&store, &["--at-least 60s three"], || needs_replicas("0"));
}

#[test]
fn single_try_waits_for_postgres_to_accept_connections() {
    let server = Postgres::start();
    server.psql(quorumlock::POSTGRES_TABLE);
    server.psql("CREATE ROLE app LOGIN CONNECTION LIMIT 0; GRANT ALL ON quorumlock_lease TO app");
    let store = Store::at(server.url("postgres").replace("user=postgres", "user=app"));
    assert_single_tries_wait(&store, &[], || {
        server.psql("ALTER ROLE app CONNECTION LIMIT -1");
    });
}

#[test]
fn single_try_waits_for_etcd_to_elect_a_leader() {
    let members = Etcd::vendored(2);
    members.kill(1);
    let store = Store::at(format!("etcd://{}", members.hosts()[0]));
    assert_single_tries_wait(&store, &[], || members.restart(1));
}

#[test]
fn single_try_waits_for_zookeeper_to_elect_a_leader() {
    let members = Zookeeper::start(2);
    members.kill(1);
    let store = Store::at(format!("zookeeper://{}", members.hosts()[0]));
    assert_single_tries_wait(&store, &[], || members.restart(1));
}
