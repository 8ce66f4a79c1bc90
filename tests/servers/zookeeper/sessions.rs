//! Locks share their client's session, and need no further connections.

use std::time::{Duration, Instant};

use quorumlock::{AcquireError, Config, ExtendError, LockState};
use support::helpers::*;
use support::*;

use super::{PLENTY, client, proxies, through, urls};
use crate::contract::fixture::{Ensemble, TTL, soon};

/// A proxy refuses new connections, like a server at `maxClientCnxns`, and locks must keep working on the existing
/// connection. A follower is the hard case, because it does not track session expiry itself.
#[test]
fn locks_work_on_a_follower_at_its_connection_limit() {
    let ensemble = Ensemble::any();
    let follower = (ensemble.leader().expect("a leader") + 1) % ensemble.len();
    let proxy = &proxies(&ensemble)[follower..=follower];
    let client = client(&ensemble, through(proxy), 3 * TTL);
    block_on(async {
        let guard = take(&client, "job").await;
        proxy[0].turn_away();
        tokio::time::sleep(5 * TTL).await;
        assert!(guard.is_held(), "{:?}", guard.loss());
        // A lock with a shorter TTL would normally get its own session. Here it must fall back to the existing one.
        let short = client.lock("another").ttl(2 * TTL).wait(PLENTY);
        drop(short.acquire().await.expect("it is free"));
        guard.release().await.expect("in time");
        let status = client.status("job").await.expect("a name");
        assert_eq!(status.state, LockState::Free);
    });
}

#[test]
fn leaving_a_lock_to_expire_needs_no_new_connection() {
    let ensemble = Ensemble::any();
    let proxy = &proxies(&ensemble)[..1];
    let here = client(&ensemble, through(proxy), 40 * TTL);
    let there = client(&ensemble, urls(&ensemble.hosts()), 10 * TTL);
    block_on(async {
        let guard = take(&here, "hourly").await;
        proxy[0].turn_away();
        let begun = Instant::now();
        let confirmed = here.leave(guard, TTL, "done").await;
        assert_eq!(confirmed.expect("it stays"), 1);
        let next = there.lock("hourly").wait(PLENTY).acquire().await;
        assert!(next.is_ok() && begun.elapsed() >= TTL, "{next:?}");
    });
}

/// The server allows only one connection. To attach a ticket with a long TTL, the client must close that connection and
/// open a session that is long enough.
#[test]
fn ticket_with_long_ttl_attaches_at_the_connection_limit() {
    let server = Zookeeper::start_with(1, "maxClientCnxns=1");
    let client = || open(patient(urls(&server.hosts()), 4 * TTL).max_ttl(50 * TTL));
    block_on(async {
        let issuer = client();
        let lock = issuer.lock("job").ttl(50 * TTL).wait(PLENTY);
        let ticket = lock.acquire().await.expect("it is free").detach().await;
        let ticket = ticket.expect("it is held");
        issuer.close().await.expect("nothing to release");
        let heir = client();
        soon(async || heir.attach(&ticket).await.is_ok()).await;
    });
}

#[support::tier(full, "takes many round trips of 250 ms")]
#[test]
fn link_of_250_ms_works_with_default_settings() {
    let ensemble = Ensemble::any();
    let links = proxies(&ensemble);
    links.iter().for_each(|link| link.delay(125 * MS));
    let client = || open(Config::new(through(&links)).prefix(&*ensemble.prefix));
    block_on(async {
        let (here, there) = (client(), client());
        let guard = here.lock("job").acquire().await.expect("it is free");
        guard.extend().await.expect("it is held");
        let ticket = guard.detach().await.expect("it is held");
        let guard = there.attach(&ticket).await.expect("the lease stands");
        // Hold the lock for longer than its TTL, so that it stays valid only if the session's heartbeats are confirmed.
        tokio::time::sleep(15 * TTL).await;
        guard.release().await.expect("held all the time");
        let guard = here.lock("job").try_acquire().await.expect("it is free");
        assert_eq!(
            here.leave(guard, 5 * TTL, "done").await.expect("it stays"),
            1
        );
        let report = there.check().await;
        assert!(report.votes == 1, "{report}");
    });
}

