//! Shared code for tests of node behaviour: settings, and summaries of the votes in an error.

use std::time::{Duration, Instant};

use quorumlock::{
    AcquireError, Attempt, Client, Config, FaultKind, Guard, NodeState, RestartGuard, Vote,
};

use crate::{Cluster, ClusterProbe, eventually_async};

pub const MS: Duration = Duration::from_millis(1);

/// The default TTL of these tests.
pub const TTL: Duration = Duration::from_secs(10);

/// The default node timeout of these tests, which is long enough for a busy machine.
pub const NODE_TIMEOUT: Duration = Duration::from_secs(2);

/// The delay that a busy machine may add to any time limit.
pub const SLACK: Duration = Duration::from_secs(3);

/// The extension interval of [`brisk`].
pub const EXTEND_EVERY: Duration = Duration::from_millis(300);

/// A well-formed owner token that belongs to no client.
pub const RIVAL: &str = "00112233445566778899aabbccddeeff00112233";

/// Settings with generous timeouts, for a busy machine.
///
/// The restart guard is off: these tests start their servers just before using them, and a newly started set has no
/// quorum while one server is missing. `restarts.rs` tests the guard.
pub fn settings<U: Into<String>>(urls: impl IntoIterator<Item = U>) -> Config {
    Config::new(urls)
        .ttl(TTL)
        .node_timeout(NODE_TIMEOUT)
        .wait(20_000 * MS)
        .restart_guard(RestartGuard::Off)
}

/// [`settings`] with frequent extensions. A test then sees an extension soon, and several extensions may be late before
/// the lease is lost.
pub fn brisk<U: Into<String>>(urls: impl IntoIterator<Item = U>) -> Config {
    settings(urls).extend_every(EXTEND_EVERY)
}

/// Waits for up to one TTL until a quorum extends the lease, and returns whether that happened.
pub async fn renewed(guard: &Guard) -> bool {
    let end = |guard: &Guard| Instant::now() + guard.remaining();
    let before = end(guard);
    eventually_async(TTL, || end(guard) > before + EXTEND_EVERY / 2).await
}

pub fn client(config: Config) -> Client {
    Client::with_config(config).expect("usable settings")
}

/// A client of the whole cluster.
pub fn client_of(cluster: &Cluster) -> Client {
    client(settings(cluster.urls()))
}

/// Like [`client_of`], but waits until each node has connected or failed. On a slow machine the first round could
/// otherwise be decided before some nodes have voted.
pub async fn acquainted_client_of(cluster: &Cluster) -> Client {
    let client = client_of(cluster);
    let unmet = |state: &NodeState| matches!(state, NodeState::Connecting { why: None });
    while client.nodes().await.iter().any(|node| unmet(node.state())) {
        tokio::time::sleep(MS).await;
    }
    client
}

/// The key of the lock `name` under the default prefix.
pub fn key(name: &str) -> String {
    format!("quorumlock:{{{name}}}")
}

/// Puts a rival's lock on the nodes in `at`.
pub fn let_rival_hold(cluster: &Cluster, at: &[usize], name: &str) {
    for &index in at {
        let mut probe = cluster[index].probe();
        probe.set_raw(key(name), RIVAL, Some(60_000 * MS));
    }
}

/// A summary of one node's vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Said {
    Granted,
    Held,
    Nothing,
    Failed(FaultKind),
}

/// Each node's vote in the last round.
pub fn said(error: &AcquireError) -> Vec<Said> {
    let votes = last_round(error).votes().iter();
    votes
        .map(|vote| match &vote.vote {
            Vote::Granted => Said::Granted,
            Vote::Held { .. } => Said::Held,
            Vote::NotWaitedFor => Said::Nothing,
            other => Said::Failed(other.fault().expect("the one vote that is left")),
        })
        .collect()
}

pub fn last_round(error: &AcquireError) -> &Attempt {
    let round = error.attempt();
    round.unwrap_or_else(|| panic!("no round was made: {error}"))
}

/// The number of votes equal to `what`.
pub fn count(said: &[Said], what: Said) -> usize {
    said.iter().filter(|one| **one == what).count()
}

/// How many nodes store something under the key.
pub fn stored(probe: &ClusterProbe, name: &str) -> usize {
    probe.owners(key(name)).iter().flatten().count()
}
