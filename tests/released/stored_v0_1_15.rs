//! The stored data that version 0.1.15 added: tombstones and stand-ins. The current client must honour this data, and
//! must write data that version 0.1.15 can read.
//!
//! Every name and value is spelled out, so that no change in the library can change the samples too.

use std::time::Duration;

use support::{Cluster, Server, eventually_async};

use crate::stored::{KEY, OWNER, RESOURCE, open};
use crate::stored_v0_1_1::{LIMIT, get};

const TOMBSTONE: &str = "quorumlock:{nightly/%7Beu%7D}:forced";
const STAND_IN: &str = "quorumlock:{nightly/%7Beu%7D}:stand-in";

#[tokio::test]
async fn tombstone_ends_its_owners_lease() {
    let nodes = Cluster::start(3);
    let guard = open(nodes.urls()).lock(RESOURCE).acquire().await.unwrap();
    assert!(eventually_async(LIMIT, || get(&nodes[0], KEY).is_some()).await);
    let removed = get(&nodes[0], KEY).unwrap() + OWNER;
    let mut probe = nodes[0].probe();
    probe.set_raw(TOMBSTONE, removed, Some(LIMIT));
    probe.command(&["DEL", KEY]);
    // The other nodes may renew the lease before the first one has answered.
    _ = guard.extend().await;
    assert!(eventually_async(LIMIT / 4, || !guard.is_held()).await);
}

#[tokio::test]
async fn forced_release_adds_its_owner_to_the_tombstone() {
    let server = Server::start();
    let earlier = "0123456789".repeat(4);
    server.probe().set_raw(TOMBSTONE, &earlier, Some(LIMIT));
    server.probe().set_raw(KEY, OWNER, Some(LIMIT));
    let client = open(vec![server.url()]);
    assert!(client.force_release(RESOURCE).await.unwrap().was_held);
    assert_eq!(get(&server, TOMBSTONE), Some(format!("{OWNER}{earlier}")));
}

#[tokio::test]
async fn stand_in_stays_compatible() {
    let server = Server::start();
    let client = open(vec![server.url()]);
    drop(client.lock("first").acquire().await.unwrap());
    server.probe().command(&["FLUSHALL"]);
    let noticed = client.lock("first").try_acquire().await;
    assert!(noticed.is_err(), "the node has lost its vote");

    let lock = client.lock(RESOURCE).fail_open();
    let work = async |_held| get(&server, STAND_IN).map(|owner| owner.len());
    let kept = Duration::from_secs(60);
    server.probe().set_raw(STAND_IN, OWNER, Some(kept));
    assert_eq!(lock.try_run(work).await.unwrap(), None);
    server.probe().command(&["DEL", STAND_IN]);
    assert_eq!(lock.try_run(work).await.unwrap(), Some(Some(OWNER.len())));
}
