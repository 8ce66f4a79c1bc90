//! Quorum membership: quorum sizes, one vote per server, and a node that is demoted while a lock is held.

use quorumlock::{AcquireError, FaultKind};

use support::nodes::{MS, SLACK, Said, brisk, client, client_of, key, renewed, said, settings};
use support::{Cluster, Proxy, Reply, Server, eventually, eventually_async};

#[tokio::test]
async fn quorum_is_a_majority_of_1_2_and_4_nodes() {
    for (nodes, needed) in [(1, 1), (2, 2), (4, 3)] {
        let cluster = Cluster::start(nodes);
        let client = client_of(&cluster);
        for alive in (0..=nodes).rev() {
            let outcome = client.lock("job").try_acquire().await;
            match outcome {
                Ok(guard) if alive >= needed => {
                    guard.release().await.expect("a release");
                }
                Err(error) if alive < needed => {
                    assert!(matches!(error, AcquireError::Unavailable(_)), "{error}");
                    let round = error.attempt().expect("a round");
                    assert_eq!(round.needed(), needed, "{error}");
                }
                other => panic!("{alive} of {nodes}: {other:?}"),
            }
            if alive > 0 {
                cluster[alive - 1].kill();
            }
        }
    }
}

#[tokio::test]
async fn one_server_under_two_addresses_has_one_vote() {
    let cluster = Cluster::start(2);
    // The quorum is two of these three addresses, but the first two lead to the same server.
    let alias = Proxy::in_front_of(cluster[0].port());
    let urls = [cluster[0].url(), alias.url(), cluster[1].url()];
    let client = client(settings(urls));
    let guard = client.lock("job").acquire().await.expect("two servers");
    guard.extend().await.expect("two servers extend");
    guard.release().await.expect("a release");

    cluster[1].kill();
    for _ in 0..5 {
        let error = client.lock("job").try_acquire().await;
        let error = error.expect_err("one server");
        assert!(matches!(error, AcquireError::Unavailable(_)), "{error}");
        let said = said(&error);
        assert!(matches!(said[0], Said::Granted | Said::Nothing), "{error}");
        assert_eq!(said[1], Said::Failed(FaultKind::Duplicate), "{error}");
        assert!(matches!(said[2], Said::Failed(_)), "{error}");
    }
    let probe = cluster.probe();
    assert!(eventually(SLACK, || probe.owners(key("job"))[0].is_none()));
}

fn replicate(replica: &Server, master: &Server) {
    let port = master.port().to_string();
    let reply = replica.probe().command(&["REPLICAOF", "127.0.0.1", &port]);
    assert_eq!(reply, Reply::Simple("OK".into()));
    let linked = eventually(20_000 * MS, || {
        let info = replica.probe().info("replication");
        info.get("master_link_status").is_some_and(|it| it == "up")
    });
    assert!(linked, "the replica never came up");
}

#[tokio::test]
async fn held_lock_survives_demotion_of_one_node_to_replica() {
    let cluster = Cluster::start(5);
    let client = client(brisk(cluster.urls()));
    let guard = client.lock("job").acquire().await.expect("a free lock");
    replicate(&cluster[0], &cluster[1]);
    for _ in 0..3 {
        assert!(renewed(&guard).await, "{:?}", guard.loss());
    }

    let promoted = cluster[0].probe().command(&["REPLICAOF", "NO", "ONE"]);
    assert_eq!(promoted, Reply::Simple("OK".into()));
    // Once the promoted node has the key again, two other nodes may fail.
    let votes = || {
        let owners = cluster.probe().owners(key("job"));
        owners[0].is_some()
            && owners[0].as_ref().map(|it| &it.0) == owners[2].as_ref().map(|it| &it.0)
    };
    assert!(eventually_async(5000 * MS + SLACK, votes).await);
    cluster[1].kill();
    cluster[4].kill();
    for _ in 0..3 {
        assert!(renewed(&guard).await, "{:?}", guard.loss());
    }
    guard.release().await.expect("a release");
}
