//! A released lock soon becomes free, even if the servers reject the release at first.

use std::time::{Duration, Instant};

use support::helpers::*;
use support::*;

const TTL: Duration = Duration::from_secs(20);

/// Another client's slow script makes the servers answer the release with `BUSY`. The client must retry the release, so
/// that the lock is free soon after the script ends.
#[tokio::test]
async fn release_is_retried_after_busy_error() {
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

/// A release and the next grant of the same key must reach the server in that order when they are sent together, even
/// if the server's script cache was flushed.
#[tokio::test]
async fn release_is_not_overtaken_by_the_next_grant() {
    let cluster = Cluster::start(1);
    // Handovers within the client are disabled, so that every acquire goes to the node.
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

/// Takes and releases a set of 40 locks several times. Returns the number of script calls in the last release.
async fn script_calls_to_release_a_set(server: &Server, url: String) -> u64 {
    let client = open(patient([url], TTL));
    let mut probe = server.probe();
    let set = client.lock_all((0..40).map(|index| format!("job:{index}")));
    for _ in 0..3 {
        let guard = set.acquire().await.expect("free locks");
        probe.command(&["CONFIG", "RESETSTAT"]);
        guard.release().await.expect("released");
        let left = probe.command(&["KEYS", "*{job:*}"]);
        assert_eq!(left.items().expect("a list").len(), 0);
    }
    let stats = probe.command(&["INFO", "commandstats"]);
    let stats = stats.text().expect("a text");
    let calls = |line: &str| line.split(['=', ',']).nth(1)?.parse::<u64>().ok();
    stats
        .lines()
        .filter(|line| line.starts_with("cmdstat_eval"))
        .filter_map(calls)
        .sum()
}

#[tokio::test]
async fn concurrent_releases_share_script_calls() {
    let server = Server::start();
    let calls = script_calls_to_release_a_set(&server, server.url()).await;
    assert!((1..40).contains(&calls), "{calls}");
}

#[tokio::test]
async fn batch_of_releases_logs_no_denial_for_a_user_without_an_optional_command() {
    for denied in [
        "-exists",
        "-mget",
        "-pubsub +pubsub|numsub",
        "-pubsub +pubsub|numpat",
    ] {
        let server = Server::start();
        let acl = format!("ACL SETUSER locker on >secret ~* &* +@all {denied}");
        let acl = Vec::from_iter(acl.split(' '));
        assert_eq!(server.probe().command(&acl).error(), None);
        let url = server.url().replace("://", "://locker:secret@");
        assert!(script_calls_to_release_a_set(&server, url).await < 40);
        let log = server.probe().command(&["ACL", "LOG"]);
        assert!(log.items().expect("a list").is_empty(), "{denied}: {log:?}");
    }
}

/// A large batch reads the owners and the listeners of all its locks at once, and must still treat each lock by itself.
#[tokio::test]
async fn large_batch_of_releases_notifies_listeners_and_spares_other_keys() {
    for subscribe in ["SUBSCRIBE", "PSUBSCRIBE"] {
        let server = Server::start();
        let client = open(patient([server.url()], TTL));
        let set = client.lock_all((0..40).map(|index| format!("job:{index}")));
        // The first release finds out that the server accepts batches.
        set.acquire().await.unwrap().release().await.unwrap();
        let guard = set.acquire().await.unwrap();
        let [watched, taken, retyped] = ["job:20", "job:21", "job:22"].map(key);
        let (mut probe, mut listener) = (server.probe(), server.probe());
        listener.command(&[subscribe, &watched]);
        probe.command(&["SET", &taken, "another owner"]);
        probe.command(&["DEL", &retyped]);
        probe.command(&["SADD", &retyped, "member"]);
        probe.command(&["CONFIG", "RESETSTAT"]);

        _ = guard.release().await;

        let message = listener.receive(Instant::now() + TTL).expect(subscribe);
        let text = message.items().and_then(|items| items.last()?.text());
        assert_eq!(text.as_deref(), Some("1 freed"));
        let spared = [taken, retyped].map(String::into_bytes);
        let has_only_those = || {
            let mut left = probe.keys("*{job:*}");
            left.sort();
            left == spared
        };
        assert!(eventually_async(TTL / 4, has_only_those).await);
        // Redis 6 cannot check for optional commands.
        let has_check = !probe.info("server")["redis_version"].starts_with("6.");
        let is_shared_read = probe.commandstats("mget") > 0;
        assert_eq!(is_shared_read, has_check && subscribe == "SUBSCRIBE");
    }
}

/// A large batch checks all its locks in one comparison. Each kind of unusual lock must fail that comparison by itself.
#[tokio::test]
async fn one_unusual_lock_in_a_large_batch_is_treated_by_itself() {
    let server = Server::start();
    let client = open(patient([server.url()], TTL));
    let set = client.lock_all((10..50).map(|index| format!("job:{index}")));
    set.acquire().await.unwrap().release().await.unwrap();
    let mut probe = server.probe();
    for name in ["job:10", "job:30", "job:49"].map(key) {
        for change in [["SET", &"a".repeat(40)], ["SET", ""], ["SADD", "member"]] {
            let guard = set.acquire().await.unwrap();
            probe.command(&["DEL", &name]);
            probe.command(&[change[0], &name, change[1]]);
            _ = guard.release().await;
            let is_spared = || probe.keys("*{job:*}") == [name.as_bytes()];
            assert!(eventually_async(TTL / 4, is_spared).await, "{change:?}");
            probe.command(&["DEL", &name]);
        }

        let mut listener = server.probe();
        listener.command(&["SUBSCRIBE", &name]);
        set.acquire().await.unwrap().release().await.unwrap();
        let message = listener.receive(Instant::now() + TTL).expect(&name);
        let text = message.items().and_then(|items| items.last()?.text());
        assert_eq!(text.as_deref(), Some("1 freed"));
    }
}

/// A cluster with one shard works with a `redis://` URL, but rejects a script whose keys are in different slots. So
/// each lock must be released by a separate script call.
#[tokio::test]
async fn releases_are_not_batched_in_cluster_mode() {
    let server = Server::builder().args(["--cluster-enabled", "yes"]).start();
    let mut probe = server.probe();
    probe.command(&["CLUSTER", "ADDSLOTSRANGE", "0", "16383"]);
    let is_up = || probe.command(&["GET", "any"]) == Reply::Nil;
    assert!(eventually_async(Duration::from_secs(30), is_up).await);
    assert_eq!(
        script_calls_to_release_a_set(&server, server.url()).await,
        40
    );
}

#[tokio::test]
async fn released_tickets_leave_no_records() {
    let cluster = Cluster::with(1, |_, server| server);
    let client = client(&cluster, TTL);
    let mut probe = cluster.iter().next().expect("a server").probe();
    let mut is_clean = || probe.command(&["KEYS", "*:ticket:*"]) == Reply::Array(Vec::new());
    for attaches in [false, true] {
        let ticket = take(&client, "job").await.detach().await.expect("held");
        client.renew_ticket(&ticket).await.expect("held");
        assert!(!is_clean());
        if attaches {
            drop(client.attach(&ticket).await.expect("held"));
        } else {
            client.release_ticket(&ticket).await.expect("confirmed");
        }
        assert!(eventually_async(TTL / 4, &mut is_clean).await);
    }
}
