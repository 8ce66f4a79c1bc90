//! Acquiring a lock: exclusion, waiting and expiry.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use futures::future::join_all;
use quorumlock::AcquireError;

use super::fixture::{Fixture, TTL};
use support::helpers::*;

/// A generous limit for waits that should end much sooner.
const PLENTY: Duration = Duration::from_secs(20);

pub fn only_one_of_two_clients_gets_the_lock(fixture: &Fixture) {
    let (here, there) = (fixture.steady_client(), fixture.client());
    block_on(async {
        let guard = take(&here, "job").await;
        assert!(guard.is_held());
        let refused = there.lock("job").try_acquire().await.unwrap_err();
        assert!(matches!(refused, AcquireError::Contended(_)), "{refused}");
        let begun = Instant::now();
        let refused = there.lock("job").wait(TTL / 2).acquire().await.unwrap_err();
        assert!(matches!(refused, AcquireError::Contended(_)), "{refused}");
        assert!(begun.elapsed() >= TTL / 2);
        guard.release().await.expect("in time");
        let guard = there.lock("job").acquire().await.expect("it is free");
        assert!(here.lock("job").try_acquire().await.is_err());
        drop(guard);
    });
}

pub fn lock_is_not_reentrant(fixture: &Fixture) {
    let client = fixture.client();
    block_on(async {
        let guard = take(&client, "job").await;
        let refused = client.lock("job").try_acquire().await.unwrap_err();
        assert!(matches!(refused, AcquireError::Contended(_)), "{refused}");
        guard.release().await.expect("in time");
        let second = take(&client, "job").await;
        second.release().await.expect("in time");
    });
}

pub fn release_wakes_the_waiter_promptly(fixture: &Fixture) {
    let (here, there) = (fixture.client(), fixture.client());
    block_on(async {
        let mut soonest = PLENTY;
        for _ in 0..5 {
            let guard = take(&here, "job").await;
            let lock = there.lock("job").wait(PLENTY);
            let waiter =
                tokio::spawn(async move { lock.acquire().await.map(|it| (it, Instant::now())) });
            // The waiter has normally subscribed to release notifications by the end of this sleep. If it has not, its
            // next attempt finds the lock free.
            tokio::time::sleep(TTL / 4).await;
            guard.release().await.expect("in time");
            let released = Instant::now();
            let (guard, at) = waiter.await.expect("no panic").expect("it is free");
            soonest = soonest.min(at.saturating_duration_since(released));
            guard.release().await.expect("in time");
        }
        // A waiter does not poll this often, so a handover this fast shows that the waiter was notified.
        assert!(soonest < TTL / 4, "{soonest:?} after the release");
    });
}

pub fn cancelled_waiter_leaves_nothing_behind(fixture: &Fixture) {
    let (here, there) = (fixture.steady_client(), fixture.steady_client());
    block_on(async {
        for pause in 0..20 {
            let guard = take(&here, "job").await;
            let lock = there.lock("job").wait(PLENTY);
            let waiting = tokio::time::timeout(pause * MS, lock.acquire());
            assert!(waiting.await.is_err());
            guard.release().await.expect("in time");
            // Cancel the acquisition of a free lock, either before or after the grant.
            let taking = tokio::time::timeout(pause * MS / 8, lock.acquire());
            drop(taking.await);
            let begun = Instant::now();
            let guard = here.lock("job").wait(PLENTY).acquire().await;
            guard.expect("it is free").release().await.expect("in time");
            // A leaked key would block the lock for 5 × TTL.
            assert!(begun.elapsed() < 2 * TTL, "{:?}", begun.elapsed());
        }
    });
}

pub fn abandoned_lock_expires_with_its_lease(fixture: &Fixture) {
    let (here, there) = (fixture.client(), fixture.client());
    block_on(async {
        let lock = here.lock("job").auto_extend(false);
        let guard = lock.acquire().await.expect("it is free");
        let (begun, valid) = (Instant::now(), guard.remaining());
        let token = guard.fencing_token();
        // Keep the guard in a variable instead of calling `mem::forget`. A leaked client would keep connecting to these
        // ports after other tests have reused them.
        let _never_extended = guard;
        let guard = there.lock("job").wait(PLENTY).acquire().await;
        let guard = guard.expect("it comes free");
        let waited = begun.elapsed();
        assert!(
            waited > valid && waited < TTL + fixture.lag() + 2 * SLACK,
            "{waited:?}"
        );
        assert!(guard.fencing_token() > token);
    });
}

pub fn arbitrary_byte_names_are_distinct_locks(fixture: &Fixture) {
    // On a busy machine, the longest names can take longer than the usual `node_timeout`.
    let (here, there) = (fixture.steady_client(), fixture.steady_client());
    let long = vec![b'x'; 60_000];
    let names: [&[u8]; 8] = [
        b"a",
        b"a/1",
        b"a}",
        b"\0",
        b"\xff\xfe",
        b"'; DROP TABLE quorumlock_lease; --",
        &long,
        &long[1..],
    ];
    block_on(async {
        let mut guards = Vec::new();
        for name in names {
            let guard = here.lock(name).acquire().await;
            guards.push(guard.unwrap_or_else(|error| panic!("{error}")));
        }
        for name in names {
            let refused = there.lock(name).try_acquire().await.unwrap_err();
            assert!(matches!(refused, AcquireError::Contended(_)), "{refused}");
        }
        for guard in guards {
            guard.release().await.expect("in time");
        }
    });
}

/// Tasks of several clients increment a counter under the lock. The read and the write are separate steps, so
/// overlapping holders would lose an update.
pub fn increments_under_the_lock_are_never_lost_and_fencing_tokens_grow(fixture: &Fixture) {
    const CLIENTS: usize = 4;
    const TASKS: usize = 3;
    const TURNS: usize = 10;
    let (counter, last) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicU64::new(0)));
    let clients: Vec<_> = (0..CLIENTS).map(|_| fixture.client()).collect();
    block_on(async {
        let tasks = clients.iter().flat_map(|client| {
            (0..TASKS).map(|_| {
                let lock = client.lock("counter").wait(3 * PLENTY);
                let (counter, last) = (Arc::clone(&counter), Arc::clone(&last));
                tokio::spawn(async move {
                    for _ in 0..TURNS {
                        let guard = lock
                            .acquire()
                            .await
                            .unwrap_or_else(|error| panic!("{error}"));
                        let (seen, token) = (counter.load(Relaxed), guard.fencing_token().into());
                        assert!(last.swap(token, Relaxed) < token);
                        tokio::time::sleep(MS / 2).await;
                        assert!(guard.is_held());
                        counter.store(seen + 1, Relaxed);
                        drop(guard);
                    }
                })
            })
        });
        for task in join_all(tasks).await {
            task.expect("no panic");
        }
    });
    assert_eq!(counter.load(Relaxed), (CLIENTS * TASKS * TURNS) as u64);
}
