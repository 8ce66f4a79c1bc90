//! Faults of real servers and processes log the line that the manual names for them, once.
//!
//! The table's other lines are tested in `drift.rs`, `fail_open.rs` and `disagreement.rs`.

use std::time::{Duration, Instant};

use quorumlock::{Client, Guard, Loss, RestartGuard};
use support::helpers::{Worker, block_on, take, told_urls};
use support::nodes::{MS, brisk, client, key, settings};
use support::{Cluster, Proxy, Reply, Server, ServerClock, eventually_async};

use super::alert_table::Alert;
use super::capture::Log;

/// This only ends a test that makes no progress.
const LIMIT: Duration = Duration::from_secs(60);

/// A client that holds a lock on three nodes. The faults hit the first node.
struct Scene {
    log: Log,
    client: Client,
    guard: Guard,
    host: String,
}

impl Scene {
    async fn on(cluster: &Cluster) -> Scene {
        let log = Log::start();
        let client = client(brisk(cluster.urls()).restart_guard(RestartGuard::Auto));
        let guard = take(&client, "job").await;
        await_extension(&cluster[0]).await;
        let host = host(cluster[0].port());
        Scene {
            log,
            client,
            guard,
            host,
        }
    }

    /// Waits for the first node's `alert`, and checks that further extensions and calls do not repeat it.
    async fn expect(&self, alert: Alert, times: usize) {
        let count = || self.log.alerts(alert, &[&self.host]);
        assert!(
            eventually_async(LIMIT, || count() >= times).await,
            "{}",
            self.log.all()
        );
        drain(&self.log, &self.client, &self.host).await;
        assert_eq!(count(), times, "{}", self.log.all());
        assert!(self.guard.is_held());
    }

    fn recoveries(&self) -> usize {
        self.log.count(&["the node is back", &self.host])
    }
}

fn host(port: u16) -> String {
    format!("=127.0.0.1:{port} ")
}

/// Waits until the holder has extended or restored its key, and so has identified this server.
async fn await_extension(server: &Server) {
    let (mut probe, mut last) = (server.patient_probe(), i64::MAX);
    let has_risen = || match probe.command(&["PTTL", &key("job")]) {
        Reply::Int(left) => std::mem::replace(&mut last, left) < left,
        other => panic!("{other:?}"),
    };
    assert!(eventually_async(LIMIT, has_risen).await);
}

/// Waits until the client's earlier lines are in the log. They are written in order, so it waits for one more line.
/// `test` tells that line from those of other tests.
async fn drain(log: &Log, client: &Client, test: &str) {
    let name = format!(
        "drain-{}-",
        test.replace(|letter: char| !letter.is_alphanumeric(), "")
    );
    let losses = || log.alerts(Alert::LockLost, &[&name]);
    let before = losses();
    let _guard = client.lock(&name).max_hold(1000 * MS).await.unwrap();
    assert!(eventually_async(LIMIT, || losses() > before).await);
}

fn order(server: &Server, command: &[&str]) {
    assert_eq!(
        server.patient_probe().command(command),
        Reply::Simple("OK".into())
    );
}

#[tokio::test]
async fn killed_or_hung_node_is_down() {
    for fault in [Server::kill, Server::pause] {
        let cluster = Cluster::start(3);
        let scene = Scene::on(&cluster).await;
        fault(&cluster[0]);
        scene.expect(Alert::NodeDown, 1).await;
    }
}

#[tokio::test]
async fn node_that_refuses_writes_is_down() {
    for (setting, cause) in [
        ("maxmemory", "out of memory"),
        ("min-replicas-to-write", "refuses writes"),
    ] {
        let cluster = Cluster::start(3);
        let scene = Scene::on(&cluster).await;
        order(&cluster[0], &["CONFIG", "SET", setting, "1"]);
        drop(take(&scene.client, "other").await);
        scene.expect(Alert::NodeDown, 1).await;
        assert_eq!(scene.log.warnings(&[&scene.host, cause]), 1);
        assert_eq!(scene.recoveries(), 0);

        order(&cluster[0], &["CONFIG", "SET", setting, "0"]);
        drop(take(&scene.client, "other").await);
        assert!(eventually_async(LIMIT, || scene.recoveries() > 0).await);
        scene.expect(Alert::NodeDown, 1).await;
        assert_eq!(scene.recoveries(), 1);
    }
}

#[tokio::test]
async fn node_that_revokes_a_permission_is_down() {
    let cluster = Cluster::start(3);
    let scene = Scene::on(&cluster).await;
    order(&cluster[0], &["ACL", "SETUSER", "default", "-@write"]);
    scene.expect(Alert::NodeDown, 1).await;
}

