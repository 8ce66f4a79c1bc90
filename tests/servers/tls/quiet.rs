//! A minute of healthy use over TLS, and the client's end, leave no line in a server's log and open few connections.

use std::time::Duration;

use quorumlock::Config;
use support::helpers::*;
use support::{Proxy, Server, Zookeeper};
use tokio::time::sleep;

use super::stores::port_of;
use crate::contract::fixture::{certificates, etcd};

fn file(name: &str) -> String {
    certificates().join(name).display().to_string()
}

/// `url` has the placeholder `HOST`, and ends where the TLS parameters follow.
fn assert_quiet(url: &str, port: u16, max_connections: usize, log: impl Fn() -> String) {
    let proxy = Proxy::in_front_of(port);
    let url = url.replace("HOST", &format!("127.0.0.1:{}", proxy.port()));
    let [ca, certificate, key] = ["ca.pem", "client.pem", "client.key"]
        .map(file)
        .map(support::in_url);
    let url = format!("{url}ca_file={ca}&cert_file={certificate}&key_file={key}");
    // A busy machine must not look like a stall.
    let client = open(Config::new([url]).node_timeout(2500 * MS));
    block_on(async {
        let guard = take(&client, "held").await;
        // On ZooKeeper, a second TTL has a session of its own.
        let occasional = client.lock("occasional").ttl(Duration::from_secs(30));
        drop(occasional.acquire().await.expect("a free lock"));
        sleep(2000 * MS).await;
        let (logged, accepted) = (log().len(), proxy.accepted());
        for _ in 0..12 {
            sleep(5000 * MS).await;
            let guard = occasional.acquire().await.expect("a free lock");
            guard.release().await.expect("held to the end");
        }
        guard.release().await.expect("held to the end");
        client.close().await.expect("nothing is held");
        sleep(1000 * MS).await;
        // etcd warns of slow requests on a busy machine.
        let known = ["took too long", "request stats"];
        let log = log();
        let lines: Vec<_> = log[logged..]
            .lines()
            .filter(|line| !known.iter().any(|text| line.contains(text)))
            .collect();
        assert!(lines.is_empty(), "{lines:#?}");
        let opened = proxy.accepted() - accepted;
        assert!(opened <= max_connections, "{opened} connections");
    });
}

#[support::tier(full, "takes a minute")]
#[test]
fn redis_log_stays_empty() {
    let server = Server::builder().tls().start();
    assert_quiet("rediss://HOST?", server.public_port(), 5, || server.log());
}

#[support::tier(full, "takes a minute")]
#[test]
fn postgres_log_stays_empty() {
    let server = super::postgres();
    let url = "postgres://postgres@HOST/postgres?sslmode=require&";
    server.psql("SELECT pg_reload_conf()");
    assert_quiet(url, server.port(), 0, || server.log());
    // The counter exists since PostgreSQL 14.
    let abandoned = "SELECT 'abandoned' FROM pg_stat_database d WHERE (to_json(d)->>'sessions_abandoned')::int > 0";
    assert!(!server.psql(abandoned).contains("abandoned"));
}

#[support::tier(full, "takes a minute")]
#[test]
fn etcd_log_stays_empty() {
    let server = etcd(
        1,
        &[
            "--cert-file",
            &file("server.pem"),
            "--key-file",
            &file("server.key"),
        ],
    );
    assert_quiet("etcds://HOST?", port_of(&server.hosts()[0]), 0, || {
        server.log()
    });
}

#[support::tier(full, "takes a minute")]
#[test]
fn zookeeper_log_stays_empty() {
    let (server, host) = Zookeeper::start_with_tls(&certificates());
    assert_quiet("zookeepers://HOST?", port_of(&host), 0, || server.log());
}
