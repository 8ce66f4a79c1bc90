//! Drops guards outside a runtime, or after it has shut down. Each case runs twice, or 100 times in the full tier.

use std::future::pending;
use std::sync::{Mutex, OnceLock};
use std::time::{Duration, Instant};

use futures::FutureExt;
use quorumlock::{Client, Guard};
use tokio::runtime::{Builder, Runtime};

use support::helpers::*;
use support::*;

const TTL: Duration = Duration::from_secs(20);
/// The node timeout: how long the client waits for a silent node.
const SILENT: Duration = Duration::from_secs(5);
/// The time limit for a drop: far more than it needs, and less than the node timeout.
const AT_ONCE: Duration = Duration::from_secs(4);

fn runtime() -> Runtime {
    let mut builder = Builder::new_multi_thread();
    builder.worker_threads(2).enable_all().build().expect("ok")
}

/// Takes a lock, and lets `drop_it` drop the guard and the runtime while all nodes are paused. A drop that waited for a
/// node would block and fail the test. The lock must be released once the nodes resume.
fn dropped_by(drop_it: impl Fn(Guard, Runtime)) {
    let cluster = Cluster::start(5);
    let client = open(settings(cluster.urls(), TTL).node_timeout(SILENT));
    let probe = cluster.probe();
    // `status` waits until all nodes are connected. A node that connected only after the first acquire would not get
    // the key.
    block_on(client.status("alone")).expect("a name");
    for run in 0..pick(2, 100) {
        let runtime = runtime();
        let guard = runtime.block_on(client.lock("alone").acquire());
        let guard = guard.unwrap_or_else(|error| panic!("run {run}: {error}"));
        // The acquire returns after three grants, so wait for the other two.
        assert!(eventually(SILENT, || copies(&probe, &key("alone")) == 5));
        cluster.iter().for_each(Server::pause);
        drop_it(guard, runtime);
        cluster.iter().for_each(Server::resume);
        let limit = 2 * SILENT;
        let gone = eventually(limit, || copies(&probe, &key("alone")) == 0);
        assert!(gone, "run {run}: the key is still there");
    }
}

fn timed(drop_it: impl FnOnce()) {
    let began = Instant::now();
    drop_it();
    assert!(began.elapsed() < AT_ONCE, "took {:?}", began.elapsed());
}

#[test]
fn guard_dropped_after_runtime_is_released() {
    dropped_by(|guard, runtime| {
        drop(runtime);
        let thread = std::thread::spawn(|| timed(|| drop(guard)));
        thread.join().expect("no panic");
    });
}

#[test]
fn guard_dropped_at_runtime_shutdown_is_released() {
    dropped_by(|guard, runtime| {
        let task = runtime.spawn(async move {
            let _guard = guard;
            pending::<()>().await;
        });
        assert!(!task.is_finished());
        timed(|| drop(runtime));
    });
}

#[test]
fn process_exits_cleanly_with_a_guard_in_a_static() {
    let cluster = Cluster::start(5);
    let probe = cluster.probe();
    let ttl = Duration::from_secs(2);
    for code in ["main returns", "7"] {
        let vars = [
            ("WORKER_URLS", &*cluster.urls().join(" ")),
            ("WORKER_CODE", code),
        ];
        let mut worker = Worker::start(
            "process::no_runtime::child_process_exits_with_a_guard_in_a_static",
            &vars,
        );
        worker.hear("held", Duration::from_secs(10));
        let (status, said) = worker.finish(Duration::from_secs(5));
        let expected = code.parse().unwrap_or(0);
        assert_eq!(status.code(), Some(expected), "{said:#?}");
        assert!(
            !said.iter().any(|line| line.contains("panicked")),
            "{said:#?}"
        );
        assert!(eventually(ttl + SLACK, || lock_keys(&probe).is_empty()));
    }
}

#[test]
#[ignore = "runs as a child process of other tests"]
fn child_process_exits_with_a_guard_in_a_static() {
    static HELD: OnceLock<Mutex<Option<(Client, Guard)>>> = OnceLock::new();
    let client = open(settings(told_urls(), Duration::from_secs(2)));
    let guard = block_on(client.lock("static").acquire()).expect("the lock");
    HELD.get_or_init(|| Mutex::new(Some((client, guard))));
    eprintln!("held");
    if let Ok(code) = told("WORKER_CODE").parse() {
        std::process::exit(code);
    }
}

/// A program drops its guards and its client, and exits at once. The releases must still reach the nodes.
#[test]
fn locks_dropped_just_before_exit_are_released() {
    let cluster = Cluster::start(5);
    let probe = cluster.probe();
    let urls = cluster.urls().join(" ");
    for run in 0..pick(10, 200) {
        let entry = "process::no_runtime::child_process_drops_its_locks_and_exits_at_once";
        let worker = Worker::start(entry, &[("WORKER_URLS", &urls)]);
        let (status, said) = worker.finish(Duration::from_secs(10));
        assert!(status.success(), "{said:#?}");
        let gone = eventually(SLACK, || lock_keys(&probe).is_empty());
        assert!(gone, "run {run}: the next program would have to wait");
    }
}

#[test]
#[ignore = "runs as a child process of other tests"]
fn child_process_drops_its_locks_and_exits_at_once() {
    let client = open(settings(told_urls(), TTL));
    let lock = client.lock("alone");
    let guard = block_on(lock.acquire()).expect("the lock");
    // A second acquire is cancelled just before the exit.
    let mut other = Box::pin(lock.acquire());
    assert!((&mut other).now_or_never().is_none());
    drop(other);
    let names: Vec<String> = (0..60).map(|number| number.to_string()).collect();
    let many = block_on(client.lock_all(&names).acquire()).expect("free locks");
    drop((guard, many, lock, client));
    std::process::exit(0);
}

/// The last release goes by a digest that the servers no longer know, or do not allow.
#[test]
fn release_just_before_exit_survives_a_rejected_digest() {
    let cluster = Cluster::start(3);
    let (probe, urls) = (cluster.probe(), cluster.urls().join(" "));
    for command in ["SCRIPT FLUSH", "ACL SETUSER default -evalsha"] {
        let entry = "process::no_runtime::child_process_releases_after_a_command";
        let worker = Worker::start(
            entry,
            &[("WORKER_URLS", &urls), ("WORKER_COMMAND", command)],
        );
        let (status, said) = worker.finish(Duration::from_secs(10));
        assert!(status.success(), "{said:#?}");
        assert!(
            eventually(SLACK, || lock_keys(&probe).is_empty()),
            "{command}"
        );
    }
}

#[test]
#[ignore = "runs as a child process of other tests"]
fn child_process_releases_after_a_command() {
    let client = open(settings(told_urls(), TTL));
    // `status` waits for all nodes.
    block_on(client.status("alone")).expect("a name");
    drop(block_on(client.lock("first").acquire()).expect("the lock"));
    let guard = block_on(client.lock("alone").acquire()).expect("the lock");
    block_on(client.status("alone")).expect("a name");
    let command = told("WORKER_COMMAND");
    for url in told_urls() {
        let port = url
            .trim_end_matches('/')
            .rsplit(':')
            .next()
            .expect("a port");
        let mut probe = Probe::connect(port.parse().expect("a port")).expect("our server");
        assert_eq!(
            probe.command(&Vec::from_iter(command.split(' '))).error(),
            None
        );
    }
    drop((guard, client));
    std::process::exit(0);
}
