//! Nodes that are also full caches. An evicted marker costs no lock, and a real loss of data still causes the wait (P10).

use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use quorumlock::{AcquireError, Client, Config, FaultKind, RestartGuard};

use support::helpers::{MS, block_on, key, open, patient, take};
use support::nodes::{Said, said};
use support::{Cluster, Proxy, Server, encode, eventually, replicate, turn_over};

mod witnesses;

const MARKER: &str = "quorumlock:since";
const ORIGIN: &str = "quorumlock:*:origin";

/// The TTL of the tests that must outlast `restart_delay`, and a server's age that does so however it is rounded.
const SHORT_TTL: Duration = Duration::from_secs(1);
const OLD_AGE: Duration = Duration::from_secs(5);

/// How long a client or a server may take to react, on a busy machine.
const LIMIT: Duration = Duration::from_secs(20);

/// Caches whose statistics show one flush, from before their first use.
fn caches(count: usize) -> Cluster {
    Cluster::with(count, |_, server| server.cache())
}

fn defaults(urls: Vec<String>) -> Config {
    Config::new(urls).node_timeout(2_000 * MS)
}

/// A client that has taken and released a lock, and so has read the markers.
fn running(config: Config) -> Client {
    let client = open(config);
    block_on(async { take(&client, "first").await.release().await }).unwrap();
    client
}

fn try_once(client: &Client) -> Result<(), AcquireError> {
    block_on(client.lock("periodic").try_acquire()).map(drop)
}

/// Asserts that no try succeeds, and that a node lacks its vote. The first tries may precede a reconnect.
#[track_caller]
fn assert_waits(client: &Client, case: &str) {
    let has_no_vote = || {
        let error = try_once(client).expect_err(case);
        assert!(error.is_retryable(), "{case}: {error}");
        said(&error).contains(&Said::Failed(FaultKind::Restarting))
    };
    assert!(eventually(LIMIT, has_no_vote), "{case}");
}

fn run(server: &Server, command: &[&str]) {
    assert_eq!(server.patient_probe().command(command).error(), None);
}

/// Flushes database 1, in which some tests keep their locks.
fn flush_own_database(server: &Server) {
    let mut probe = server.patient_probe();
    for command in [&["SELECT", "1"][..], &["FLUSHDB"]] {
        assert_eq!(probe.command(command).error(), None);
    }
}

/// Makes `server` a replica of another server, and promotes it.
fn promote(server: &Server) {
    let primary = Server::builder().args(["--repl-diskless-sync-delay", "0"]);
    let primary = primary.start();
    replicate(server, primary.port());
    run(server, &["REPLICAOF", "NO", "ONE"]);
}

/// Runs `test` for all cases at once, because each mostly waits for its caches to turn over.
fn side_by_side<T: Send>(cases: impl IntoIterator<Item = T>, test: impl Fn(T) + Sync) {
    scope(|scope| {
        for case in cases {
            scope.spawn(|| test(case));
        }
    });
}

#[test]
fn turnovers_cost_an_idle_client_no_try() {
    side_by_side([1, 3], |nodes| {
        let caches = caches(nodes);
        let client = running(defaults(caches.urls()));
        let markers = || Vec::from_iter(caches.iter().map(|cache| cache.probe().get(MARKER)));
        let before = markers();
        for _ in 0..2 {
            turn_over(caches.iter(), MARKER, &[]);
            // A server's pool of candidates for eviction may still list the marker, and so evict it once more.
            let is_put_back = || {
                try_once(&client).unwrap();
                markers() == before
            };
            assert!(eventually(LIMIT, is_put_back));
        }
    });
}

