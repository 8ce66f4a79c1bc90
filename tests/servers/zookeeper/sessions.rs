//! Locks share their client's session, and need no further connections.

use std::time::{Duration, Instant};

use quorumlock::{AcquireError, ExtendError, LockState};
use support::helpers::*;
use support::*;

use super::{PLENTY, client, proxies, through, urls};
use crate::contract::bed::{Ensemble, TTL, soon};

/// As at `maxClientCnxns`. A follower is the hard case, because it does not time sessions itself.
#[test]
fn a_follower_that_takes_no_new_connections_grants_extends_and_releases() {
    let ensemble = Ensemble::any();
    let follower = (ensemble.leader().expect("a leader") + 1) % ensemble.len();
    let proxy = &proxies(&ensemble)[follower..=follower];
    let client = client(&ensemble, through(proxy), 3 * TTL);
    block_on(async {
        let guard = take(&client, "job").await;
        proxy[0].turn_away();
        tokio::time::sleep(5 * TTL).await;
        assert!(guard.is_held(), "{:?}", guard.loss());
        // A shorter TTL would get a session of its own, and makes do with this one.
        let short = client.lock("another").ttl(2 * TTL).wait(PLENTY);
        drop(short.acquire().await.expect("it is free"));
        guard.release().await.expect("in time");
        let status = client.status("job").await.expect("a name");
        assert_eq!(status.state, LockState::Free);
    });
}

#[test]
fn a_lock_that_is_not_extended_ends_alone_while_its_session_lives() {
    let ensemble = Ensemble::any();
    let client = || client(&ensemble, urls(&ensemble.hosts()), 2 * TTL);
    let (here, there) = (client(), client());
    block_on(async {
        let kept = take(&here, "kept").await;
        let begun = Instant::now();
        // Nobody releases the lock of a ticket.
        let ticket = take(&here, "left").await.detach().await;
        let _ticket = ticket.expect("it is held");
        let next = there.lock("left").wait(PLENTY).acquire().await;
        assert!(next.is_ok() && begun.elapsed() >= 2 * TTL, "{next:?}");
        assert!(kept.is_held(), "{:?}", kept.loss());
    });
}

#[test]
fn the_issuer_of_a_ticket_does_not_expire_the_attached_lock() {
    let ensemble = Ensemble::any();
    let client = || client(&ensemble, urls(&ensemble.hosts()), 2 * TTL);
    let (issuer, heir) = (client(), client());
    block_on(async {
        let ticket = take(&issuer, "job").await.detach().await;
        let guard = heir.attach(&ticket.expect("it is held")).await;
        let guard = guard.expect("a valid ticket");
        tokio::time::sleep(3 * TTL).await;
        let refused = issuer.lock("job").try_acquire().await.unwrap_err();
        assert!(matches!(refused, AcquireError::Contended(_)), "{refused}");
        guard.release().await.expect("still held");
    });
}

/// Resuming the session there would shorten it, and the holder would not know if that reply were lost.
#[test]
fn a_server_with_a_lower_session_limit_does_not_shorten_a_held_lock() {
    let server = Zookeeper::start(1);
    let client = || open(patient(urls(&server.hosts()), TTL).max_ttl(60 * TTL));
    let (holder, rival) = (client(), client());
    block_on(async {
        let lock = holder.lock("job").ttl(50 * TTL).auto_extend(false);
        let guard = lock.acquire().await.expect("it is free");
        server.restart_with(0, "maxSessionTimeout=1000");
        server.await_leader();
        soon(async || holder.lock("another").try_acquire().await.is_ok()).await;
        let error = guard.extend().await.unwrap_err();
        assert!(matches!(error, ExtendError::Unconfirmed), "{error}");
        let refused = rival.lock("job").wait(2 * TTL).acquire().await.unwrap_err();
        assert!(matches!(refused, AcquireError::Contended(_)), "{refused}");
        guard.release().await.expect("still held");
    });
}

/// Such a session has no margin for a follower's delay, so the lock moves from session to session.
#[test]
fn a_ttl_as_long_as_the_longest_session_is_extended_on_an_ensemble() {
    let ensemble = Ensemble::any();
    let client = client(&ensemble, urls(&ensemble.hosts()), 60 * TTL);
    block_on(async {
        let guard = take(&client, "job").await;
        for _ in 0..3 {
            guard.extend().await.expect("a new session");
        }
        let report = client.check().await.to_string();
        assert!(report.contains("maxSessionTimeout"), "{report}");
        guard.release().await.expect("still held");
    });
}

/// Eight clients and a limit of 3; under `QUORUMLOCK_FULL`, 200 processes and the default of 60.
#[test]
fn more_waiters_than_max_client_cnxns_are_all_served() {
    let (waiters, limit) = (pick(8, 200), pick(3, 60));
    let server = Zookeeper::start_with(1, &format!("maxClientCnxns={limit}"));
    let url = &urls(&server.hosts())[0];
    let directory = tempfile::tempdir().expect("a directory");
    let inside = directory.path().join("inside").display().to_string();
    let client = || open(patient([url.clone()], 10 * TTL));
    let holder = client();
    let guard = block_on(take(&holder, "job"));
    let told = [("WORKER_URLS", &**url), ("WORKER_INSIDE", &*inside)];
    let start = |_| Worker::start("zookeeper::sessions::waiter", &told);
    let mut workers: Vec<_> = (0..waiters).map(start).collect();
    for worker in &mut workers {
        worker.hear("waiting", 6 * PLENTY);
    }
    block_on(async {
        let names_limit = |error: AcquireError| error.to_string().contains("maxClientCnxns");
        soon(async || {
            client()
                .lock("job")
                .try_acquire()
                .await
                .is_err_and(names_limit)
        })
        .await;
        guard.release().await.expect("still held");
    });
    for worker in &mut workers {
        worker.hear("served", 15 * PLENTY);
    }
}

/// Its lock needs a longer session than the one that it connects with.
#[test]
#[ignore = "a process of the test above"]
fn waiter() {
    let client = open(patient(told_urls(), 4 * TTL).max_ttl(20 * TTL));
    eprintln!("waiting");
    block_on(async {
        let lock = client
            .lock("job")
            .ttl(20 * TTL)
            .wait(Duration::from_secs(300));
        let guard = lock.acquire().await.expect("its turn");
        std::fs::create_dir(told("WORKER_INSIDE")).expect("no other holder");
        tokio::time::sleep(MS).await;
        std::fs::remove_dir(told("WORKER_INSIDE")).expect("its own");
        guard.release().await.expect("in time");
    });
    eprintln!("served");
}
