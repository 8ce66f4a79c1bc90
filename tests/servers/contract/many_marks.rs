//! The deletion of expired marks among more marks than a listing shows.

use std::time::{Duration, UNIX_EPOCH};

use futures::stream::{self, StreamExt};
use quorumlock::RestartGuard;
use support::helpers::{MS, block_on};

use super::fixture::{Fixture, soon};

/// More than a listing shows, and than a page on PostgreSQL has.
const CURRENT: usize = 10_002;
const EXPIRING: usize = 20;

/// The expiring marks sort last. Only ZooKeeper keeps them, but the search must be complete on every store.
fn expired_marks_are_reached(fixture: &Fixture, kept: usize) {
    // The jobs keep the servers busy for a long time, and none of them may lose its lock in a stall.
    let (ttl, timeout) = (30_000 * MS, 8_000 * MS);
    let client = fixture.client_with(|config| {
        let config = config.max_ttl(ttl).ttl(ttl).node_timeout(timeout);
        config.restart_guard(RestartGuard::Off)
    });
    let run = async |name: String, expiry: Duration| {
        let job = client.lock(name).once_for(UNIX_EPOCH + 1_000 * MS);
        let outcome = job.expire_after(expiry).run(async |_held| Ok::<_, ()>(()));
        assert_eq!(outcome.await.unwrap(), Ok(Some(())));
    };
    block_on(async {
        for user in 0..EXPIRING {
            run(format!("z/{user}"), MS).await;
        }
        let current = |user| run(format!("a/{user}"), 3_600_000 * MS);
        let users = stream::iter(0..CURRENT);
        users.for_each_concurrent(32, current).await;
        soon(async || client.marks("z/").await.marks.len() == kept).await;

        let forgotten = client.forget_expired_marks("").await.unwrap();
        assert!(forgotten.complete, "{:?}", forgotten.faults);
        assert_eq!(forgotten.marks.len(), kept);
        assert_eq!(client.marks("z/").await.marks, []);
        assert_eq!(client.marks("a/999").await.marks.len(), 11);
    });
}

#[support::tier(full, "runs ten thousand jobs")]
#[test]
fn on_redis() {
    expired_marks_are_reached(&Fixture::redis(1), 0);
}

#[cfg(feature = "postgres")]
#[support::tier(full, "runs ten thousand jobs")]
#[test]
fn on_postgres() {
    expired_marks_are_reached(&Fixture::postgres(), 0);
}

#[cfg(feature = "etcd")]
#[support::tier(full, "runs ten thousand jobs")]
#[test]
fn on_etcd() {
    expired_marks_are_reached(&Fixture::etcd(), 0);
}

#[cfg(feature = "zookeeper")]
#[support::tier(full, "runs ten thousand jobs")]
#[test]
fn on_zookeeper() {
    expired_marks_are_reached(&Fixture::zookeeper(), EXPIRING);
}
