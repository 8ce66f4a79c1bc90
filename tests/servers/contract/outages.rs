//! The whole store hangs, or crashes and restarts.

use std::time::{Duration, Instant};

use futures::FutureExt;
use quorumlock::AcquireError;

use super::fixture::{Fixture, TTL, soon};
use support::helpers::*;

pub fn hung_store_is_reported_in_time(fixture: &Fixture) {
    let client = fixture.client();
    block_on(async {
        let guard = take(&client, "job").await;
        let lost = guard.lost();
        let lost = tokio::spawn(async move { (lost.await, Instant::now()) });
        tokio::time::sleep(TTL / 2).await;
        fixture.pause();
        let begun = Instant::now();
        let refused = client.lock("other").wait(TTL / 2).acquire().await;
        let refused = refused.unwrap_err();
        assert!(matches!(refused, AcquireError::Unavailable(_)), "{refused}");
        let waited = begun.elapsed();
        // The error must come within the wait plus the time for one round or one connection attempt.
        assert!(waited < TTL / 2 + 2 * TTL + SLACK, "{waited:?}");
        let remaining = guard.remaining();
        assert!(remaining <= TTL);
        let (loss, at) = lost.await.expect("no panic");
        let told = at.saturating_duration_since(begun);
        assert!(told < TTL + SLACK, "{loss:?} after {told:?}");
        assert!(!guard.is_held());
        fixture.resume();
        let lock = client.lock("job").wait(Duration::from_secs(20));
        let next = lock.acquire().await.expect("the store is back");
        assert!(next.fencing_token() > guard.fencing_token());
    });
}

pub fn tokens_grow_across_store_crashes(fixture: &Fixture) {
    let client = fixture.client();
    block_on(async {
        soon(async || client.ready().await.is_ok()).await;
        let mut last = take(&client, "job").await.fencing_token();
        for _ in 0..3 {
            fixture.kill();
            let refused = client.lock("job").try_acquire().await.unwrap_err();
            assert!(matches!(refused, AcquireError::Unavailable(_)), "{refused}");
            assert!(client.ready().await.is_err());
            fixture.restart();
            // The wait is long because the grants of a restarted Redis node do not count until `max_ttl` has passed.
            let lock = client.lock("job").wait(Duration::from_secs(20));
            let guard = lock.acquire().await.expect("the store is back");
            assert!(guard.fencing_token() > last);
            last = guard.fencing_token();
            guard.release().await.expect("in time");
            soon(async || client.ready().await.is_ok()).await;
        }
    });
}

/// A lock is released while the store is down, and must be free soon after the store is back. After an outage some
/// stores restart the full TTL of every lock, so the client must retry its release.
pub fn release_during_an_outage_takes_effect_after_it(fixture: &Fixture) {
    let client = fixture.steady_client();
    block_on(async {
        let guard = take(&client, "job").await;
        fixture.kill();
        assert!(guard.release().await.is_err());
        tokio::time::sleep(6 * TTL).await;
        fixture.restart();
        soon(async || client.lock("another").try_acquire().await.is_ok()).await;
        let lock = client.lock("job").wait(2 * TTL);
        drop(lock.acquire().await.expect("nobody has it"));
    });
}

pub fn fail_open_work_goes_on_without_the_store(fixture: &Fixture) {
    let client = fixture.steady_client();
    let lock = client.lock("job").wait(30 * TTL).fail_open();
    let is_locked = async || lock.run(async |held| held.is_some()).await.unwrap();
    block_on(async {
        let guard = take(&client, "job").await;
        assert_eq!(lock.try_run(async |_| ()).await.unwrap(), None);
        drop(guard);
        assert!(is_locked().await);
        fixture.pause();
        assert!(!is_locked().await);
        fixture.resume();
        soon(is_locked).await;
        fixture.kill();
        assert!(!is_locked().await);
        fixture.restart();
        soon(is_locked).await;
    });
}

pub fn only_locked_work_keeps_its_minimum(fixture: &Fixture) {
    let clients = [fixture.steady_client(), fixture.steady_client()];
    let tried = async |client: usize| {
        let lock = clients[client].lock("job").at_least(4 * TTL).fail_open();
        lock.try_run(async |held| held.is_some()).await.unwrap()
    };
    block_on(async {
        for client in &clients {
            drop(take(client, "other").await);
        }
        let began = Instant::now();
        assert_eq!([tried(0).await, tried(1).await], [Some(true), None]);
        soon(async || tried(1).await == Some(true)).await;
        assert!(began.elapsed() >= 4 * TTL);
        fixture.kill();
        assert_eq!([tried(0).await, tried(0).await], [Some(false); 2]);
        fixture.restart();
    });
}

pub fn minimum_survives_a_release_that_is_cancelled_in_a_hang(fixture: &Fixture) {
    let (client, minimum, hang) = (fixture.steady_client(), 30 * TTL, TTL);
    block_on(async {
        let lock = client.lock("job").long_leases(true).at_least(minimum);
        let guard = lock.wait(20 * TTL).await.expect("it is free");
        fixture.pause();
        let _ = guard.release().now_or_never();
        tokio::time::sleep(hang).await;
        fixture.resume();
        let status = async || client.status("job").await.expect("a name");
        soon(async || status().await.label.as_deref() == Some("kept by at_least")).await;
        let state = status().await.state;
        assert!(state.is_held(), "{state:?}");
        // etcd and ZooKeeper cannot set an exact expiry, and may add the hang.
        if fixture.lag().is_zero() {
            let left = state.left().expect("an expiry");
            assert!(minimum / 2 < left && left < minimum - hang / 2, "{left:?}");
        }
    });
}

/// Whether the call was never sent, because too many of its client's calls were ahead of it.
fn is_backlog(error: &AcquireError) -> bool {
    let (text, causes) = (
        error.to_string(),
        [
            "more calls are waiting",
            "for this many calls",
            "too few nodes keep up",
        ],
    );
    matches!(error, AcquireError::Unavailable(_)) && causes.iter().any(|cause| text.contains(cause))
}

/// The store runs only for moments, so it answers within `node_timeout` but serves fewer calls than arrive.
///
/// A burst of replies can be so fast that the client takes its backlog for its own overload, which does not fail open.
/// That limit is documented, so a call may fail with that error, provided that the store granted locks while it waited.
pub fn fail_open_work_goes_on_with_a_slow_store(fixture: &Fixture) {
    let client = fixture.client();
    let run = |name: String| {
        client
            .lock(name)
            .fail_open()
            .try_run(async |held| held.is_some())
    };
    block_on(async {
        drop(take(&client, "job").await);
        let mut calls = Vec::new();
        for _ in 0..10 {
            fixture.pause();
            for _ in 0..100 {
                let (began, call) = (Instant::now(), run(calls.len().to_string()));
                calls.push(tokio::spawn(
                    async move { (call.await, began..Instant::now()) },
                ));
            }
            tokio::time::sleep(380 * MS).await;
            fixture.resume();
            tokio::time::sleep(2 * MS).await;
        }
        let calls = futures::future::try_join_all(calls)
            .await
            .expect("no panic");
        let locked = calls
            .iter()
            .filter(|(ran, _)| matches!(ran, Ok(Some(true))));
        let grants = Vec::from_iter(locked.map(|(_, span)| span.end));
        for (ran, span) in calls {
            match ran {
                Ok(ran) => assert!(ran.is_some()),
                Err(error) => {
                    let was_served = grants.iter().any(|grant| span.contains(grant));
                    assert!(is_backlog(&error) && was_served, "{error}");
                }
            }
        }
        soon(async || run("job".into()).await.unwrap() == Some(true)).await;
    });
}
