//! Log output, and the `Display` and `Debug` texts of public values: they name nodes and causes, and never a secret.
//!
//! This is a test program of its own because a process has only one global subscriber.

mod alert_table;
mod alerts;
mod capture;
mod disagreement;
mod drift;
mod eviction;
mod fail_open;
mod outages;
#[cfg(feature = "postgres")]
mod postgres;
mod settings;
mod slow_node;
mod spans;
#[cfg(feature = "zookeeper")]
mod zookeeper;

use std::fmt::Write;
use std::time::Instant;

use quorumlock::{AcquireError, Client, Config, Node, RunError};

use capture::{Log, SLOW};
use support::nodes::{MS, SLACK, TTL, client, key, settings};
use support::{Cluster, Proxy, Reply, eventually_async};

/// A distinctive password, with characters that a URL must encode.
const PASSWORD: &str = "zq7/Kx@9#Vw";
const ENCODED: &str = "zq7%2FKx%409%23Vw";
const WRONG: &str = "zq7/Kx@9#Wrong";

/// Five nodes: one with the right password in its URL, one with a wrong password, one that is down, and two without
/// a password.
struct Fixture {
    cluster: Cluster,
    down: Proxy,
}

impl Fixture {
    fn new() -> Fixture {
        let closed = |node, server: support::ServerBuilder| match node {
            0 | 1 => server.args(["--requirepass", PASSWORD]),
            _ => server,
        };
        let cluster = Cluster::with(5, closed);
        let down = Proxy::in_front_of(cluster[2].port());
        down.refuse();
        Fixture { cluster, down }
    }

    fn config(&self) -> Config {
        let first = self.cluster[0].url();
        let first = first.replace("redis://", &format!("redis://:{ENCODED}@"));
        let second = Node::url(self.cluster[1].url());
        settings([first])
            .node(second.username("default").password(WRONG))
            .node(self.down.url())
            .node(self.cluster[3].url())
            .node(self.cluster[4].url())
            .wait(300 * MS)
    }

    fn hosts(&self) -> Vec<String> {
        let host = |node: usize| format!("127.0.0.1:{}", self.cluster[node].port());
        vec![host(1), format!("127.0.0.1:{}", self.down.port())]
    }
}

/// Runs successful and failing acquisitions. Returns the `Debug` and `Display` output of all values and errors
/// involved, and the owner tokens that the nodes stored.
async fn all_texts(fixture: &Fixture) -> (String, Vec<String>) {
    let (mut text, mut tokens) = (String::new(), Vec::new());
    let config = fixture.config();
    write!(text, "{config:?}").expect("written");
    let client = client(config);
    let lock = client.lock("job");
    let guard = lock.acquire().await.expect("three of five");
    let owners = fixture.cluster.probe().owners(key("job"));
    for (value, _) in owners.into_iter().flatten() {
        tokens.push(String::from_utf8(value).expect("a token is text"));
    }
    let (held, lost) = (guard.held(), guard.lost());
    write!(text, "{client:?} {lock:?} {guard:?} {held:?} {lost:?}").expect("written");
    let contended = lock.acquire().await.expect_err("we hold it");
    write!(text, "{contended} {contended:?}").expect("written");
    guard.extend().await.expect("three of five");
    let released = guard.release().await;
    write!(text, "{released:?}").expect("written");

    fixture.cluster[3].kill();
    let error = lock.acquire().await.expect_err("two of five");
    assert!(matches!(error, AcquireError::Unavailable(_)), "{error}");
    write!(text, "{error} {error:?} {:?}", error.attempt()).expect("written");
    let run = lock.run(async |_| ()).await;
    match run {
        Err(error @ RunError::Acquire(_)) => write!(text, "{error} {error:?}"),
        other => panic!("{other:?}"),
    }
    .expect("written");
    (text, tokens)
}

#[tokio::test]
async fn debug_output_and_logs_contain_no_secret() {
    let log = Log::start();
    let fixture = Fixture::new();
    let (text, tokens) = all_texts(&fixture).await;
    assert!(!tokens.is_empty());
    let logged = log.all();
    let secrets = [PASSWORD, ENCODED, WRONG, "zq7"].map(str::to_owned);
    for secret in secrets.iter().chain(&tokens) {
        assert!(!text.contains(secret), "{secret} is in {text}");
        assert!(!logged.contains(secret), "{secret} is in {logged}");
    }
    // The nodes are named, in errors and in the log.
    for host in fixture.hosts() {
        assert!(text.contains(&host), "{host} is not in {text}");
        assert!(logged.contains(&host), "{host} is not in {logged}");
    }
    assert!(logged.contains("authentication failed"), "{logged}");
    // The log must contain the spans, which shows that the search for secrets covered them too.
    for span in [" acquire ", " extend ", " release ", " run "] {
        assert!(logged.contains(span), "{span} is not in {logged}");
    }
}