#[tokio::test]
async fn empty_restart_and_flush_each_log_one_loss() {
    let cluster = Cluster::start(3);
    let scene = Scene::on(&cluster).await;
    cluster[0].restart_empty();
    scene.expect(Alert::DataLost, 1).await;
    order(&cluster[0], &["FLUSHALL"]);
    scene.expect(Alert::DataLost, 2).await;

    cluster[0]
        .patient_probe()
        .command(&["CLIENT", "KILL", "TYPE", "normal"]);
    cluster[0]
        .patient_probe()
        .command(&["CLIENT", "KILL", "TYPE", "pubsub"]);
    await_extension(&cluster[0]).await;
    scene.expect(Alert::DataLost, 2).await;
}

#[tokio::test]
async fn restart_with_data_logs_no_loss() {
    for has_aof in [true, false] {
        let cluster = Cluster::with(3, |_, server| server.aof(has_aof));
        let scene = Scene::on(&cluster).await;
        cluster[0].restart_with_data();
        await_extension(&cluster[0]).await;
        scene.expect(Alert::DataLost, 0).await;
    }
}

#[tokio::test]
async fn clock_step_logs_a_gain_and_a_large_one_a_jump() {
    let clock = ServerClock::default();
    let cluster = Cluster::with(
        3,
        |node, server| if node == 0 { clock.of(server) } else { server },
    );
    let scene = Scene::on(&cluster).await;
    clock.set_ahead(800 * MS);
    scene.expect(Alert::ClockGained, 1).await;
    scene.expect(Alert::ClockJumped, 0).await;
    clock.set_ahead(5000 * MS);
    scene.expect(Alert::ClockJumped, 1).await;
    scene.expect(Alert::DataLost, 0).await;
}

#[tokio::test]
async fn duplicate_server_is_logged_once_with_both_names() {
    let log = Log::start();
    let cluster = Cluster::start(2);
    let alias = Proxy::in_front_of(cluster[0].port());
    let client = client(settings([cluster[0].url(), alias.url(), cluster[1].url()]));
    assert!(take(&client, "job").await.is_held());
    let [first, second] = [cluster[0].port(), alias.port()].map(host);
    let warnings = || log.alerts(Alert::SameServer, &[&first, &second]);
    assert!(
        eventually_async(LIMIT, || warnings() > 0).await,
        "{}",
        log.all()
    );

    // The next lock needs a new connection to this server.
    cluster[0].restart_with_data();
    let deadline = Instant::now() + LIMIT;
    while alias.accepted() < 2 {
        assert!(Instant::now() < deadline);
        drop(take(&client, "job").await);
    }
    drain(&log, &client, &first).await;
    assert_eq!(warnings(), 1, "{}", log.all());
}

#[tokio::test]
async fn holder_that_is_cut_off_logs_one_loss() {
    let log = Log::start();
    let server = Server::start();
    let proxy = Proxy::in_front_of(server.port());
    let client = client(support::helpers::patient([proxy.url()], 2000 * MS));
    let guard = take(&client, "cut-off").await;
    proxy.blackhole();
    assert_eq!(guard.lost().await, Loss::Expired);
    drop(guard);
    proxy.heal();
    drain(&log, &client, "partition").await;
    assert_eq!(log.alerts(Alert::LockLost, &["cut-off"]), 1);
}

const PAUSES: usize = 4;
const PAUSED_TTL: Duration = Duration::from_millis(1500);

#[test]
fn paused_holder_logs_one_loss_for_each_pause() {
    let server = Server::start();
    let mut holder = Worker::start(
        "alerts::child_process_is_paused",
        &[("WORKER_URLS", &server.url())],
    );
    for _ in 0..PAUSES {
        holder.hear("holds", LIMIT);
        assert!(support::eventually(LIMIT, || support::state_of(
            holder.pid()
        ) == Some('T')));
        std::thread::sleep(PAUSED_TTL);
        holder.signal(libc::SIGCONT);
    }
    assert_eq!(holder.hear("losses", LIMIT), PAUSES.to_string());
}

/// Drops its guard as soon as it resumes, and checks it first only every other time.
#[test]
#[ignore = "runs as a child process of other tests"]
fn child_process_is_paused() {
    let log = Log::start();
    let client = client(support::helpers::patient(told_urls(), PAUSED_TTL));
    block_on(async {
        for pause in 0..PAUSES {
            let guard = take(&client, "stopped-holder").await;
            let paused_at = Instant::now();
            eprintln!("holds");
            support::send_signal(std::process::id(), libc::SIGSTOP).unwrap();
            // The signal may reach another thread first.
            while paused_at.elapsed() < PAUSED_TTL {
                std::thread::yield_now();
            }
            if pause % 2 == 0 {
                assert!(!guard.is_held());
            }
        }
        drain(&log, &client, "child").await;
    });
    eprintln!(
        "losses {}",
        log.alerts(Alert::LockLost, &["stopped-holder"])
    );
}
