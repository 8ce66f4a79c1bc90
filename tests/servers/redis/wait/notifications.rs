//! Release notifications: which requests a waiter sends, and how soon it gets the lock.

use std::time::{Duration, Instant};

use quorumlock::{Client, Node, NodeState};

use support::helpers::*;
use support::*;

const TTL: Duration = Duration::from_secs(20);

/// The commands that clients have sent since `monitor` started. Reads of the clock and of the restart guard's marker
/// key are left out, and so are this test's own queries and the new connections that probe an address (P31).
fn requests(monitor: &Monitor) -> Vec<String> {
    let seen = monitor.seen();
    let logins = seen.iter().filter(|seen| seen.name() == "HELLO");
    let probes: Vec<_> = logins.map(|seen| &seen.from).collect();
    let seen = seen
        .iter()
        .filter(|seen| seen.from != "lua" && !probes.contains(&&seen.from));
    let names = seen.map(|seen| seen.name());
    let looks = ["TIME", "GETRANGE", "PUBSUB", "ZCARD"];
    names.filter(|name| !looks.contains(&&**name)).collect()
}

/// Whether the server has seen a `SUBSCRIBE` followed by another request. A new waiter subscribes, tries the lock once
/// more, and then sends nothing until it is notified (P12).
fn asked_after_subscribing(monitor: &Monitor) -> bool {
    let mut sent = requests(monitor).into_iter();
    sent.any(|name| name == "SUBSCRIBE") && sent.any(|name| name != "SUBSCRIBE")
}

/// Waits for a whole second in which no server gets a request, and returns the monitors that observed that second.
///
/// The function tries several seconds, because a node that answers an attempt late gets that attempt's rollback
/// afterwards. On a busy machine the test therefore cannot tell when a new waiter has sent its last request. A waiter
/// that polled would send ten attempts in every second. The simulation checks the exact requests, in
/// `waiter_sends_nothing_until_notified`.
async fn silent_second(cluster: &Cluster) -> Vec<Monitor> {
    let mut heard = Vec::new();
    for _ in 0..4 {
        let monitors: Vec<_> = cluster.ports().into_iter().map(Monitor::on).collect();
        tokio::time::sleep(10 * PAUSE).await;
        let sent: Vec<String> = monitors.iter().flat_map(requests).collect();
        if sent.is_empty() {
            return monitors;
        }
        heard.push(sent);
    }
    panic!("the waiter sent requests in every second: {heard:?}");
}

/// For each server, the number of clients that are in the lock's queue or subscribed to its channel.
fn listeners(cluster: &Cluster, name: &str) -> Vec<i64> {
    let count = |server: &Server| {
        let mut probe = server.probe();
        let subscribed = probe.command(&["PUBSUB", "NUMSUB", &key(name)]);
        let queued = probe.command(&["ZCARD", &format!("{}:queue", key(name))]);
        subscribed.items().unwrap()[1].int().unwrap() + queued.int().unwrap()
    };
    cluster.iter().map(count).collect()
}

/// Returns a client that is connected to every node. Before that point, an acquire would skip the nodes that are still
/// connecting.
async fn connected(config: quorumlock::Config) -> Client {
    let client = open(config);
    let name = format!("own-{}", Dice::new().0);
    take(&client, &name)
        .await
        .release()
        .await
        .expect("a release");
    let begin = Instant::now();
    while (client.nodes().await.iter()).any(|node| *node.state() != NodeState::Ready) {
        assert!(begin.elapsed() < EVENTS_LIMIT, "{:?}", client.nodes().await);
        tokio::time::sleep(2 * MS).await;
    }
    client
}

/// Spawns a task that waits for the lock and returns the guard and the time of the grant.
fn waiter(client: &Client, name: &str) -> tokio::task::JoinHandle<(quorumlock::Guard, Instant)> {
    let lock = client.lock(name).wait_forever();
    tokio::spawn(async move {
        let guard = lock.acquire().await.expect("the holder lets go");
        (guard, Instant::now())
    })
}

#[tokio::test]
async fn waiter_sends_no_requests_until_notified_of_the_release() {
    let cluster = Cluster::start(5);
    for (fencing, queue) in [(true, true), (false, false)] {
        let config = patient(cluster.urls(), TTL).fencing(fencing).queue(queue);
        let (holder, me) = (connected(config.clone()).await, connected(config).await);
        let name = format!("notes-{fencing}");
        let guard = take(&holder, &name).await;
        // Wait until the holder has its key on every node. Otherwise the waiter could get a grant from one node, and
        // would have to send a release for it.
        let held_everywhere = || copies(&cluster.probe(), &key(&name)) == 5;
        assert!(eventually_async(EVENTS_LIMIT, held_everywhere).await);
        let arrival: Vec<_> = cluster.ports().into_iter().map(Monitor::on).collect();
        let waiting = waiter(&me, &name);
        let arrived =
            || listeners(&cluster, &name) == [1; 5] && arrival.iter().all(asked_after_subscribing);
        assert!(eventually_async(EVENTS_LIMIT, arrived).await);
        drop(arrival);
        let monitors = silent_second(&cluster).await;
        let freed = Instant::now();
        guard.release().await.expect("a release");
        let (guard, had) = waiting.await.expect("no panic");
        let took = had.duration_since(freed);
        assert!(took < SLACK, "{took:?}");
        guard.release().await.expect("a release");
        let quiet = || listeners(&cluster, &name) == [0; 5];
        assert!(eventually_async(Duration::from_secs(5), quiet).await);
        for monitor in monitors {
            let sent = requests(&monitor);
            // The expected requests are two releases, a grant and the unsubscribe.
            assert!(sent.len() <= 6, "{sent:?}");
        }
    }
}

