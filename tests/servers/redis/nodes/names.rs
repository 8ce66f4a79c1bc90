//! Unusual lock names, and foreign data under a lock's key.

use quorumlock::{AcquireError, Client, FaultKind};

use support::nodes::{MS, Said, client, settings};
use support::{Cluster, Probe, Reply};

/// Stores foreign data under `key` on every node, as a hash or as a string.
fn put_foreign(cluster: &Cluster, key: &str, hash: bool) {
    for server in cluster.iter() {
        let mut probe = server.probe();
        if hash {
            let reply = probe.command(&["HSET", key, "field", "data"]);
            assert_eq!(reply, Reply::Int(1));
        } else {
            probe.set_raw(key, "data", None);
        }
    }
}

fn is_unharmed(probe: &mut Probe, key: &str, hash: bool) -> bool {
    let data = match hash {
        true => probe.command(&["HGET", key, "field"]),
        false => probe.command(&["GET", key]),
    };
    data == Reply::Bulk(b"data".to_vec()) && probe.pttl(key) == -1
}

#[tokio::test]
async fn non_lock_data_at_the_lock_key_fails_acquire_and_is_kept() {
    for hash in [false, true] {
        let cluster = Cluster::start(5);
        put_foreign(&cluster, "{app}", hash);
        let bare = client(settings(cluster.urls()).prefix("").wait(60_000 * MS));
        let begin = std::time::Instant::now();
        for outcome in [
            bare.lock("app").acquire().await,
            bare.lock("app").try_acquire().await,
        ] {
            let error = outcome.expect_err("the key is taken");
            assert!(matches!(error, AcquireError::Rejected(_)), "{error}");
            let votes = support::nodes::said(&error);
            let foreign = Said::Failed(FaultKind::NotALock);
            assert!(support::nodes::count(&votes, foreign) >= 3, "{error}");
            assert!(error.to_string().contains("not a lock"), "{error}");
        }
        assert!(
            begin.elapsed() < 10_000 * MS,
            "it waited instead of failing at once"
        );
        drop(bare);
        for server in cluster.iter() {
            assert!(is_unharmed(&mut server.probe(), "{app}", hash));
        }
    }
}

/// Holds all names at the same time, which shows that no two share a key.
async fn all_differ(client: &Client, names: &[&[u8]]) {
    let mut guards = Vec::new();
    for name in names {
        let guard = client.lock(name).try_acquire().await;
        let guard = guard.unwrap_or_else(|error| panic!("{}: {error}", name.escape_ascii()));
        assert_eq!(guard.resource(), *name);
        let again = client.lock(name).try_acquire().await;
        let error = again.expect_err("held by us");
        assert!(matches!(error, AcquireError::Contended(_)), "{error}");
        guards.push(guard);
    }
    for guard in guards {
        guard.release().await.expect("a quorum");
    }
}

const ODD_NAMES: [&[u8]; 16] = [
    b"A",
    b"a",
    b"a b",
    b" a",
    b"a\n",
    // The same letter, precomposed and with a combining accent.
    "\u{e9}".as_bytes(),
    "e\u{301}".as_bytes(),
    b"a\0",
    b"a\0\0",
    b"\xff",
    b"\xff\xfe",
    b"*",
    b"a:fence",
    b"{a}",
    b"%7Ba%7D",
    &[b'x'; 10_000],
];

#[tokio::test]
async fn unusual_names_are_distinct_locks() {
    let cluster = Cluster::start(3);
    for prefix in ["quorumlock:", ""] {
        let client = client(settings(cluster.urls()).prefix(prefix));
        all_differ(&client, &ODD_NAMES).await;
    }
    let probe = cluster.probe();
    // Ignore the keys that outlive locks by design: the restart guard's marker and founding record, the record of
    // settings, and the fencing token registers.
    let stays = |key: &[u8]| key.ends_with(b"since") || support::helpers::stays(key);
    let mut left = probe.all_keys();
    left.retain(|(_, key)| !stays(key));
    assert_eq!(left, [], "left behind");
}
