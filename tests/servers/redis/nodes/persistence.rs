//! Nodes that restart with their own data: the evidence that real servers give for that (P10).

use quorumlock::{Client, Config, RestartGuard};
use support::nodes::{MS, NODE_TIMEOUT, SLACK, client, key, stored};
use support::{Cluster, Server, eventually_async};

fn open(cluster: &Cluster, guard: RestartGuard) -> Client {
    let config = Config::new(cluster.urls()).ttl(60_000 * MS);
    client(config.node_timeout(NODE_TIMEOUT).restart_guard(guard))
}

/// Issues a ticket, restarts all nodes with their data, and attaches it. Returns whether a new lock is granted then.
async fn grants_after_restart(nodes: usize, aof: bool, guard: RestartGuard) -> bool {
    let cluster = Cluster::with(nodes, |_, server| server.aof(aof));
    let first = open(&cluster, guard);
    let seat = first.lock("seat").acquire().await.expect("a new node set");
    // The first round may have left out a node that was still connecting.
    for _ in 0..100 {
        if stored(&cluster.probe(), "seat") < nodes {
            tokio::time::sleep(20 * MS).await;
            seat.extend().await.expect("a quorum");
        }
    }
    let ticket = seat.detach().await.expect("a held lock");
    drop(first);
    cluster.iter().for_each(Server::restart_with_data);

    let later = open(&cluster, guard);
    let seat = later.attach(&ticket).await.expect("keys on all nodes");
    seat.extend().await.expect("keys on all nodes");
    seat.release().await.expect("a held lock");
    later.lock("job").try_acquire().await.is_ok()
}

#[tokio::test]
async fn trust_aof_grants_right_after_a_restart_of_all_nodes() {
    for nodes in [3, 5] {
        assert!(grants_after_restart(nodes, true, RestartGuard::TrustAof).await);
    }
}

#[tokio::test]
async fn untrusted_restart_keeps_tickets_but_stops_new_locks() {
    assert!(!grants_after_restart(3, true, RestartGuard::Auto).await);
    assert!(!grants_after_restart(3, false, RestartGuard::TrustAof).await);
}

#[tokio::test]
async fn idle_holder_restores_its_key_after_an_empty_restart() {
    let cluster = Cluster::start(1);
    let lock = open(&cluster, RestartGuard::Auto).lock("job");
    let held = lock
        .auto_extend(false)
        .acquire()
        .await
        .expect("a free lock");
    let (owner, validity) = (
        cluster.probe().holder_by_quorum(key("job")),
        held.remaining(),
    );
    cluster[0].restart_empty();
    let is_restored = || cluster.probe().holder_by_quorum(key("job")) == owner;
    assert!(eventually_async(SLACK, is_restored).await);
    assert!(held.is_held() && held.remaining() < validity);
}

/// This needs Redis 7, because Redis 6 can only be probed with invalid calls.
#[tokio::test]
async fn healthy_client_adds_nothing_to_the_error_statistics() {
    let cluster = Cluster::start(1);
    let before = cluster[0].probe().info("errorstats");
    let lock = open(&cluster, RestartGuard::Auto).lock("job");
    let held = lock.acquire().await.expect("a free lock");
    held.release().await.expect("a held lock");
    assert_eq!(cluster[0].probe().info("errorstats"), before);
}

/// Three nodes with append-only files. `prepare` runs on each before its first lock, and `afterwards` once it has
/// restarted. Returns the result of the next try.
async fn try_after_trusted_restart<T>(
    prepare: impl Fn(&Server) -> T,
    afterwards: &[&str],
) -> Result<(), quorumlock::AcquireError> {
    let cluster = Cluster::with(3, |_, server| server.aof(true));
    let _prepared: Vec<T> = cluster.iter().map(prepare).collect();
    let first = open(&cluster, RestartGuard::TrustAof);
    drop(first.lock("first").acquire().await?);
    first.close().await.expect("running nodes");
    for server in cluster.iter() {
        server.restart_with_data();
        let mut probe = server.probe();
        probe.command(&["SELECT", "1"]);
        probe.command(afterwards);
    }
    let later = open(&cluster, RestartGuard::TrustAof);
    later.lock("job").try_acquire().await.map(drop)
}

#[tokio::test]
async fn flush_of_another_database_costs_no_vote() {
    try_after_trusted_restart(|_| (), &["FLUSHDB"])
        .await
        .expect("all votes");
    let swapped = try_after_trusted_restart(|_| (), &["SWAPDB", "1", "2"]).await;
    let error = swapped.expect_err("no votes").to_string();
    assert!(error.contains("SWAPDB"), "{error}");
}

/// `redis-cli --rdb` sends `SYNC` without announcing a port, which a replica does.
#[tokio::test]
async fn backup_is_not_taken_for_a_replica() {
    for port in ["0", "6379"] {
        let begin_sync = |server: &Server| {
            let mut reader = server.probe();
            reader.command(&["CONFIG", "SET", "repl-diskless-sync", "yes"]);
            reader.command(&["CONFIG", "SET", "repl-diskless-sync-delay", "600"]);
            reader.command(&["REPLCONF", "capa", "eof", "listening-port", port]);
            reader.send(b"SYNC\r\n").expect("a connection");
            let is_counted = || server.probe().info("replication")["connected_slaves"] == "1";
            assert!(support::eventually(SLACK, is_counted));
            reader
        };
        let outcome = try_after_trusted_restart(begin_sync, &["PING"]).await;
        assert_eq!(outcome.is_ok(), port == "0", "{outcome:?}");
    }
}
