//! Full caches that evict held locks.

use std::time::Duration;

use quorumlock::{Config, RestartGuard};

use crate::capture::Log;
use support::helpers::{key, open, take};
use support::nodes::SLACK;
use support::{Cluster, Server, eventually_async};

const WARNING: &str = "also removes held locks";

fn cache(policy: &str) -> Server {
    let settings = ["--maxmemory", "64mb", "--maxmemory-policy", policy];
    Server::builder().args(settings).start()
}

/// Makes the server evict every key that its policy allows, and then gives it room again.
fn evict_all(server: &Server) {
    let mut probe = server.patient_probe();
    probe.command(&["SET", "page", ".", "EX", "3600"]);
    probe.command(&["CONFIG", "SET", "maxmemory", "1"]);
    assert_eq!(probe.get("page"), None);
    probe.command(&["CONFIG", "SET", "maxmemory", "64mb"]);
}

fn settings(server: &Server) -> Config {
    let config = Config::new([server.url()]).node_timeout(Duration::from_secs(2));
    config.restart_guard(RestartGuard::Off)
}

#[tokio::test]
async fn policy_that_evicts_locks_gets_one_warning() {
    let log = Log::start();
    for (policy, has_evicted, warnings) in [
        ("volatile-ttl", true, 1),
        ("volatile-random", true, 1),
        ("allkeys-random", true, 1),
        ("volatile-ttl", false, 0),
        ("volatile-lru", true, 0),
    ] {
        let server = cache(policy);
        if has_evicted {
            evict_all(&server);
        }
        let client = open(settings(&server));
        for _ in 0..2 {
            take(&client, "job").await.release().await.unwrap();
            // The next connection reads the policy again.
            let mut probe = server.patient_probe();
            probe.command(&["CLIENT", "KILL", "TYPE", "normal"]);
        }
        client.close().await.unwrap();
        let node = format!(":{}", server.port());
        assert_eq!(
            log.warnings(&[WARNING, policy, &node]),
            warnings,
            "{policy}"
        );
    }
}

#[tokio::test]
async fn evicted_lock_names_the_policy() {
    let log = Log::start();
    let server = cache("volatile-ttl");
    evict_all(&server);
    let guard = take(&open(settings(&server)), "evicted-job").await;
    evict_all(&server);
    assert_eq!(server.patient_probe().get(key("evicted-job")), None);
    guard.extend().await.expect_err("the key is gone");
    let cause = guard.loss_cause().await.unwrap().to_string();
    let port = server.port();
    assert_eq!(
        cause,
        format!(
            "its key was probably evicted: 127.0.0.1:{port} has maxmemory-policy volatile-ttl; give the locks a \
             server with noeviction"
        )
    );
    assert!(eventually_async(SLACK, || log.warnings(&["lock lost", &cause]) == 1).await);
}

/// One cache of three nodes cannot have cost the quorum, and one that has evicted nothing is only a suspect.
#[tokio::test]
async fn deleted_lock_is_not_blamed_on_an_idle_cache() {
    let (cache, others) = (cache("volatile-lru"), Cluster::start(2));
    for (count, expected) in [(0, "was evicted or deleted: "), (2, "was deleted, by hand")] {
        let servers = || [&cache].into_iter().chain(others.iter().take(count));
        let config = Config::new(servers().map(Server::url)).prefix(format!("list{count}:"));
        let client = open(
            config
                .node_timeout(Duration::from_secs(2))
                .restart_guard(RestartGuard::Off),
        );
        let guard = take(&client, "job").await;
        let name = format!("list{count}:{{job}}");
        for server in servers() {
            let mut probe = server.patient_probe();
            assert!(eventually_async(SLACK, || probe.get(&name).is_some()).await);
        }
        for server in servers() {
            server.patient_probe().command(&["DEL", &name]);
        }
        guard.extend().await.expect_err("the key is gone");
        let cause = guard.loss_cause().await.unwrap().to_string();
        assert!(cause.contains(expected), "{cause}");
    }
}
