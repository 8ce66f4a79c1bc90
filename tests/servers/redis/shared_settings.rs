//! The record of the clients' shared settings, on real servers.

use std::time::Duration;

use quorumlock::{Client, Config};
use support::helpers::{open, take};
use support::{Cluster, Proxy, Server};

const RECORD: &str = "quorumlock:{3638}:settings";

/// Takes a lock with a new client, and returns when every node has its final entry.
async fn used(config: Config) -> Client {
    let client = open(config.node_timeout(Duration::from_secs(2)));
    take(&client, "job").await.release().await.unwrap();
    // The first call waits for every connection, and the second for the entries that followed the last of them.
    for _ in 0..2 {
        client.status("job").await.unwrap();
    }
    client
}

async fn differences(client: &Client) -> Vec<String> {
    let findings = client.check().await.findings.into_iter();
    let texts = findings.map(|finding| finding.measured);
    texts
        .filter(|text| text.starts_with("a client used "))
        .collect()
}

#[tokio::test]
async fn lists_with_disjoint_majorities_are_reported() {
    let cluster = Cluster::start(5);
    let urls = cluster.urls();
    // Nodes that join a set later would have to wait for their votes, so all five are first used together.
    used(Config::new(&urls)).await.close().await.unwrap();
    for server in cluster.iter() {
        server.probe().command(&["DEL", RECORD]);
    }
    let left = used(Config::new(&urls[..3])).await;
    let right = used(Config::new(&urls[2..])).await;
    for client in [left, right] {
        let found = differences(&client).await;
        assert!(
            found.len() == 1 && found[0].starts_with("a client used nodes = ["),
            "{found:?}"
        );
        for port in cluster.ports() {
            assert!(found[0].contains(&format!(":{port}")), "{found:?}");
        }
    }
}

#[tokio::test]
async fn other_addresses_and_one_more_node_are_not_reported() {
    let cluster = Cluster::start(4);
    let proxies = Proxy::in_front_of_all(cluster.ports());
    let _longer = used(Config::new(cluster.urls())).await;
    let _proxied = used(Config::new(proxies[..3].iter().map(Proxy::url))).await;
    let direct = Config::new(&cluster.urls()[..3]);
    assert_eq!(differences(&used(direct.clone()).await).await, [""; 0]);
    cluster[0].restart_empty();
    assert_eq!(differences(&open(direct)).await, [""; 0]);
}

/// The user has only line 1 of the documented permissions.
#[tokio::test]
async fn record_is_bounded_and_expires() {
    let server = Server::start();
    let acl = "ACL SETUSER locker on >secret resetkeys ~quorumlock:* -@all \
               +eval +evalsha +set +getrange +del +pttl +pexpire +time +zadd +zscore";
    server.probe().command(&acl.split(' ').collect::<Vec<_>>());
    let url = server.url().replace("://", "://locker:secret@");
    for max_ttl in (11..=20).rev().chain([11]) {
        used(Config::new([&url]).max_ttl(Duration::from_secs(max_ttl * 10))).await;
    }
    let record = String::from_utf8(server.probe().get(RECORD).unwrap()).unwrap();
    let max_ttls = record.lines().map(|line| line.split(' ').nth(5).unwrap());
    assert!(
        max_ttls.eq((11..=18).map(|tens| format!("{tens}0000"))),
        "{record}"
    );
    assert!(!record.contains("secret"), "{record}");
    // The key lasts as long as its longest entry, and not as its latest.
    assert!((120_000..=183_000).contains(&server.probe().pttl(RECORD)));
}

#[tokio::test]
async fn foreign_data_in_the_record_stops_no_lock() {
    let cluster = Cluster::start(2);
    cluster[0].probe().command(&["LPUSH", RECORD, "x"]);
    cluster[1]
        .probe()
        .command(&["SET", RECORD, "x\nold 1 1 2 expired"]);
    let client = used(Config::new(cluster.urls())).await;
    assert_eq!(differences(&client).await, [""; 0]);
    assert!(!cluster[1].probe().get(RECORD).unwrap().contains(&b'\n'));
}
