//! The stored data that version 0.1.2 added: origins, the queues of all stores, and done marks with an expiry. The
//! current client must honour this data, and must write data that version 0.1.2 can read.
//!
//! Every name and value is spelled out here, so that no change in the library can change the samples too.

use std::time::{Duration, Instant};

use quorumlock::Client;
use support::{Monitor, Postgres, Server, Zookeeper, eventually_async, primary_and_replica};

use crate::stored::{KEY, REGISTER, RESOURCE, open};
use crate::stored_v0_1_1::{LIMIT, MARKER_KEY, at, get, millis};
use crate::stores::{ZkSession, etcd_below, etcd_get, etcd_put, start_etcd, urls};

/// The record of a job whose run for `TICK` succeeded, and whose next run failed. Version 0.1.2 added the last three
/// fields: the time of the call, the tick of the unfinished run, and the expiry, which is in the year 2100.
const DONE_MARK: &str = "0001700000000230 0001700000000317 1700000000230 1700000000276 \
                         1700000000230 0001700000001230 4102444800000";
const TICK: u64 = 1_700_000_000_230;
const DAY: Duration = Duration::from_secs(24 * 3_600);

const ORIGIN_KEY: &str = "quorumlock:{3638}:origin";

/// How many milliseconds the sample waiter claims for taking the free lock.
const TURN: u64 = 900;

/// Checks that the client reads the sample mark, and writes the next one in the same format.
async fn assert_mark_round_trip(client: &Client, stored: impl Fn() -> Option<String>) {
    let read = async || client.marks(RESOURCE).await.marks.pop().expect("a mark");
    let runs = async |tick| {
        let job = client.lock(RESOURCE).once_for(at(tick)).expire_after(DAY);
        let outcome = job.run(async |_| Ok::<_, ()>(())).await;
        outcome.unwrap().unwrap().is_some()
    };
    let sample = read().await;
    assert_eq!(sample.tick, Some(at(TICK)));
    assert_eq!(sample.unfinished, Some(at(TICK + 1_000)));
    assert_eq!(sample.expires, Some(at(4_102_444_800_000)));
    assert!(!runs(TICK).await, "the sample covers its own tick");
    let next = TICK + 1_000;
    assert!(runs(next).await, "an unfinished run does not count");

    let run = read().await.last_run.expect("the new run");
    let [started, finished, expires] = [run.started, run.finished, run.finished + DAY].map(millis);
    // Version 0.1.2 ignores any further fields.
    let mark = stored().expect("a done mark");
    assert_eq!(
        mark.split(' ').take(7).collect::<Vec<_>>().join(" "),
        format!("{next:016} {finished:016} {next} {started} {next} 0000000000000000 {expires}")
    );
}

/// Checks that a new waiter queues behind the sample waiter, which `enqueue` stores, and leaves it its turn. `entries`
/// counts the queue's entries that have the released format.
async fn assert_queue_is_shared(
    urls: Vec<String>,
    enqueue: impl FnOnce(),
    entries: impl Fn() -> usize,
) {
    let (holder, waiter) = (open(urls.clone()), open(urls));
    let guard = holder.lock(RESOURCE).acquire().await.unwrap();
    enqueue();
    assert_eq!(holder.status(RESOURCE).await.unwrap().waiting, Some(1));

    let lock = waiter.lock(RESOURCE).wait(LIMIT);
    let waiting = tokio::spawn(async move { lock.acquire().await });
    assert!(eventually_async(LIMIT, || entries() == 2).await);
    let released = Instant::now();
    guard.release().await.unwrap();
    let _guard = waiting.await.unwrap().unwrap();
    let waited = released.elapsed();
    assert!(waited >= Duration::from_millis(TURN / 2), "{waited:?}");
}

fn is_number(text: &str, radix: u32) -> bool {
    u64::from_str_radix(text, radix).is_ok()
}

#[tokio::test]
async fn expiring_mark_stays_compatible_on_redis() {
    let (server, key) = (Server::start(), format!("{KEY}:done"));
    server.probe().set_raw(&key, DONE_MARK, Some(DAY));
    assert_mark_round_trip(&open(vec![server.url()]), || get(&server, &key)).await;
}

/// The last four bits of the waiter's time, here 8, lengthen its turn by 100 ms each.
#[tokio::test]
async fn distant_waiter_gets_its_longer_turn_on_redis() {
    const WAITER: &str = "quorumlock:client:7e1abbe31a8e2d7f";
    let server = Server::start();
    let client = open(vec![server.url()]);
    let guard = client.lock(RESOURCE).acquire().await.unwrap();
    let mut waiter = server.patient_probe();
    waiter.command(&["SUBSCRIBE", WAITER]);
    let entry = ["ZADD", &format!("{KEY}:queue"), "3400000000000016", WAITER];
    server.probe().command(&entry);

    let monitor = Monitor::on(server.port());
    guard.release().await.unwrap();
    waiter.receive(Instant::now() + LIMIT).unwrap();
    let reservation = "ffffffffffffffffffffffff7e1abbe31a8e2d7f";
    let expected = [KEY, reservation, "NX", "PX", "900"].map(str::as_bytes);
    let sets = monitor.of("SET");
    assert!(sets.iter().any(|set| set.args[1..] == expected), "{sets:?}");
}