#[tokio::test]
async fn config_errors_show_no_password() {
    for url in [
        format!("redis://u:{PASSWORD}@a"),
        format!("redis://u:{ENCODED}@a:port"),
        format!("http://u:{ENCODED}@a"),
        format!("redis://u:{ENCODED}@a/x"),
    ] {
        let error = Client::open([&url]).expect_err("a bad URL");
        let text = format!("{error} {error:?}");
        assert!(!text.contains("zq7"), "{text}");
        let config = Config::new([&url]);
        assert!(!format!("{config:?}").contains("zq7"), "{config:?}");
    }
    let fine = format!("redis://u:{ENCODED}@a");
    let twice = Config::new([fine.clone(), fine]);
    let error = twice.validate().expect_err("the same twice");
    let text = format!("{error} {error:?} {twice:?}");
    assert!(!text.contains("zq7"), "{text}");
}

#[tokio::test]
async fn missing_permission_warns_once_per_node() {
    let log = Log::start();
    let cluster = Cluster::start(5);
    let rules = ["~*", "+@all", "-eval", "-evalsha"];
    let user = [&["ACL", "SETUSER", "locker", "on", ">pw"], &rules[..]].concat();
    let mut config = settings([""; 0]);
    for (index, server) in cluster.iter().enumerate() {
        let node = Node::url(server.url());
        config = match index {
            0 | 1 => {
                let reply = server.probe().command(&user);
                assert_eq!(reply, Reply::Simple("OK".into()));
                config.node(node.username("locker").password("pw"))
            }
            _ => config.node(node),
        };
    }
    let guard = client(config).lock("job").acquire().await;
    let guard = guard.expect("three of five");
    for node in [0, 1] {
        let host = format!("127.0.0.1:{}", cluster[node].port());
        let warned = || log.warnings(&[&host, "permission denied"]) > 0;
        assert!(eventually_async(SLACK, warned).await, "{}", log.all());
    }
    // The warning appears once, and not at each reconnect.
    tokio::time::sleep(1500 * MS).await;
    for node in [0, 1] {
        let host = format!("127.0.0.1:{}", cluster[node].port());
        assert_eq!(log.warnings(&[&host]), 1, "{}", log.all());
    }
    drop(guard);
}

#[tokio::test]
async fn forbidden_info_warns_once_per_node() {
    let log = Log::start();
    let cluster = Cluster::start(3);
    let user = ["ACL", "SETUSER", "default", "-info"];
    let mut probes: Vec<_> = cluster.iter().map(|server| server.probe()).collect();
    for probe in &mut probes {
        assert_eq!(probe.command(&user), Reply::Simple("OK".into()));
    }
    let client = client(settings(cluster.urls()));
    for _ in 0..3 {
        let guard = client.lock("job").acquire().await.expect("a free lock");
        guard.release().await.expect("a release");
        for probe in &mut probes {
            probe.command(&["CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes"]);
        }
    }
    for port in cluster.ports() {
        let host = format!("127.0.0.1:{port}");
        assert_eq!(log.warnings(&[&host, "INFO"]), 1, "{}", log.all());
    }
}

/// Contention is normal operation, so only the outage is worth a warning.
#[tokio::test]
async fn outage_logs_one_warning_and_contention_logs_none() {
    let log = Log::start();
    let cluster = Cluster::start(3);
    let holder = client(settings(cluster.urls()));
    let guard = holder.lock("job").acquire().await.expect("a free lock");
    let waiter = client(settings(cluster.urls()));
    for _ in 0..20 {
        let refused = waiter.lock("job").try_acquire().await;
        refused.expect_err("it is held");
    }
    let hosts: Vec<_> = cluster
        .ports()
        .iter()
        .map(|port| format!("127.0.0.1:{port}"))
        .collect();
    assert!(
        hosts.iter().all(|host| log.warnings(&[host]) == 0),
        "{}",
        log.all()
    );
    cluster[0].kill();
    let told = || log.warnings(&[&hosts[0], "down"]) >= 2;
    assert!(eventually_async(TTL, told).await, "{}", log.all());
    tokio::time::sleep(500 * MS).await;
    // Each of the two clients logs one warning.
    assert_eq!(log.warnings(&[&hosts[0], "down"]), 2, "{}", log.all());
    cluster[0].restart_empty();
    let back = || log.count(&[&hosts[0], "back"]) == 2;
    assert!(eventually_async(TTL, back).await, "{}", log.all());
    assert!(guard.is_held());
}

/// The process may exit as soon as `close` returns. On a busy machine, `close` may reach its limit of 20 ms first.
#[tokio::test]
async fn close_waits_for_the_last_warning() {
    let log = Log::start();
    for run in 0..10 {
        let (client, name) = (Client::in_memory(1), format!("{SLOW}-{run}"));
        let guard = client.lock(&name).acquire().await.expect("a free lock");
        assert_eq!(client.force_release(&name).await.unwrap().deleted, 1);
        guard.extend().await.expect_err("the key is gone");
        let begin = Instant::now();
        client.close().await.expect("nothing is held");
        let is_logged = || log.warnings(&["lock lost", &name]) == 1;
        let is_in_time = begin.elapsed() >= 20 * MS || is_logged();
        assert!(eventually_async(TTL, is_logged).await, "{}", log.all());
        assert!(is_in_time, "close returned before the warning was logged");
    }
}