/// Hands the lock from `holder` to the waiting client `me`, and returns the time from the release to the grant.
async fn hand_over(holder: &Client, me: &Client, name: &str) -> Duration {
    let guard = take(holder, name).await;
    let waiting = waiter(me, name);
    tokio::time::sleep(5 * PAUSE).await;
    assert!(!waiting.is_finished());
    let freed = Instant::now();
    guard.release().await.expect("a release");
    let (guard, had) = waiting.await.expect("no panic");
    guard.release().await.expect("a release");
    had.duration_since(freed)
}

#[tokio::test]
async fn forced_release_notifies_the_waiter() {
    let cluster = Cluster::start(3);
    let config = patient(cluster.urls(), TTL);
    let operator = open(config.clone());
    let (holder, me) = (connected(config.clone()).await, connected(config).await);
    let guard = take(&holder, "forced").await;
    let waiting = waiter(&me, "forced");
    let subscribed = || listeners(&cluster, "forced") == [1; 3];
    assert!(eventually_async(Duration::from_secs(5), subscribed).await);
    let freed = Instant::now();
    let forced = operator.force_release("forced").await.expect("a name");
    assert!(forced.was_held, "{forced}");
    let (_next, had) = waiting.await.expect("no panic");
    let took = had.duration_since(freed);
    assert!(took < SLACK + node_timeout(TTL), "{took:?}");
    drop(guard);
}

/// Creates the user from the first `lines` ACL lines of docs/stores/redis.md, and returns a configuration for it. The
/// first line allows locking, and each later one adds a feature, starting with release notifications.
fn users(cluster: &Cluster, lines: usize) -> quorumlock::Config {
    const PAGE: &str = include_str!("../../../../docs/stores/redis.md");
    let all = PAGE.lines();
    let all: Vec<&str> = all
        .filter(|it| it.starts_with("ACL SETUSER locker"))
        // Skip the line that only a Redis Cluster needs.
        .filter(|it| !it.contains("+cluster|slots"))
        .collect();
    assert_eq!(all.len(), 4);
    let mut config = patient(Vec::new(), TTL);
    for server in cluster.iter() {
        for line in &all[..lines] {
            let words: Vec<&str> = line.split(' ').collect();
            let reply = server.probe().command(&words);
            assert_eq!(reply, Reply::Simple("OK".into()), "{line}");
        }
        let node = Node::url(server.url()).username("locker");
        config = config.node(node.password("PASSWORD"));
    }
    config
}

#[tokio::test]
async fn documented_permissions_are_sufficient() {
    let cluster = Cluster::start(3);
    // The user of `deaf` can neither subscribe nor publish. So the waiter has to poll, whether `deaf` is the waiter or
    // the holder.
    let (deaf, other) = (open(users(&cluster, 1)), client(&cluster, TTL));
    let took = hand_over(&other, &deaf, "deaf-waits").await;
    assert!(took < PAUSE + node_timeout(TTL) + SLACK, "{took:?}");
    let took = hand_over(&deaf, &other, "deaf-holds").await;
    assert!(took < TTL / 3 + SLACK, "{took:?}");

    let cluster = Cluster::start(3);
    let config = users(&cluster, 2);
    let (holder, me) = (open(config.clone()), open(config));
    let took = hand_over(&holder, &me, "permitted").await;
    assert!(took < SLACK, "{took:?}");

    // A holder whose user may not read the queue must still wake a client that waits in the queue.
    let cluster = Cluster::start(3);
    let holder = open(users(&cluster, 3));
    let took = hand_over(&holder, &client(&cluster, TTL), "queued").await;
    assert!(took < SLACK, "{took:?}");
}

#[tokio::test]
async fn documented_permissions_allow_fifo_order() {
    let cluster = Cluster::start(3);
    let config = users(&cluster, 4);
    let mut clients = Vec::new();
    for _ in 0..6 {
        clients.push(connected(config.clone()).await);
    }
    let mut guard = take(&clients[0], "ordered").await;
    let mut waiting = Vec::new();
    for (place, client) in (1..).zip(&clients[1..]) {
        waiting.push(waiter(client, "ordered"));
        let is_queued = || listeners(&cluster, "ordered") == [place; 3];
        assert!(eventually_async(Duration::from_secs(5), is_queued).await);
    }
    for next in waiting {
        drop(guard);
        let served = tokio::time::timeout(Duration::from_secs(5), next).await;
        guard = served.expect("its turn").expect("no panic").0;
    }
    for server in cluster.iter() {
        let denied = server.probe().command(&["ACL", "LOG"]);
        assert_eq!(denied.items().map(<[_]>::len), Some(0), "{denied:?}");
    }
}

/// An operator deletes the key by hand, which sends no notification. The waiter's periodic check must find the lock
/// free.
#[tokio::test]
async fn waiter_polls_and_acquires_a_lock_freed_without_notification() {
    let cluster = Cluster::start(5);
    let ttl = Duration::from_secs(6);
    for server in cluster.iter() {
        let owner = "00112233445566778899aabbccddeeff00112233";
        let mut probe = server.probe();
        probe.set_raw(key("rivals"), owner, Some(600_000 * MS));
    }
    let waiting = waiter(&client(&cluster, ttl), "rivals");
    tokio::time::sleep(5 * PAUSE).await;
    assert!(!waiting.is_finished());
    for server in cluster.iter() {
        server.probe().command(&["DEL", &key("rivals")]);
    }
    let limit = ttl / 3 + node_timeout(ttl) + SLACK;
    let served = tokio::time::timeout(limit, waiting).await;
    drop(served.expect("a look in time").expect("no panic"));
}
