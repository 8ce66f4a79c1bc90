//! Who gets a lock, and when.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use futures::future::join_all;
use quorumlock::AcquireError;

use super::bed::{Bed, TTL};
use support::helpers::*;

/// For waits that end long before.
const PLENTY: Duration = Duration::from_secs(20);

pub fn of_two_clients_one_has_the_lock(bed: &Bed) {
    let (here, there) = (bed.steady_client(), bed.client());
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

pub fn a_client_cannot_take_its_own_lock_twice(bed: &Bed) {
    let client = bed.client();
    block_on(async {
        let guard = take(&client, "job").await;
        let refused = client.lock("job").try_acquire().await.unwrap_err();
        assert!(matches!(refused, AcquireError::Contended(_)), "{refused}");
        guard.release().await.expect("in time");
        let second = take(&client, "job").await;
        second.release().await.expect("in time");
    });
}

pub fn a_waiter_has_the_lock_soon_after_its_release(bed: &Bed) {
    let (here, there) = (bed.client(), bed.client());
    block_on(async {
        let mut soonest = PLENTY;
        for _ in 0..5 {
            let guard = take(&here, "job").await;
            let lock = there.lock("job").wait(PLENTY);
            let waiter =
                tokio::spawn(async move { lock.acquire().await.map(|it| (it, Instant::now())) });
            // The waiter listens by now, or comes to a free lock.
            tokio::time::sleep(TTL / 4).await;
            guard.release().await.expect("in time");
            let released = Instant::now();
            let (guard, at) = waiter.await.expect("no panic").expect("it is free");
            soonest = soonest.min(at.saturating_duration_since(released));
            guard.release().await.expect("in time");
        }
        // Nobody looks so often: it was told.
        assert!(soonest < TTL / 4, "{soonest:?} after the release");
    });
}

pub fn a_waiter_that_gives_up_leaves_nothing_behind(bed: &Bed) {
    let (here, there) = (bed.steady_client(), bed.steady_client());
    block_on(async {
        for pause in 0..20 {
            let guard = take(&here, "job").await;
            let lock = there.lock("job").wait(PLENTY);
            let waiting = tokio::time::timeout(pause * MS, lock.acquire());
            assert!(waiting.await.is_err());
            guard.release().await.expect("in time");
            // A free lock whose caller is gone before or after the grant.
            let taking = tokio::time::timeout(pause * MS / 8, lock.acquire());
            drop(taking.await);
            let begun = Instant::now();
            let guard = here.lock("job").wait(PLENTY).acquire().await;
            guard.expect("it is free").release().await.expect("in time");
            // What is left behind stays for five.
            assert!(begun.elapsed() < 2 * TTL, "{:?}", begun.elapsed());
        }
    });
}

pub fn a_lock_whose_holder_is_gone_comes_free_with_its_lease(bed: &Bed) {
    let (here, there) = (bed.client(), bed.client());
    block_on(async {
        let lock = here.lock("job").auto_extend(false);
        let guard = lock.acquire().await.expect("it is free");
        let (begun, valid) = (Instant::now(), guard.remaining());
        let token = guard.fencing_token();
        // Not `mem::forget`: its client would go on connecting to these ports when other tests have them.
        let _never_extended = guard;
        let guard = there.lock("job").wait(PLENTY).acquire().await;
        let guard = guard.expect("it comes free");
        let waited = begun.elapsed();
        assert!(
            waited > valid && waited < TTL + bed.lag() + 2 * SLACK,
            "{waited:?}"
        );
        assert!(guard.fencing_token() > token);
    });
}

pub fn names_are_any_bytes_and_do_not_disturb_each_other(bed: &Bed) {
    let (here, there) = (bed.steady_client(), bed.client());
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

/// Read and write are apart, so that a second holder between them costs an update.
pub fn a_counter_under_the_lock_loses_nothing_and_tokens_grow(bed: &Bed) {
    const CLIENTS: usize = 4;
    const TASKS: usize = 3;
    const TURNS: usize = 10;
    let (counter, last) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicU64::new(0)));
    let clients: Vec<_> = (0..CLIENTS).map(|_| bed.client()).collect();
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