/// With ticks of 8 s the leader pings its followers only every 4 s. A session of 34 s then cannot guarantee a TTL of
/// 30 s, so the client must move the lock to a longer session.
#[support::tier(full, "waits for long ticks")]
#[test]
fn long_tick_time_makes_client_use_a_longer_session() {
    let ensemble = Zookeeper::start_with(2, "tickTime=8000\n4lw.commands.whitelist=*");
    let follower = 1 - ensemble.leader().expect("a leader");
    let host = &ensemble.hosts()[follower..=follower];
    let client = open(patient(urls(host), 30 * TTL));
    let timeouts = || ensemble.ask(follower, "cons").unwrap_or_default();
    block_on(async {
        let guard = take(&client, "job").await;
        assert!(timeouts().contains("to=34000"), "{}", timeouts());
        soon(async || guard.extend().await.is_ok() && timeouts().contains("to=35334")).await;
        let report = client.check().await.to_string();
        assert!(report.contains("minSessionTimeout is 16s"), "{report}");
        guard.release().await.expect("held all the time");
    });
}

#[test]
fn unextended_lock_expires_while_its_session_lives() {
    let ensemble = Ensemble::any();
    let client = || client(&ensemble, urls(&ensemble.hosts()), 2 * TTL);
    let (here, there) = (client(), client());
    block_on(async {
        let kept = take(&here, "kept").await;
        let begun = Instant::now();
        // A detached lock is neither extended nor released.
        let ticket = take(&here, "left").await.detach().await;
        let _ticket = ticket.expect("it is held");
        let next = there.lock("left").wait(PLENTY).acquire().await;
        assert!(next.is_ok() && begun.elapsed() >= 2 * TTL, "{next:?}");
        assert!(kept.is_held(), "{:?}", kept.loss());
    });
}

#[test]
fn client_that_detached_a_lock_does_not_expire_it_for_the_new_holder() {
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

/// The server restarts with a lower `maxSessionTimeout`, and a held lock must keep its TTL. Resuming the lock's session
/// on that server would shorten the session, and if the reply were lost, the holder would never learn of it.
#[test]
fn lower_session_limit_does_not_shorten_a_held_lock() {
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

/// A session at the server's maximum timeout leaves no margin beyond the TTL for a follower's delay. So each extension
/// moves the lock to a new session.
#[test]
fn ttl_at_the_session_limit_can_be_extended() {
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

/// More processes wait for a lock than the server accepts connections, and all must be served. The test uses eight
/// processes and a limit of 3, or 200 processes and the default limit of 60 in the full tier.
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
    let start = |_| {
        Worker::start(
            "zookeeper::sessions::child_process_waits_for_a_lock_with_a_long_ttl",
            &told,
        )
    };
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

/// One waiting process. Its lock's TTL needs a longer session than the one that its client first connects with.
#[test]
#[ignore = "runs as a child process of other tests"]
fn child_process_waits_for_a_lock_with_a_long_ttl() {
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

/// Both sessions have a timeout that is longer than this test waits.
#[test]
fn closing_ends_only_empty_sessions() {
    let server = Zookeeper::start_with(1, "4lw.commands.whitelist=*");
    let [idle, detaching] =
        [(); 2].map(|()| open(patient(super::urls(&server.hosts()), 50_000 * MS)));
    block_on(async {
        let _ticket = take(&detaching, "detached")
            .await
            .detach()
            .await
            .expect("a ticket");
        take(&idle, "job")
            .await
            .release()
            .await
            .expect("held to the end");
        for client in [detaching, idle] {
            client.close().await.expect("nothing to release");
        }
        crate::contract::fixture::soon(async || {
            let state = server.ask(0, "mntr").unwrap_or_default();
            state.contains("zk_num_alive_connections\t1\n")
                && state.contains("zk_global_sessions\t1\n")
        })
        .await;
        assert!(
            server
                .ask(0, "dump")
                .expect("the sessions")
                .contains("detached")
        );
    });
}
