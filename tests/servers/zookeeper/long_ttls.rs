//! A TTL above `maxSessionTimeout`, while the client has yet to learn that limit and other clients hold locks.

use std::assert_matches;
use std::time::{Duration, Instant};

use quorumlock::{AcquireError, Client, Lock, WaitLimit};
use support::helpers::*;
use support::*;
use tokio::time::sleep;

use super::{PLENTY, urls};
use crate::contract::fixture::{Ensemble, TTL, soon};

/// The test servers allow sessions of 60 s.
const LONG: Duration = Duration::from_secs(100);

/// The TTLs of clients whose first session does and does not reveal the limit.
const CLIENT_TTLS: [Duration; 2] = [LONG, Duration::from_secs(10)];

fn new_client(ensemble: &Ensemble, ttl: Duration) -> Client {
    let config = patient(urls(&ensemble.hosts()), ttl).node_timeout(2 * TTL);
    open(config.prefix(&*ensemble.prefix))
}

#[test]
fn held_permit_hides_no_free_one() {
    let ensemble = Ensemble::any();
    let holder = new_client(&ensemble, 10 * TTL);
    block_on(async {
        let _held = take(&holder, "uploads/0").await;
        for ttl in CLIENT_TTLS {
            for wait in [Duration::ZERO, PLENTY] {
                let client = new_client(&ensemble, ttl);
                drop(client.status("warm").await);
                let permit = client.semaphore("uploads", 3).ttl(LONG).wait(wait);
                let guard = permit.acquire().await.expect("two are free");
                guard.release().await.expect("in time");
            }
        }
    });
}

#[test]
fn waiter_gets_the_only_released_permit() {
    let ensemble = Ensemble::any();
    let [holder, waiter] = [(); 2].map(|()| new_client(&ensemble, 10 * TTL));
    block_on(async {
        let _held = take(&holder, "uploads/0").await;
        let released = take(&holder, "uploads/1").await;
        let permit = waiter.semaphore("uploads", 2).ttl(LONG).wait(PLENTY);
        let permit = tokio::spawn(permit.acquire());
        sleep(TTL).await;
        released.release().await.expect("in time");
        let began = Instant::now();
        drop(permit.await.expect("no panic").expect("one is free"));
        assert!(began.elapsed() < PLENTY / 2, "{:?}", began.elapsed());
    });
}

#[test]
fn waiter_keeps_its_turn() {
    let ensemble = Ensemble::any();
    let [holder, later] = [(); 2].map(|()| new_client(&ensemble, 10 * TTL));
    block_on(async {
        for ttl in CLIENT_TTLS {
            let first = new_client(&ensemble, ttl);
            drop(first.status("warm").await);
            let guard = take(&holder, "job").await;
            let mut tokens = Vec::new();
            for lock in [first.lock("job").ttl(LONG), later.lock("job")] {
                let work = async |held: quorumlock::Held| held.fencing_token();
                tokens.push(tokio::spawn(lock.wait(PLENTY).run(work)));
                sleep(TTL).await;
            }
            guard.release().await.expect("in time");
            let tokens = futures::future::try_join_all(tokens).await;
            let tokens = tokens.expect("no panic").into_iter().map(Result::unwrap);
            assert!(tokens.is_sorted(), "the client's TTL is {ttl:?}");
        }
    });
}

/// A waiter outside the queue learns the limit only when the lock is free. Here a set then finds its other lock held.
#[test]
fn wait_does_not_begin_again() {
    const WAIT: Duration = Duration::from_secs(6);
    let ensemble = Ensemble::any();
    let holder = new_client(&ensemble, 10 * TTL);
    let config = patient(urls(&ensemble.hosts()), 10 * TTL).prefix(&*ensemble.prefix);
    let waiter = open(config.queue(false));
    block_on(async {
        let (released, _held) = (take(&holder, "a").await, take(&holder, "b").await);
        let began = Instant::now();
        let set = tokio::spawn(waiter.lock_all(["a", "b"]).ttl(LONG).wait(WAIT).acquire());
        sleep(WAIT * 2 / 3).await;
        released.release().await.expect("in time");
        let error = set.await.expect("no panic").expect_err("one is held");
        assert!(began.elapsed() < WAIT * 3 / 2, "{:?}", began.elapsed());
        let attempt = error.attempt().expect("a refusal");
        assert_eq!(attempt.limit(), Some(WaitLimit::Time(WAIT)), "{error}");
        assert!(error.is_contended() && attempt.waited() >= WAIT, "{error}");
    });
}

/// Each client learns the limit from a refusal of its own.
#[test]
fn set_of_two_clients_gets_shorter_leases() {
    let ensemble = Ensemble::any();
    let [one, other] = [(); 2].map(|()| new_client(&ensemble, 10 * TTL));
    block_on(async {
        let set = Lock::all([one.lock("a"), other.lock("b")]).ttl(LONG);
        let guard = set.wait(PLENTY).await.expect("both are free");
        assert!(guard.remaining() < Duration::from_mins(1));
    });
}

/// The refusal advises to raise the limit, and that must help a client which keeps running.
#[test]
fn raised_limit_ends_the_refusals() {
    let server = Zookeeper::start_with(1, "maxSessionTimeout=6000");
    let client = open(patient(urls(&server.hosts()), 3 * TTL).wait(PLENTY));
    let lock = client.lock("job").ttl(20 * TTL).auto_extend(false);
    assert_matches!(block_on(lock.acquire()), Err(AcquireError::Rejected(_)));
    server.restart_with(0, "maxSessionTimeout=60000");
    server.await_leader();
    let guard = block_on(lock.acquire()).expect("the limit is high enough");
    assert!(guard.remaining() > Duration::from_secs(6));
}

/// The limit is high enough here, so a grant would open a second session and keep it.
#[test]
fn refused_calls_leave_no_session() {
    let server = Zookeeper::start_with(1, "4lw.commands.whitelist=*");
    let client = || open(patient(urls(&server.hosts()), 10 * TTL).max_ttl(LONG));
    let (holder, rival) = (client(), client());
    block_on(async {
        let _held = take(&holder, "job").await;
        for wait in [Duration::ZERO, 3 * TTL] {
            let lock = rival.lock("job").ttl(50 * TTL).wait(wait);
            assert!(lock.await.expect_err("it is held").is_contended());
            let state = || server.ask(0, "mntr").unwrap_or_default();
            soon(async || state().contains("zk_global_sessions\t2\n")).await;
        }
    });
}
