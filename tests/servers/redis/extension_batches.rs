//! Several extensions in one script call, on each kind of server.

use std::time::Duration;

use futures::future::{join_all, try_join_all};
use quorumlock::{Config, Guard};
use support::helpers::{open, patient, take};
use support::{Cluster, Server, ShardedCluster};

const TTL: Duration = Duration::from_secs(60);
const LOCKS: u64 = 200;

/// Takes many locks, and extends them all at once, twice. Returns the script calls that `server` got the second time.
async fn calls_to_extend(config: Config, server: &Server) -> u64 {
    let client = open(config);
    let lock = async |number| take(&client, &format!("lock {number}")).await;
    let guards = join_all((0..LOCKS).map(lock)).await;
    let extend_all = async || {
        try_join_all(guards.iter().map(Guard::extend))
            .await
            .unwrap()
    };
    extend_all().await;
    let calls = || server.probe().commandstats("eval") + server.probe().commandstats("evalsha");
    let before = calls();
    // The extensions queue up meanwhile, however the threads are scheduled.
    assert_eq!(
        server.probe().command(&["CLIENT", "PAUSE", "100"]).error(),
        None
    );
    extend_all().await;
    assert!(calls() > before, "the extensions were not counted");
    calls() - before
}

#[tokio::test]
async fn extensions_are_batched_with_the_minimal_acl() {
    let nodes = Cluster::start(1);
    let acl = "ACL SETUSER locker on >secret resetkeys ~quorumlock:* -@all +eval +evalsha +set \
               +getrange +del +pttl +pexpire +time +zadd +zscore";
    let acl: Vec<_> = acl.split(' ').collect();
    assert_eq!(nodes[0].probe().command(&acl).error(), None);
    let url = nodes[0].url().replace("://", "://locker:secret@");
    assert!(calls_to_extend(patient([url], TTL), &nodes[0]).await < LOCKS);
}

#[tokio::test]
async fn extensions_of_plain_keys_are_batched() {
    let nodes = Cluster::start(1);
    let config = patient(nodes.urls(), TTL).plain_keys(true);
    assert!(calls_to_extend(config, &nodes[0]).await < LOCKS);
}

/// Under a `redis://` URL the locks lie in different slots, so the server refuses every batch.
#[support::tier(full, "a cluster takes seconds to form")]
#[tokio::test]
async fn extensions_on_a_cluster_are_batched_only_within_a_slot() {
    let cluster = ShardedCluster::one_shard(&Server::builder(), 10 * TTL);
    let server = &cluster.servers[0];
    let config = |url| patient([url], TTL).restart_guard(quorumlock::RestartGuard::Off);
    let in_one_slot = config(format!("{}?slots=0", cluster.url()));
    assert!(calls_to_extend(in_one_slot, server).await < LOCKS);
    assert!(calls_to_extend(config(server.url()).prefix("other:"), server).await >= LOCKS);
}
