//! Many calls that write labels or records, all at once, as when a timer starts a job for each tenant.

use std::cell::Cell;
use std::time::{Duration, Instant};

use futures::future::join_all;
use quorumlock::Client;
use support::helpers::{EVENTS_LIMIT, MS, block_on, take};

use super::fixture::{Fixture, TTL};

const CALLS: usize = 500;
/// It fits into the longest session of the tests' ZooKeeper.
const LEASE: Duration = Duration::from_secs(50);
const HOUR: Duration = Duration::from_secs(3600);

/// The commits on PostgreSQL that have waited for the disk since the last call, or `None` on another store.
fn take_commits(fixture: &Fixture) -> Option<usize> {
    match fixture {
        #[cfg(feature = "postgres")]
        Fixture::Postgres(server) | Fixture::Pooled(_, server) => {
            Some(crate::postgres::commits::take(server))
        }
        _ => None,
    }
}

/// Makes `call` for each tenant at once. Meanwhile every try of a free lock must succeed.
async fn burst(fixture: &Fixture, client: &Client, kind: &str, call: impl AsyncFn(String)) {
    let (is_done, began) = (Cell::new(false), Instant::now());
    let calls = async {
        join_all((0..CALLS).map(|number| call(format!("tenant/{number}")))).await;
        is_done.set(true);
    };
    let tries = async {
        for number in (0..u32::MAX).take_while(|_| !is_done.get()) {
            let tried = client.lock(format!("{kind} {number}")).try_acquire().await;
            assert!(tried.is_ok(), "beside {kind}: {tried:?}");
            tokio::time::sleep(50 * MS).await;
        }
    };
    tokio::join!(calls, tries);
    eprintln!("{kind}: {:?}", began.elapsed());
    if let Some(commits) = take_commits(fixture) {
        eprintln!("{kind}: {commits} commits");
        // The sizes of batches vary, but a commit for each write would make at least one for each call.
        assert!((1..CALLS / 2).contains(&commits), "{kind}");
    }
}

pub fn bursts_of_records_fail_no_call(fixture: &Fixture) {
    #[cfg(feature = "postgres")]
    if let Fixture::Postgres(server) | Fixture::Pooled(_, server) = fixture {
        crate::postgres::commits::count(server);
    }
    // A try may queue behind a whole burst, which takes a busy machine many seconds on etcd and ZooKeeper.
    let client = &fixture.client_with(|config| {
        let config = config.max_ttl(LEASE).ttl(LEASE);
        config.node_timeout(20 * TTL).wait(EVENTS_LIMIT)
    });
    let job = async |name| {
        let job = client.lock(name).once_per(HOUR);
        assert_eq!(
            job.run(async |_held| Ok::<_, ()>(())).await.unwrap(),
            Ok(Some(()))
        );
    };
    let forget = async |name| assert!(client.forget_mark(name).await.unwrap().is_some());
    // Each lock has its name as its label, so that writes cannot be mixed up unnoticed.
    let assert_label = async |name: &str| {
        assert_eq!(
            client.status(name).await.unwrap().label.as_deref(),
            Some(name)
        );
    };
    let label = async |name: String| {
        let lock = client.lock(&name).label(&*name);
        lock.run(async |_held| assert_label(&name).await)
            .await
            .unwrap();
    };
    let lead = async |name: String| {
        let term = client.lock(&name).lead("starting", async |leader| {
            leader.publish(&name).await.unwrap()
        });
        term.await.unwrap();
    };
    let ticket = async |name| {
        let ticket = client.lock(name).await.unwrap().detach().await.unwrap();
        client.renew_ticket(&ticket).await.unwrap();
        assert!(client.release_ticket(&ticket).await.unwrap());
    };
    let cooldown = async |name| {
        let lock = client.lock(name).at_least(LEASE);
        lock.run(async |_held| ()).await.unwrap();
    };
    let force = async |name| assert!(client.force_release(name).await.unwrap().was_held);
    block_on(async {
        // A new cluster of Redis 6.2 has no votes for `restart_delay`.
        drop(client.lock("first").await.unwrap());
        let held = take(client, "held").await;
        burst(fixture, client, "once_per", job).await;
        burst(fixture, client, "forget_mark", forget).await;
        assert_eq!(client.marks("").await.marks, []);
        burst(fixture, client, "label", label).await;
        burst(fixture, client, "lead", lead).await;
        burst(fixture, client, "ticket", ticket).await;
        burst(fixture, client, "at_least", cooldown).await;
        burst(fixture, client, "force_release", force).await;
        held.release().await.expect("still held");
    });
}
