//! Labels of locks, and locks that `Client::leave` leaves to expire.

use std::time::Duration;

use quorumlock::ExtendError;

use support::helpers::*;
use support::*;

const TTL: Duration = Duration::from_secs(10);

fn label_keys(cluster: &Cluster) -> usize {
    let keys = cluster.probe().all_keys().into_iter();
    keys.filter(|(_, key)| key.ends_with(b"}:label")).count()
}

#[tokio::test]
async fn lock_label_does_not_carry_over_to_the_next_holder() {
    let cluster = Cluster::start(5);
    let client = client(&cluster, TTL);
    let guard = take(&client, "job").await;
    let label = client.label(&guard).await.expect("it is held");
    assert!(label.write("web-3\u{1b}[2J").await >= 3);
    let status = client.status("job").await.expect("a name");
    assert_eq!(status.label.as_deref(), Some("web-3\u{1b}[2J"));
    assert!(
        !status.to_string().contains('\u{1b}'),
        "control characters are escaped"
    );
    let listing = client.list("").await;
    assert_eq!(listing.locks[0].label.as_deref(), Some("web-3\u{1b}[2J"));
    // A node that received the lock late may have no label.
    let name = format!("{}:label", key("job"));
    let left = cluster.iter().map(|server| server.probe().pttl(&name));
    let lasting = left.filter(|left| *left > 0).count();
    assert!(lasting >= 3, "a label expires by itself");

    // The release deletes the label, so the next holder does not appear under it.
    guard.release().await.expect("released");
    let other = take(&client, "job").await;
    assert!(eventually_async(TTL, || label_keys(&cluster) == 0).await);
    let status = client.status("job").await.expect("a name");
    assert!(status.state.is_held() && status.label.is_none(), "{status}");
    // The first holder can no longer write a label.
    assert_eq!(label.write("still me").await, 0);
    assert_eq!(label_keys(&cluster), 0);

    // The first holder cannot remove the second holder's label either.
    let theirs = client.label(&other).await.expect("it is held");
    assert!(theirs.write("web-4").await >= 3);
    assert_eq!(label.remove().await, 0);
    assert!(format!("{theirs:?}").ends_with("{ .. }"));
}

#[tokio::test]
async fn lock_left_to_expire_gets_the_requested_remaining_time() {
    let cluster = Cluster::start(5);
    let client = client(&cluster, TTL);
    for (name, left) in [
        ("longer", TTL - Duration::from_nanos(1)),
        ("shorter", TTL / 3),
    ] {
        let guard = take(&client, name).await;
        tokio::time::sleep(50 * MS).await;
        let nodes = client.leave(guard, left, "done").await.expect("held");
        assert!(nodes >= 3, "{nodes}");
        let status = client.status(name).await.expect("a name");
        assert_eq!(status.label.as_deref(), Some("done"));
        let told = status.state.left().expect("it is held");
        // The remaining time may exceed the requested time by less than 1 ms, because the TTL is rounded up to whole
        // milliseconds and a fast machine reads it back within the same millisecond.
        assert!(
            told < left + MS && told > left - 1000 * MS,
            "{name}: {told:?}"
        );
    }
}

#[tokio::test]
async fn lock_can_be_left_to_expire_in_less_than_min_validity() {
    let cluster = Cluster::start(3);
    let client = open(settings(cluster.urls(), TTL).min_validity(TTL * 9 / 10));
    let guard = take(&client, "job").await;
    tokio::time::sleep(TTL / 8).await;
    // The requested time is below `min_validity`, but above the remaining validity.
    let nodes = client.leave(guard, TTL * 89 / 100, "done").await;
    assert!(nodes.expect("it stays") >= 2);
    assert!(client.status("job").await.expect("a name").state.is_held());
}

#[tokio::test]
async fn lock_cannot_be_left_to_expire_later_than_max_ttl() {
    let cluster = Cluster::start(3);
    let client = client(&cluster, TTL);
    let guard = take(&client, "job").await;
    let error = client.leave(guard, TTL * 2, "").await.expect_err("a bound");
    assert!(matches!(error, ExtendError::Invalid(_)), "{error}");
}
