//! A register is the key that stores the highest fencing token of a group of locks. For any lock name, the lock and its
//! register share a hash slot, and there is at most one register per slot however many names are used. The test uses
//! 20,000 names, or a million in the full tier.

use std::time::Duration;

use quorumlock::{Client, Config};

use support::helpers::*;
use support::*;

const NAMES: [&str; 7] = ["job", "job{a}", "a}b{c", "{}", "{x}{y}", "é{", "y{a}"];

/// A cluster of one node that owns all slots.
fn slotted() -> Server {
    let server = Server::builder().args(["--cluster-enabled", "yes"]).start();
    let mut probe = server.probe();
    probe.command(&["CLUSTER", "ADDSLOTSRANGE", "0", "16383"]);
    let ready = eventually(Duration::from_secs(10), || {
        let info = probe.command(&["CLUSTER", "INFO"]).text();
        info.is_some_and(|text| text.contains("cluster_state:ok"))
    });
    assert!(ready, "{}", server.log());
    server
}

#[tokio::test]
async fn lock_key_and_fencing_counter_share_a_hash_slot_for_any_name() {
    let servers: Vec<Server> = (0..3).map(|_| slotted()).collect();
    for prefix in ["", "p:", "{p}", "}{"] {
        let config = Config::new(servers.iter().map(Server::url)).prefix(prefix);
        let client = Client::with_config(config).unwrap();
        for name in NAMES {
            let guard = client.lock(name).acquire().await;
            let guard = guard.unwrap_or_else(|error| panic!("{prefix} {name}: {error}"));
            assert!(!guard.fencing_token().is_none());
            guard.extend().await.unwrap();
            guard.release().await.unwrap();
        }
        let mut held = Vec::new();
        for name in NAMES {
            held.push(
                client
                    .lock(name)
                    .try_acquire()
                    .await
                    .expect("all names are free"),
            );
        }
        // All names are held at once, which shows that no two share a key.
        assert_eq!(held.len(), NAMES.len());
    }
    // There is one fencing token register for each slot that a lock has used, so there are no more registers than
    // locks.
    let registers = servers[0].probe().keys("*}:t");
    assert!((1..=4 * NAMES.len()).contains(&registers.len()));
}

#[tokio::test]
async fn number_of_fencing_counters_is_bounded_by_number_of_hash_slots() {
    let cluster = Cluster::start(3);
    let client = open(Config::new(cluster.urls()));
    let names = pick(20_000, 1_000_000);
    let tasks = (0..200).map(|task| {
        let client = client.clone();
        async move {
            for number in 0..names / 200 {
                let guard = client.lock(format!("{task}/{number}")).acquire().await;
                guard
                    .expect("a free lock")
                    .release()
                    .await
                    .expect("released");
            }
        }
    });
    futures::future::join_all(tasks).await;
    client.close().await.expect("all is released");
    for server in cluster.iter() {
        let mut probe = server.probe();
        let keys = probe.command(&["DBSIZE"]).int().expect("a number");
        // Each slot has at most one register. Two extra keys belong to the restart guard: the marker, which dates
        // the node's data, and the founding record, which lists the nodes of a new set. The third has the settings.
        assert!(keys <= 16_384 + 3, "{keys} keys after {names} names");
        let register = probe.keys("*}:t").pop().expect("a register");
        let bytes = probe
            .command(&[b"MEMORY".as_slice(), b"USAGE", &register])
            .int();
        assert!(bytes.is_some_and(|bytes| bytes < 200), "{bytes:?}");
    }
}