#[tokio::test]
async fn queue_and_expiring_mark_stay_compatible_on_postgres() {
    const WAITER: &str = "611686018427387904";
    let server = Postgres::start();
    server.psql(include_str!("samples/lease_v0_1_0.sql"));
    let put = |suffix: &str, label: &str| {
        server.psql(&format!(
            "INSERT INTO quorumlock_lease VALUES \
             (sha256('{KEY}{suffix}'), '{KEY}{suffix}', '', now() + interval '1 day', 0, false, '{label}')"
        ));
    };
    let stored = |suffix: &str| {
        server.psql(&format!(
            "SELECT label FROM quorumlock_lease WHERE id = sha256('{KEY}{suffix}')"
        ))
    };
    let urls = vec![server.url("postgres")];
    put(":done", DONE_MARK);
    assert_mark_round_trip(&open(urls.clone()), || Some(stored(":done"))).await;

    // A waiter counts as alive while it holds the advisory lock with its number.
    let config = server.config("postgres");
    let connected = tokio_postgres::connect(&config, tokio_postgres::NoTls).await;
    let (session, connection) = connected.unwrap();
    tokio::spawn(connection);
    let stay_alive = format!("SELECT pg_advisory_lock_shared({WAITER})");
    session.batch_execute(&stay_alive).await.unwrap();
    let is_live_entry = |entry: &&str| {
        entry.split_once(':').is_some_and(|(client, turn)| {
            let is_dead = server.psql(&format!("SELECT pg_try_advisory_xact_lock({client})"));
            client.len() <= 18 && is_number(turn, 10) && is_dead == "f"
        })
    };
    let enqueue = || put(":queue", &format!("{WAITER}:{TURN}"));
    let entries = || stored(":queue").split(' ').filter(is_live_entry).count();
    assert_queue_is_shared(urls, enqueue, entries).await;
}

#[tokio::test]
async fn queue_and_expiring_mark_stay_compatible_on_etcd() {
    let etcd = start_etcd();
    let urls = urls("etcd", &etcd.hosts());
    let (done, queue) = (format!("{KEY}:done"), format!("{KEY}:queue:"));
    etcd_put(&etcd, &done, DONE_MARK, 0);
    assert_mark_round_trip(&open(urls.clone()), || etcd_get(&etcd, &done)).await;

    let is_entry = |key: &&String| {
        let (client, turn) = (&key[queue.len()..], etcd_get(&etcd, key));
        client.len() == 16 && is_number(client, 16) && turn.is_some_and(|turn| is_number(&turn, 10))
    };
    let sample = format!("{queue}a9c0bbe31a8e2d7f");
    let enqueue = || etcd_put(&etcd, &sample, &TURN.to_string(), 0);
    let entries = || etcd_below(&etcd, &queue).iter().filter(is_entry).count();
    assert_queue_is_shared(urls, enqueue, entries).await;
}

#[tokio::test]
async fn queue_and_expiring_mark_stay_compatible_on_zookeeper() {
    const DONE: &str = "/quorumlock/quorumlock:{nightly%2F%257Beu%257D}:done";
    /// With the FNV-1a hash of the lock's key.
    const ENTRY: &str = "queue_e5499b163475c01_";
    let zookeeper = Zookeeper::start(1);
    let urls = urls("zookeeper", &zookeeper.hosts());
    let session = || ZkSession::open(&zookeeper.hosts()[0]);
    let mut waiter = session();
    waiter.create("/quorumlock", "", false);
    waiter.create(DONE, DONE_MARK, false);
    assert_mark_round_trip(&open(urls.clone()), || session().get(DONE)).await;

    let is_entry = |name: &&String| {
        let fields: Vec<_> = name.strip_prefix(ENTRY).unwrap_or("").split('_').collect();
        matches!(fields[..], [session, turn, sequence]
            if is_number(session, 16) && is_number(turn, 10) && is_number(sequence, 10))
    };
    let register = format!("/quorumlock/{REGISTER}");
    let sample = format!("{register}/{ENTRY}1000a3f52c10007_{TURN}_0000000000");
    let enqueue = || waiter.create(&sample, "", true);
    let entries = || {
        session()
            .children(&register)
            .iter()
            .filter(is_entry)
            .count()
    };
    assert_queue_is_shared(urls, enqueue, entries).await;
}

/// A promoted server keeps its marker, and so its vote, only if the origin shows that the marker was written after the
/// promotion.
#[tokio::test]
async fn origin_decides_whether_a_promoted_replica_keeps_its_marker() {
    let [_primary, promoted] = primary_and_replica();
    let mut probe = promoted.patient_probe();
    probe.command(&["REPLICAOF", "NO", "ONE"]);
    let replication = probe.info("replication");
    let (current, former) = (
        &replication["master_replid"],
        &replication["master_replid2"],
    );
    let run_id = probe.info("server")["run_id"].clone();
    let marker = format!("1 {run_id} 1700000000000 1600000000000");
    for (term, is_kept) in [(current, true), (former, false)] {
        let origin = format!("1 1700000000000 - - {run_id} {term} 0");
        probe.command(&["MSET", MARKER_KEY, &marker, ORIGIN_KEY, &origin]);
        let client = open(vec![promoted.url()]);
        // A client updates the marker and its origin only if it requests a lock.
        drop(client.lock(RESOURCE).try_acquire().await);
        let is_current = || get(&promoted, ORIGIN_KEY).is_some_and(|text| text.contains(current));
        assert!(eventually_async(LIMIT, is_current).await, "{term}");

        let stored = get(&promoted, MARKER_KEY).unwrap();
        assert_eq!(stored == marker, is_kept, "{stored}");
        let since = stored.split(' ').nth(2).unwrap();
        let origin = get(&promoted, ORIGIN_KEY).unwrap();
        let activity = origin.strip_prefix(&format!("1 {since} - - {run_id} {current} "));
        assert!(activity.is_some_and(|text| is_number(text, 10)), "{origin}");
        client.close().await.unwrap();
    }
}