/// The new process writes a marker of its own, which the running clients have never seen.
#[test]
fn replaced_marker_costs_running_clients_nothing() {
    let caches = caches(1);
    let config = || defaults(caches.urls()).ttl(60_000 * MS).auto_extend(false);
    let (holder, idle) = (running(config()), running(config()));
    let guard = block_on(take(&holder, "job"));
    // The server is younger than its wait, so a founding record without the new marker would deny it the vote.
    for evicted in ["quorumlock:*:founders", MARKER] {
        turn_over(caches.iter(), evicted, &[&key("job")]);
    }
    try_once(&open(config())).unwrap();
    let refused = block_on(idle.lock("job").try_acquire()).unwrap_err();
    assert!(refused.is_contended(), "{refused}");
    block_on(idle.lock("free").try_acquire()).map(drop).unwrap();
    block_on(guard.extend()).unwrap();
    block_on(guard.release()).unwrap();
}

/// The cache may have restarted from a snapshot without the marker, and have opened late. Its holder then needs the second
/// to restore its key. The long TTL keeps the server younger than one lease, however long the turnover takes.
#[test]
fn first_lock_on_a_young_full_cache_waits_for_a_second() {
    let cache = Server::builder().cache().untouched().start();
    turn_over([&cache], MARKER, &[]);
    sleep(2_000 * MS);
    let client = open(defaults(vec![cache.url()]).ttl(60_000 * MS));
    let began = Instant::now();
    try_once(&client).unwrap();
    assert!(began.elapsed() >= 900 * MS, "{:?}", began.elapsed());
}

/// Three old caches, of which two have evicted their markers. The third shows a new process that the set is not new.
fn majority_without_markers() -> Cluster {
    let caches = caches(3);
    let started = Instant::now();
    drop(running(patient(caches.urls(), SHORT_TTL)));
    turn_over(caches.iter().take(2), MARKER, &[]);
    sleep(OLD_AGE.saturating_sub(started.elapsed()));
    caches
}

#[test]
fn turnover_costs_a_new_process_no_try() {
    let caches = majority_without_markers();
    try_once(&open(patient(caches.urls(), SHORT_TTL))).unwrap();
}

#[test]
fn new_process_waits_for_flushed_caches() {
    let caches = majority_without_markers();
    for cache in caches.iter().take(2) {
        run(cache, &["FLUSHALL"]);
    }
    assert_waits(&open(patient(caches.urls(), SHORT_TTL)), "a flush");
}

/// No request reads the origin, so it is evicted while the marker is in use. A client that inspects locks does not put
/// the origin back, and must still know of the eviction when it takes its first lock.
#[test]
fn evicted_origin_of_a_promoted_cache_costs_no_try() {
    side_by_side([false, true], |inspects_first| {
        let caches = caches(1);
        promote(&caches[0]);
        drop(running(defaults(caches.urls())));
        assert_eq!(caches[0].probe().keys(ORIGIN).len(), 1);
        turn_over(caches.iter(), ORIGIN, &[MARKER]);
        // The cache is still full, but evicts nothing more.
        run(&caches[0], &["CONFIG", "SET", "maxmemory", "9mb"]);
        let client = open(defaults(caches.urls()));
        if inspects_first {
            block_on(client.status("periodic")).unwrap();
        }
        try_once(&client).unwrap();
    });
}

/// A flush of the locks' own database would leave the cache full, but would have removed the marker too. For the same
/// reason it does not matter whether the cache is still full.
#[test]
fn evicted_origin_in_the_locks_own_database_costs_no_try() {
    side_by_side(["9mb", "90mb"], |limit| {
        let caches = caches(1);
        let cache = &caches[0];
        promote(cache);
        let config = || defaults(vec![format!("{}/1", cache.url())]);
        drop(running(config()));
        let mut locks = cache.patient_probe();
        locks.command(&["SELECT", "1"]);
        let marker = locks.get(MARKER).unwrap();
        // The marker is set again, as it would have stayed if a busy client had been reading it.
        turn_over([cache], ORIGIN, &[]);
        run(cache, &["CONFIG", "SET", "maxmemory", limit]);
        locks.command(&[b"SET".as_slice(), MARKER.as_bytes(), &marker]);
        try_once(&open(config())).unwrap();
        assert_eq!(locks.get(MARKER), Some(marker));
    });
}

