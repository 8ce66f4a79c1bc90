//! Node states and `Client::check` on in-memory nodes, where the report and its JSON form are deterministic.

use std::time::{Duration, Instant};

use futures::executor::block_on;
use quorumlock::testing::{Clock, Cluster};
use quorumlock::{Client, FaultKind, NodeState};

const SECOND: Duration = Duration::from_secs(1);

fn word(client: &Client, node: usize) -> String {
    let state = block_on(client.nodes())[node].state().to_string();
    let end = state.find(':').unwrap_or(state.len());
    state[..end].to_owned()
}

fn becomes(client: &Client, node: usize, wanted: &str) {
    let deadline = Instant::now() + 10 * SECOND;
    while word(client, node) != wanted {
        assert!(Instant::now() < deadline, "{}", word(client, node));
        std::thread::yield_now();
    }
}

#[test]
fn unused_and_closed_clients_report_idle_nodes() {
    let client = Client::in_memory(3);
    for _ in 0..2 {
        let nodes = block_on(client.nodes());
        assert_eq!(nodes.len(), 3);
        assert!(
            nodes
                .iter()
                .all(|node| *node.state() == NodeState::Idle && !node.votes())
        );
        assert_eq!(nodes[0].name(), "memory-1:6379");
        block_on(client.close()).expect("nothing to release");
    }
}

#[test]
fn node_states_follow_faults_and_recovery() {
    let clock = Clock::new();
    let cluster = Cluster::with_clock(5, &clock);
    let config = cluster.config().ttl(SECOND).max_ttl(SECOND);
    let client = cluster.client_with(config).expect("usable settings");
    let lock = client.lock("job").wait(Duration::ZERO);
    cluster.node(4).kill();
    drop(block_on(lock.acquire()).expect("four nodes"));
    let nodes = block_on(client.nodes());
    assert!(nodes[..4].iter().all(|node| node.votes()), "{nodes:?}");
    assert_eq!(word(&client, 4), "down");
    let why = nodes[4].state().why().expect("a reason").kind();
    assert_eq!(why, FaultKind::ConnectionRefused);

    // Node 0 hangs. The client later detects its recovery from the reply to a pending request, without a separate
    // probe.
    cluster.node(0).hang();
    drop(block_on(lock.acquire()).expect("three nodes"));
    assert_eq!(
        word(&client, 0),
        "ready",
        "a hung node looks like a slow one at first"
    );
    clock.advance(100 * SECOND / 1000);
    // The other nodes keep answering, so the client abandons the connection to node 0.
    drop(block_on(lock.acquire()).expect("three nodes"));
    becomes(&client, 0, "connecting");
    cluster.node(0).resume();
    clock.advance(SECOND / 2);
    becomes(&client, 0, "ready");

    cluster.node(1).fail_with(FaultKind::Permission);
    drop(block_on(lock.acquire()).expect("three nodes"));
    becomes(&client, 1, "excluded");
    cluster.node(1).heal();
    drop(block_on(lock.acquire()).expect("four nodes"));
    becomes(&client, 1, "ready");

    cluster.node(2).restart_empty();
    clock.advance(SECOND / 2);
    becomes(&client, 2, "restarting");
    clock.advance(4 * SECOND);
    becomes(&client, 2, "ready");
}

#[test]
fn check_finds_faults_injected_in_memory() {
    let cluster = Cluster::new(5);
    let report = block_on(cluster.client().check());
    assert!(report.good, "{report}");
    cluster.node(0).kill();
    cluster.node(1).hang();
    cluster.node(2).fail_with(FaultKind::OutOfMemory);
    cluster.node(3).delay(400 * SECOND / 1000);
    let report = block_on(cluster.client().check());
    let faults = report.nodes.iter().map(|node| node.fault.as_ref());
    let faults: Vec<_> = faults.map(|fault| Some(fault?.kind())).collect();
    let (refused, hung) = (FaultKind::ConnectionRefused, FaultKind::Timeout);
    let full = FaultKind::OutOfMemory;
    assert_eq!(faults, [Some(refused), Some(hung), Some(full), None, None]);
    assert_eq!(report.votes, 2, "{report}");
    let mut measured = report.findings.iter().map(|finding| &finding.measured);
    assert!(
        measured.any(|text| text.contains("node_timeout (500ms)")),
        "{report}"
    );
}

/// The JSON form is a stable interface: fields may be added, but existing ones must not change.
#[cfg(feature = "serde")]
#[test]
fn report_json_matches_snapshot() {
    let cluster = Cluster::with_clock(3, &Clock::new());
    cluster.node(1).kill();
    let report = block_on(cluster.client().check());
    let report = serde_json::to_string_pretty(&report).expect("JSON");
    let path = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/api/check_report.json");
    if std::env::var_os("QUORUMLOCK_BLESS").is_some() {
        std::fs::write(&path, report.clone() + "\n").expect("the form is written");
    }
    let text = std::fs::read_to_string(&path).expect("the form");
    let value = |text| serde_json::from_str::<serde_json::Value>(text).expect("JSON");
    assert_eq!(value(&report), value(&text), "{report}");
}
