//! Calls end in time when nodes hang. Each case runs twice, or up to 100 times in the full tier.
//!
//! `silent_dns.rs` covers a silent name server, which needs a network namespace.

use std::time::{Duration, Instant};

use quorumlock::{AcquireError, Client, FaultKind, Node};

use support::nodes::{MS, SLACK, Said, client, said, settings};
use support::{Cluster, Proxy, Server, eventually_async, pick};

/// How long an acquire waits. This is longer than the connect timeout (2 s with these settings), because a plaintext
/// server does not answer a TLS handshake, and the client learns the cause only when that timeout expires.
const WAIT: Duration = Duration::from_secs(4);

/// The node timeout, which is how long each attempt waits for a silent node.
const NODE_TIMEOUT: Duration = Duration::from_secs(1);

/// Five nodes: a tar pit that accepts connections and never answers, a plaintext port that is addressed with TLS, a
/// server that refuses the client's password, and two healthy servers.
struct SetUp {
    cluster: Cluster,
    tar_pit: Proxy,
    closed: Server,
}

impl SetUp {
    fn new() -> SetUp {
        let cluster = Cluster::start(4);
        let tar_pit = Proxy::in_front_of(cluster[0].port());
        tar_pit.blackhole();
        let closed = Server::builder().args(["--requirepass", "right"]).start();
        SetUp {
            cluster,
            tar_pit,
            closed,
        }
    }

    fn client(&self) -> Client {
        let urls = [self.tar_pit.url(), self.second()];
        let config = settings(urls).node_timeout(NODE_TIMEOUT).wait(WAIT).node(
            Node::url(self.closed.url())
                .username("default")
                .password("wrong"),
        );
        let config = config.node(self.cluster[2].url());
        client(config.node(self.cluster[3].url()))
    }

    /// The URL of the second node: a plaintext port addressed with TLS, or a dead node in a build without TLS.
    fn second(&self) -> String {
        if cfg!(feature = "tls") {
            return self.cluster[1].url().replace("redis://", "rediss://");
        }
        self.cluster[1].kill();
        self.cluster[1].url()
    }
}

#[tokio::test]
async fn acquire_fails_in_time_and_names_each_connect_failure() {
    let set_up = SetUp::new();
    let second = match cfg!(feature = "tls") {
        true => FaultKind::Tls,
        false => FaultKind::ConnectionRefused,
    };
    let expected = [FaultKind::Timeout, second, FaultKind::Auth];
    for _ in 0..pick(2, 100) {
        let client = set_up.client();
        let begin = Instant::now();
        let error = client.lock("job").acquire().await;
        let error = error.expect_err("two of five");
        let taken = begin.elapsed();
        assert!(matches!(error, AcquireError::Unavailable(_)), "{error}");
        assert!(taken >= WAIT, "it gave up after {taken:?}: {error}");
        assert!(taken < WAIT + NODE_TIMEOUT + SLACK, "{taken:?}: {error}");
        assert_eq!(said(&error)[..3], expected.map(Said::Failed), "{error}");
        assert!(!error.to_string().contains("wrong\""), "{error}");
    }
    // The dropped clients must have closed all their connections, including those to the tar pit.
    let closed = || set_up.tar_pit.connections() == 0 && connections(&set_up.cluster[2]) == 0;
    assert!(eventually_async(5000 * MS, closed).await);
}

/// The number of connections to the server, excluding the probe that counts them.
fn connections(server: &Server) -> usize {
    server.probe().client_list().len() - 1
}

#[tokio::test]
async fn calls_end_in_time_when_nodes_stall() {
    let cluster = Cluster::start(3);
    let config = settings(cluster.urls()).node_timeout(NODE_TIMEOUT);
    let client = client(config.wait(500 * MS));
    for _ in 0..pick(2, 20) {
        let lock = client.lock("job").ttl(20_000 * MS);
        let guard = lock.acquire().await.expect("a free lock");
        cluster[0].pause();
        cluster[1].pause();
        let begin = Instant::now();
        let released = guard.release().await;
        assert!(
            released.is_err(),
            "one node of three must not confirm a release: {released:?}"
        );
        assert!(begin.elapsed() < NODE_TIMEOUT + SLACK);
        let begin = Instant::now();
        let error = client.lock("job").acquire().await.expect_err("no quorum");
        assert!(matches!(error, AcquireError::Unavailable(_)), "{error}");
        assert!(begin.elapsed() < 500 * MS + NODE_TIMEOUT + SLACK);
        assert_eq!(said(&error)[..2], [Said::Failed(FaultKind::Timeout); 2]);
        cluster[0].resume();
        cluster[1].resume();
        // The lock must become free, because the releases that were in flight reach the nodes after they resume.
        let next = client.lock("job").wait(20_000 * MS).acquire().await;
        drop(next.expect("all nodes run again"));
    }
}
