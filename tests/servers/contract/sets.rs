//! Lock sets and semaphores.

use std::time::Duration;

use futures::future::join_all;

use super::fixture::{Fixture, TTL};
use support::helpers::*;

/// A generous limit for waits that should end much sooner.
const PLENTY: Duration = Duration::from_secs(20);

pub fn fencing_token_of_a_lock_set_exceeds_earlier_tokens_of_its_locks(fixture: &Fixture) {
    let (here, there) = (fixture.client(), fixture.steady_client());
    block_on(async {
        let before = take(&there, "b").await;
        let set = here.lock_all(["b", "a"]).wait(PLENTY);
        let set = tokio::spawn(async move { set.acquire().await });
        // Loop until the set has taken "a" and is waiting for "b".
        while let Ok(guard) = there.lock("a").try_acquire().await {
            drop(guard);
            tokio::time::sleep(TTL / 20).await;
        }
        let smaller = before.fencing_token();
        before.release().await.expect("in time");
        let set = set.await.expect("no panic").expect("both are free");
        assert_eq!(set.resources(), [b"a", b"b"]);
        assert!(set.fencing_token() > smaller);
        for name in ["a", "b"] {
            assert!(there.lock(name).try_acquire().await.is_err());
        }
        tokio::time::sleep(TTL * 2).await;
        let token = set.fencing_token();
        set.release().await.expect("held all the time");
        for name in ["a", "b"] {
            assert!(take(&there, name).await.fencing_token() > token);
        }
    });
}

pub fn semaphore_admits_one_holder_per_permit(fixture: &Fixture) {
    let clients = [fixture.client(), fixture.client()];
    block_on(async {
        let lock = |number: usize| clients[number % 2].semaphore("job", 3).wait(PLENTY);
        let mut guards = Vec::new();
        for number in 0..3 {
            guards.push(lock(number).acquire().await.expect("one is free"));
        }
        assert!(lock(0).try_acquire().await.is_err());
        drop(guards);
        let turns = join_all((0..12).map(async |number| {
            let guard = lock(number).acquire().await.expect("a turn");
            tokio::time::sleep(5 * MS).await;
            guard.release().await.expect("in time");
        }));
        turns.await;
    });
}

/// The semaphore is so large that most of its permits are read instead of tried.
pub fn try_finds_the_only_free_permit(fixture: &Fixture) {
    let (here, there) = (fixture.steady_client(), fixture.steady_client());
    block_on(async {
        let mut guards = Vec::new();
        for number in 0..40 {
            guards.push(take(&there, &format!("job/{number}")).await);
        }
        let permit = here.semaphore("job", 40);
        for _ in 0..5 {
            let refusal = permit.try_acquire().await.expect_err("all are held");
            assert!(refusal.is_contended(), "{refusal}");
            guards.remove(0).release().await.expect("in time");
            guards.push(permit.try_acquire().await.expect("one is free"));
        }
    });
}

pub fn simultaneous_try_acquires_have_exactly_one_winner(fixture: &Fixture) {
    // Competing tries resolve a split vote within one node timeout. That timeout is long here, so that a busy machine
    // does not use it up.
    let client =
        |_| fixture.client_with(|it| it.max_ttl(10 * TTL).ttl(10 * TTL).node_timeout(3 * TTL));
    let clients: Vec<_> = (0..4).map(client).collect();
    block_on(async {
        for client in &clients {
            drop(take(client, "warm").await);
        }
        for race in 0..support::pick(10, 1_000) {
            let names = (0..1 + 2 * (race % 2)).map(|part| format!("{race}/{part}"));
            let tries = clients
                .iter()
                .map(async |client| client.lock_all(names.clone()).try_acquire().await);
            let results = join_all(tries).await;
            assert_eq!(results.iter().flatten().count(), 1, "{results:#?}");
        }
    });
}
