//! Servers that are also another application's cache, and evict any key when they are full.

use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::sleep;
use std::time::Duration;

use crate::{Probe, Server, ServerBuilder};

/// A round writes this many entries of 10 kB, about an eighth of what fits into a cache.
const ENTRIES_PER_ROUND: usize = 80;

/// A server measures the idle time of keys in whole seconds. With this pause between rounds, the oldest entries of a
/// full cache are two seconds older than the keys that are in use.
const ROUND_PAUSE: Duration = Duration::from_millis(300);

const MAX_ROUNDS: usize = 100;

impl ServerBuilder {
    /// Makes the server a cache of 8 MB with `allkeys-lru`. It takes large samples, so that it never evicts a key that
    /// is in use while [`turn_over`] runs.
    pub fn cache(self) -> Self {
        self.args(
            "--maxmemory 8mb --maxmemory-policy allkeys-lru --maxmemory-samples 64".split(' '),
        )
    }
}

/// Writes entries to database 0 of these primaries, until each is full and has evicted all keys that match the pattern
/// `evicted`, in any database. The keys of database 0 that match a pattern of `in_use` stay.
pub fn turn_over<'a>(caches: impl IntoIterator<Item = &'a Server>, evicted: &str, in_use: &[&str]) {
    let mut probes: Vec<_> = caches.into_iter().map(Server::patient_probe).collect();
    let before: Vec<_> = probes.iter_mut().map(evicted_keys).collect();
    for _ in 0..MAX_ROUNDS {
        let mut is_done = true;
        for (probe, before) in probes.iter_mut().zip(&before) {
            for pattern in in_use {
                for key in probe.keys(pattern) {
                    probe.command(&[b"TOUCH".as_slice(), &key]);
                }
            }
            write_entries(probe);
            is_done &= evicted_keys(probe) > *before && !has_keys(probe, evicted);
        }
        if is_done {
            return;
        }
        sleep(ROUND_PAUSE);
    }
    panic!("the caches have not evicted {evicted}");
}

fn write_entries(probe: &mut Probe) {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    // A member of a cluster refuses the keys of other shards, so only the accepted writes count.
    let is_accepted = |_: &usize| {
        let key = format!("page:{}", NEXT.fetch_add(1, Ordering::Relaxed));
        let reply = probe.command(&["SETRANGE", &key, "9999", "."]);
        reply.error().is_none()
    };
    let attempts = 0..10 * ENTRIES_PER_ROUND;
    let written = attempts.filter(is_accepted).take(ENTRIES_PER_ROUND).count();
    assert_eq!(written, ENTRIES_PER_ROUND, "the cache refuses writes");
}

fn evicted_keys(probe: &mut Probe) -> u64 {
    let count = &probe.info("stats")["evicted_keys"];
    count.parse().expect("a number of keys")
}

/// Whether any database has a key that matches `pattern`. The search does not count as a use of the key.
fn has_keys(probe: &mut Probe, pattern: &str) -> bool {
    let databases = probe.info("keyspace");
    let mut numbers = databases.keys().filter_map(|name| name.strip_prefix("db"));
    let is_found = numbers.any(|number| {
        probe.command(&["SELECT", number]);
        !probe.keys(pattern).is_empty()
    });
    probe.command(&["SELECT", "0"]);
    is_found
}
