//! `check_restart` on a cluster tells a missing replica from other causes of a replication backlog.

use std::io::Write;
use std::net::TcpStream;
use std::time::Duration;

use quorumlock::{Client, Report};
use support::helpers::{MS, open, patient};
use support::{Server, ShardedCluster, eventually};

/// A failure-detection timeout so long that a failover happens only when a test triggers it.
const NEVER: Duration = Duration::from_secs(600);
const WAIT: Duration = Duration::from_secs(30);

async fn client(cluster: &ShardedCluster) -> Client {
    let client = open(patient([cluster.url()], 2_000 * MS).wait(WAIT));
    drop(client.lock("first").acquire().await.expect("a new set"));
    client
}

fn replication(server: &Server, field: &str) -> String {
    server.patient_probe().info("replication")[field].clone()
}

/// A cluster whose first primary has had its replica. One that has never connected leaves no backlog, and is not missed.
fn replicated_cluster() -> ShardedCluster {
    let cluster = ShardedCluster::start(&Server::builder(), true, NEVER);
    let is_in_sync = || replication(&cluster.servers[3], "master_link_status") == "up";
    assert!(eventually(WAIT, is_in_sync));
    cluster
}

/// The port matters, since the other shards' replicas may not be in sync yet.
fn misses_replica(report: &Report, primary: &Server) -> bool {
    let words = format!(":{} is missing or not in sync", primary.public_port());
    let mut findings = report.findings.iter();
    findings.any(|finding| finding.measured.contains(&words))
}

/// From Redis 8.4 on, the backlog comes from an atomic migration of a slot without locks. On other servers it comes
/// from a request for a copy of the data, as a backup tool makes it.
#[tokio::test]
async fn backlog_without_a_replica_is_no_obstacle() {
    let cluster = ShardedCluster::start(&Server::builder(), false, NEVER);
    let client = client(&cluster).await;
    let source = &cluster.servers[0];
    let has_backlog = || replication(source, "repl_backlog_active") == "1";
    let import = ["CLUSTER", "MIGRATION", "IMPORT", "0", "0"];
    let reply = cluster.servers[1].patient_probe().command(&import);
    if reply.error().is_none() {
        assert!(eventually(WAIT, || cluster.owner(0) == Some(1)));
    } else {
        let mut backup = TcpStream::connect(("127.0.0.1", source.port())).unwrap();
        backup.write_all(b"PSYNC ? -1\r\n").unwrap();
        assert!(eventually(WAIT, has_backlog));
    }
    assert!(has_backlog());
    let report = client.check_restart(WAIT).await.unwrap();
    assert_eq!(report.may_restart, Some(true), "{report}");
}

#[tokio::test]
async fn stopped_replica_is_an_obstacle() {
    let cluster = replicated_cluster();
    let client = client(&cluster).await;
    cluster.servers[3].kill();
    let has_noticed = || replication(&cluster.servers[0], "connected_slaves") == "0";
    assert!(eventually(WAIT, has_noticed));
    let report = client.check_restart(Duration::ZERO).await.unwrap();
    assert_eq!(report.may_restart, Some(false), "{report}");
    assert!(misses_replica(&report, &cluster.servers[0]), "{report}");
}

/// The cluster lists the old primary as a primary without slots, and not as a replica, until it is back.
#[tokio::test]
async fn crashed_primary_is_a_missing_replica_of_its_successor() {
    let cluster = replicated_cluster();
    drop(client(&cluster).await);
    cluster.servers[0].kill();
    let takeover = ["CLUSTER", "FAILOVER", "TAKEOVER"];
    let reply = cluster.servers[3].patient_probe().command(&takeover);
    assert_eq!(reply.error(), None);
    cluster.await_new_owner(ShardedCluster::SLOTS[0], 0);
    // The crashed server must not be a witness, or that would be the obstacle.
    let survivor = cluster.servers[3].port();
    let url = format!("redis+cluster://127.0.0.1:{survivor}");
    let client = open(patient([url], 2_000 * MS));
    let deadline = std::time::Instant::now() + WAIT;
    loop {
        let report = client.check_restart(Duration::ZERO).await.unwrap();
        assert_eq!(report.may_restart, Some(false), "{report}");
        if misses_replica(&report, &cluster.servers[3]) {
            break;
        }
        assert!(std::time::Instant::now() < deadline, "{report}");
    }
}
