//! What is let go is free soon after, whatever the servers say to it at first.

use std::time::Duration;

use support::helpers::*;
use support::*;

const TTL: Duration = Duration::from_secs(20);

/// Somebody's slow script makes the servers answer BUSY for a while.
#[tokio::test]
async fn a_release_that_meets_a_busy_server_is_made_up_for() {
    let cluster = Cluster::with(3, |_, server| server.args(["--busy-reply-threshold", "50"]));
    let client = client(&cluster, TTL);
    let guard = take(&client, "job").await;
    let mut busy: Vec<Probe> = cluster.iter().map(Server::probe).collect();
    for probe in &mut busy {
        let forever = encode(&["EVAL", "while true do end", "0"]);
        probe.send(&forever).expect("sent");
    }
    tokio::time::sleep(150 * MS).await;
    guard.release().await.expect_err("three busy servers");
    for server in cluster.iter() {
        let killed = server.probe().command(&["SCRIPT", "KILL"]);
        assert_eq!(killed, Reply::Simple("OK".into()));
    }
    let probe = cluster.probe();
    let free = || lock_keys(&probe).is_empty();
    assert!(eventually_async(Duration::from_secs(2), free).await);
    take(&client, "job")
        .await
        .release()
        .await
        .expect("released");
}

/// A release and the next grant of one key that leave together reach the server in that order, also
/// where it has forgotten all scripts.
#[tokio::test]
async fn a_release_is_not_overtaken_by_the_next_grant() {
    let cluster = Cluster::start(1);
    // Never handed on inside the client, so that each holder asks the node.
    let client = open(patient(cluster.urls(), TTL).cohort_max_handoffs(0));
    let mut probe = cluster[0].probe();
    let mut guard = take(&client, "job").await;
    for round in 0..100 {
        probe.command(&["SCRIPT", "FLUSH"]);
        drop(guard);
        let next = client.lock("job").try_acquire().await;
        guard = next.unwrap_or_else(|error| panic!("round {round}: {error}"));
    }
}