/// The caches stay full, so only the number of keys in the locks' database shows that the flush may be recent.
#[test]
fn new_process_waits_for_a_flush_of_the_locks_own_database() {
    let caches = Cluster::with(3, |_, server| server.cache().untouched());
    let urls = || caches.iter().map(|cache| format!("{}/1", cache.url()));
    turn_over(caches.iter(), MARKER, &[]);
    drop(running(patient(urls(), SHORT_TTL)));
    // The third cache then shows a new process that the set is not new.
    sleep(OLD_AGE);
    caches.iter().take(2).for_each(flush_own_database);
    assert_waits(&open(patient(urls(), SHORT_TTL)), "FLUSHDB");
}

/// From version 7.4 on, Redis frees the keys of a flush in the background, as it does a large object after `UNLINK`.
/// The locks have a database of their own, whose flush would leave the cache's memory full.
#[test]
fn lazy_free_costs_no_try_but_a_flush_of_the_locks_database_does() {
    let caches = caches(1);
    let cache = &caches[0];
    let config = || defaults(vec![format!("{}/1", cache.url())]);
    let client = running(config());
    let large_set = "for i = 1, 999 do redis.call('SADD', KEYS[1], 'member' .. i) end";
    run(cache, &["EVAL", large_set, "1", "large"]);
    run(cache, &["UNLINK", "large"]);
    turn_over([cache], MARKER, &[]);
    assert_eq!(cache.probe().info("memory")["lazyfreed_objects"], "1");
    try_once(&client).unwrap();

    turn_over([cache], MARKER, &[]);
    flush_own_database(cache);
    assert_waits(&client, "FLUSHDB");
}

#[derive(Clone, Copy, Debug)]
enum Loss {
    Flush,
    /// The flushing client leaves without the reply, so that Redis 7.4 and later never count the flush.
    AbandonedFlush,
    FlushAndRefill,
    RestartAndRefill,
    PromotionAndRefill,
}

/// In each case the cache has also evicted keys, so that only the evidence of the loss causes the wait.
#[test]
fn running_client_waits_after_a_loss_on_a_cache() {
    use Loss::*;
    let losses = [
        Flush,
        AbandonedFlush,
        FlushAndRefill,
        RestartAndRefill,
        PromotionAndRefill,
    ];
    side_by_side(losses, |loss| {
        let caches = caches(1);
        let cache = &caches[0];
        let address = Proxy::in_front_of(cache.port());
        let client = running(defaults(vec![address.url()]));
        // A client that reconnected at once would notice the loss before the cache is full again.
        address.turn_away();
        let fill = || turn_over([cache], MARKER, &[]);
        match loss {
            Flush => {
                fill();
                run(cache, &["FLUSHALL"]);
            }
            AbandonedFlush => {
                fill();
                cache.probe().send(&encode(&["FLUSHALL"])).unwrap();
                let mut probe = cache.patient_probe();
                assert!(eventually(LIMIT, || probe.keys("page:*").is_empty()));
            }
            FlushAndRefill => {
                run(cache, &["FLUSHALL"]);
                fill();
            }
            RestartAndRefill => {
                cache.restart_empty();
                fill();
            }
            PromotionAndRefill => {
                promote(cache);
                fill();
            }
        }
        address.reopen();
        assert_waits(&client, &format!("{loss:?}"));
    });
}

#[test]
fn strict_client_waits_after_an_eviction() {
    let caches = caches(1);
    let config = patient(caches.urls(), SHORT_TTL).restart_guard(RestartGuard::Strict);
    let client = running(config);
    turn_over(caches.iter(), MARKER, &[]);
    assert_waits(&client, "strict");
}

#[test]
fn client_without_info_waits_after_an_eviction() {
    let caches = caches(1);
    run(
        &caches[0],
        &[
            "ACL", "SETUSER", "app", "on", ">secret", "~*", "&*", "+@all", "-info",
        ],
    );
    let client = running(defaults(vec![
        caches[0].url().replace("://", "://app:secret@"),
    ]));
    turn_over(caches.iter(), MARKER, &[]);
    assert_waits(&client, "no INFO");
}
