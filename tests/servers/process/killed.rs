//! A killed holder blocks waiters for no longer than its TTL. The test kills 2 holders, or 66 in the full tier.

use std::time::{Duration, Instant};

use support::helpers::*;
use support::*;

const TTL: Duration = Duration::from_secs(2);

#[test]
fn waiter_acquires_when_killed_holders_lease_ends() {
    let cluster = Cluster::start(5);
    let waiter = client(&cluster, TTL);
    drop(block_on(take(&waiter, "first")));
    let probe = cluster.probe();
    let urls = cluster.urls().join(" ");
    let mut dice = Dice::new();
    for run in 0..pick(2, 66) {
        let name = format!("held-{run}");
        let vars = [("WORKER_URLS", &*urls), ("WORKER_NAME", &name)];
        let mut holder = Worker::start(
            "process::killed::child_process_holds_a_lock_until_killed",
            &vars,
        );
        holder.hear("held", Duration::from_secs(10));
        let lock = waiter.lock(&name).wait(3 * TTL);
        let waiting = std::thread::spawn(move || (block_on(lock.acquire()), Instant::now()));
        // Kill the holder at a random time, which may fall between two extensions or during one.
        std::thread::sleep(30 * MS + dice.span(TTL / 2));
        assert!(!waiting.is_finished(), "the waiter acquired a held lock");
        holder.kill();
        let killed = Instant::now();
        let free = free_at(&probe, &name);
        let (guard, at) = waiting.join().expect("no panic");
        let guard = guard.unwrap_or_else(|error| panic!("not served: {error}"));
        let limit = TTL + PAUSE + 2 * node_timeout(TTL) + SLACK;
        assert!(at - killed < limit, "{:?} after the kill", at - killed);
        // The waiter must not get the lock before the old keys expire. Allow 2 ms, because the servers round expiry
        // times to whole milliseconds.
        let early = free.saturating_duration_since(at + 2 * MS);
        assert!(early.is_zero(), "served {early:?} before the end");
        block_on(guard.release()).expect("released");
    }
}

/// The time at which the key will have expired on three of the five nodes.
fn free_at(probe: &ClusterProbe, name: &str) -> Instant {
    let now = Instant::now();
    let end = |owner: Option<Owner>| {
        let left = owner.map_or(0, |(_, pttl)| u64::try_from(pttl).expect("an expiry"));
        now + Duration::from_millis(left)
    };
    let mut ends: Vec<Instant> = probe.owners(key(name)).into_iter().map(end).collect();
    ends.sort();
    ends[2]
}

#[test]
#[ignore = "runs as a child process of other tests"]
fn child_process_holds_a_lock_until_killed() {
    let client = open(settings(told_urls(), TTL));
    block_on(async {
        let guard = take(&client, &told("WORKER_NAME")).await;
        eprintln!("held");
        guard.lost().await;
    });
}
