//! The fields that the span of an operation has when it ends.

use quorumlock::Client;

use super::capture::Log;
use support::nodes::{MS, SLACK, brisk, client, renewed, settings};
use support::{Cluster, eventually};

fn has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part} is not in {text}");
    }
}

#[tokio::test]
async fn each_operation_has_a_span_with_its_outcome() {
    let log = Log::start();
    let cluster = Cluster::start(3);
    let client: Client = client(brisk(cluster.urls()));
    let only = |name: &str| {
        // The span of an extension is emitted by the client's logging thread, so wait for it to appear.
        let spans = || log.spans(name, "resource=\"spans\"");
        assert!(eventually(SLACK, || !spans().is_empty()), "no {name}");
        let spans = spans();
        assert_eq!(spans.len(), 1, "{name}: {spans:?}");
        spans[0].clone()
    };
    let lock = client.lock("spans");
    let guard = lock.acquire().await.expect("a free lock");
    let known = [
        "outcome=\"granted\"",
        "rounds=1",
        "votes=",
        "wait=",
        "validity=",
    ];
    has(&only("acquire"), &known);
    // A manual extension first, then an automatic one.
    guard.extend().await.expect("a quorum");
    has(
        &only("extend"),
        &["outcome=\"renewed\"", "votes=", "wait=", "validity="],
    );
    assert!(renewed(&guard).await);
    let spans = || log.spans("extend", "resource=\"spans\"");
    assert!(eventually(SLACK, || spans().len() >= 2), "{:?}", spans());
    guard.release().await.expect("a quorum");
    has(&only("release"), &["outcome=\"in_time\"", "validity="]);

    let lock = client.lock("in-a-run");
    lock.run(async |_| ()).await.expect("work");
    let runs = log.spans("run", "resource=\"in-a-run\"");
    has(&runs[0], &["outcome=\"done\""]);
    assert_eq!(log.spans("acquire", "resource=\"in-a-run\"").len(), 1);
}

#[tokio::test]
async fn contended_acquire_is_recorded_in_its_span_without_a_warning() {
    let log = Log::start();
    let cluster = Cluster::start(3);
    let client = client(settings(cluster.urls()));
    let lock = client.lock("span-of-a-refusal");
    let guard = lock.acquire().await.expect("a free lock");
    lock.try_acquire().await.expect_err("it is held");
    let spans = log.spans("acquire", "span-of-a-refusal");
    has(
        &spans[1],
        &["outcome=\"contended\"", "rounds=0", "votes=0", "wait="],
    );
    // The future is dropped while it waits.
    let waiting = tokio::time::timeout(50 * MS, lock.acquire()).await;
    waiting.expect_err("it is held");
    let spans = log.spans("acquire", "span-of-a-refusal");
    has(&spans[2], &["outcome=\"cancelled\""]);
    // Some subscribers end a span at its last exit, so no field may be recorded after the last exit.
    assert!(spans.iter().all(|span| span.ends_with("left")), "{spans:?}");
    assert!(log.count(&["not acquired", "span-of-a-refusal"]) >= 1);
    assert_eq!(log.warnings(&["span-of-a-refusal"]), 0);
    drop(guard);
}
