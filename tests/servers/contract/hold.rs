//! Holding a lock: extension, tickets, forced release, closing and inspection.

use std::time::{Duration, Instant};

use quorumlock::{AcquireError, AttachError, Client, LeaseTicket, LockState, Loss};

use super::fixture::{Fixture, TTL};
use support::helpers::*;

pub fn guard_is_extended_beyond_its_ttl(fixture: &Fixture) {
    let lease = 3 * TTL;
    let here = fixture.client_with(|config| config.max_ttl(lease).ttl(lease));
    let there = fixture.client();
    block_on(async {
        let guard = take(&here, "job").await;
        let begun = Instant::now();
        while begun.elapsed() < lease + TTL / 2 {
            assert!(there.lock("job").try_acquire().await.is_err());
            assert!(guard.is_held(), "{:?}", guard.loss());
            tokio::time::sleep(TTL / 10).await;
        }
        guard.extend().await.expect("it is held");
        assert!(guard.remaining() > lease / 2);
        guard.release().await.expect("in time");
    });
}

/// The `Held` stands for a thread that the work has started.
pub fn cancelled_run_keeps_the_lock_for_its_held(fixture: &Fixture) {
    let (here, there) = (fixture.steady_client(), fixture.steady_client());
    block_on(async {
        let (give, given) = tokio::sync::oneshot::channel();
        let run = here.lock("job").run(async |held| {
            give.send(held).unwrap();
            std::future::pending::<()>().await
        });
        let held = tokio::select! {
            outcome = run => panic!("{outcome:?}"),
            held = given => held.unwrap(),
        };
        assert_eq!(held.loss(), Some(Loss::Released));
        let rival = there.lock("job");
        let refusal = rival.clone().wait(TTL / 2).acquire().await.unwrap_err();
        assert!(refusal.is_contended(), "{refusal}");
        assert_eq!(rival.try_run(async |_| ()).await.unwrap(), None);
        drop(held);
        // The wait is shorter than the rest of the lease.
        let guard = rival.wait(Duration::from_secs(4)).acquire().await.unwrap();
        let ran = guard.run(async |held| held.is_held()).await;
        assert!(ran.expect("in time"));
    });
}

pub fn ttl_of_an_hour_is_granted(fixture: &Fixture) {
    const HOUR: Duration = Duration::from_secs(3600);
    let (here, there) = (fixture.steady_client(), fixture.steady_client());
    block_on(async {
        // Each kind has a new client, which does not know the limits of its store yet.
        for lock in [
            fixture.steady_client().lock("job"),
            fixture.steady_client().lock_all(["a", "b"]),
            fixture.steady_client().semaphore("pool", 2),
        ] {
            let guard = lock.ttl(HOUR).await.expect("it is free");
            guard.extend().await.expect("it is held");
            let state = there.status(guard.resource()).await.expect("a name").state;
            assert!(state.is_held(), "{state}");
            guard.release().await.expect("in time");
        }
        let seat = here.lock("seat").ttl(HOUR).long_leases(true).await;
        #[cfg(feature = "zookeeper")]
        if let Fixture::Zookeeper(_) = fixture {
            let shortened = here
                .lock("seat")
                .ttl(HOUR)
                .try_acquire()
                .await
                .expect("it is free");
            for error in [
                seat.unwrap_err().to_string(),
                shortened.detach().await.unwrap_err().to_string(),
                here.lock("alert")
                    .at_least(HOUR)
                    .await
                    .unwrap_err()
                    .to_string(),
            ] {
                assert!(error.contains("maxSessionTimeout"), "{error}");
            }
            return;
        }
        let ticket = seat.expect("it is free").detach().await.expect("a ticket");
        let cooldown = here.lock("alert").at_least(HOUR).long_leases(true);
        cooldown.run(async |_held| ()).await.expect("it is free");
        for name in ["seat", "alert"] {
            let state = there.status(name).await.expect("a name").state;
            assert!(state.left() > Some(HOUR * 9 / 10), "{name}: {state}");
        }
        let guard = there.attach(&ticket).await.expect("it is held");
        guard.release().await.expect("in time");
    });
}

pub fn detached_lock_can_be_attached_by_another_client(fixture: &Fixture) {
    let (here, there) = (fixture.client(), fixture.client());
    block_on(async {
        let guard = take(&here, "seat").await;
        let token = guard.fencing_token();
        let ticket = guard.detach().await.expect("it is held").reveal();
        assert!(here.lock("seat").try_acquire().await.is_err());
        let ticket = ticket.parse().expect("a ticket");
        let guard = there.attach(&ticket).await.expect("the lease stands");
        assert_eq!(guard.fencing_token(), token);
        tokio::time::sleep(TTL * 3 / 2).await;
        assert!(guard.is_held());
        // The drop queues a release, which is ordered before the attach below.
        drop(guard);
        let late = there.attach(&ticket).await.unwrap_err();
        assert!(matches!(late, AttachError::Lost(_)), "{late}");
        assert!(take(&here, "seat").await.fencing_token() > token);
    });
}

pub fn attaching_a_lock_with_a_forged_fencing_token_is_refused(fixture: &Fixture) {
    let (here, there) = (fixture.steady_client(), fixture.steady_client());
    block_on(async {
        let mut guard = take(&here, "seat").await;
        let token = u64::from(guard.fencing_token());
        // In the second iteration, the guard that is detached was itself obtained by attaching a ticket.
        for client in [&there, &here] {
            let ticket = guard.detach().await.expect("it is held");
            // Fencing tokens count time in units of 2^-20 seconds, and each grant owns a block of 128 tokens. So the
            // forged tokens are either adjacent to the real one or an hour away.
            let hour = 3_600 << 20;
            for forged in [token + hour, token + 1, token - 1, token - hour, 0] {
                assert_refused(client, &ticket, token, forged).await;
            }
            guard = client.attach(&ticket).await.expect("the lease stands");
            assert_eq!(u64::from(guard.fencing_token()), token);
            // A forged ticket must also be refused after the attach, which on ZooKeeper has moved the lock to another
            // session.
            assert_refused(&fixture.steady_client(), &ticket, token, token - 1).await;
        }
    });
}

async fn assert_refused(client: &Client, ticket: &LeaseTicket, token: u64, forged: u64) {
    let altered = (ticket.reveal()).replace(&format!(".{token}."), &format!(".{forged}."));
    let altered = altered.parse().expect("a ticket");
    let refused = client.attach(&altered).await.unwrap_err();
    assert!(refused.to_string().contains("never granted"), "{refused}");
    let is_rejected = matches!(refused, AttachError::Other(AcquireError::Rejected(_)));
    assert!(is_rejected, "{refused}");
}

pub fn forced_release_is_noticed_by_the_holder(fixture: &Fixture) {
    // The TTL is long, so the loss is detected by an extension and not by expiry.
    let (here, there) = (fixture.steady_client(), fixture.client());
    block_on(async {
        let guard = take(&here, "job").await;
        let freed = there.force_release("job").await.expect("certain");
        assert!(freed.was_held, "{freed}");
        assert_eq!(guard.lost().await, Loss::Deleted);
        // A future that is created after the loss resolves at once.
        assert_eq!(guard.lost().await, Loss::Deleted);
        assert!(guard.extend().await.is_err());
        let next = there.lock("job").acquire().await.expect("it is free");
        assert!(next.fencing_token() > guard.fencing_token());
        let again = here.force_release("nobody's").await.expect("certain");
        assert!(!again.was_held, "{again}");
    });
}

pub fn close_releases_all_locks(fixture: &Fixture) {
    let (here, there) = (fixture.steady_client(), fixture.steady_client());
    block_on(async {
        let mut guards = Vec::new();
        for number in 0..20 {
            guards.push(take(&here, &format!("job {number}")).await);
        }
        here.close().await.expect("all is confirmed");
        for guard in &guards {
            assert_eq!(guard.lost().await, Loss::Closed);
        }
        let refused = here.lock("job").try_acquire().await.unwrap_err();
        assert!(matches!(refused, AcquireError::Closed), "{refused}");
        for number in 0..20 {
            let lock = there.lock(format!("job {number}"));
            drop(lock.try_acquire().await.expect("it is free"));
        }
        // A client that is dropped without `close` must release its locks too.
        let guard = take(&there, "job").await;
        drop((guard, there));
        let last = fixture.client();
        let begun = Instant::now();
        drop(take(&last, "job").await);
        // A leaked key would block the lock for 5 × TTL.
        assert!(begun.elapsed() < 2 * TTL, "{:?}", begun.elapsed());
    });
}

pub fn status_and_list_show_the_holders(fixture: &Fixture) {
    let (here, there) = (fixture.steady_client(), fixture.steady_client());
    block_on(async {
        let guard = take(&here, "seat/1").await;
        let other = take(&here, "job").await;
        let label = here.label(&guard).await.expect("it is held");
        assert!(label.write("web-3").await > 0);
        let status = there.status("seat/1").await.expect("a name");
        assert_eq!(status.label.as_deref(), Some("web-3"));
        let left = status.state.left().expect("a lease");
        assert!(
            status.state.is_held() && left <= 5 * (TTL + fixture.lag()),
            "{status}"
        );
        let listing = there.list("seat/").await;
        assert!(listing.complete && listing.locks.len() == 1, "{listing}");
        assert_eq!(listing.locks[0].resource, b"seat/1");
        assert_eq!(there.list("").await.locks.len(), 2);
        assert!(label.remove().await > 0);
        assert_eq!(there.status("seat/1").await.expect("a name").label, None);
        drop(other);
        guard.release().await.expect("in time");
        let status = there.status("seat/1").await.expect("a name");
        assert_eq!(status.state, LockState::Free);
        let report = there.check().await;
        assert!(report.votes >= report.quorum, "{report}");
        assert!(report.nodes[0].version.is_some(), "{report}");
    });
}

pub fn lock_left_to_expire_stays_held_for_the_given_time(fixture: &Fixture) {
    let (here, there) = (fixture.steady_client(), fixture.client());
    block_on(async {
        let guard = take(&here, "hourly").await;
        let begun = Instant::now();
        here.leave(guard, TTL * 3 / 2, "done")
            .await
            .expect("it stays");
        let status = there.status("hourly").await.expect("a name");
        assert_eq!(status.label.as_deref(), Some("done"));
        let next = there.lock("hourly").wait(10 * TTL).acquire().await;
        drop(next.expect("it comes free"));
        let waited = begun.elapsed();
        // The lock must stay for the time given to `leave`, and expire well before its original lease of 5 × TTL ends.
        assert!(
            waited > TTL * 3 / 2 - 10 * MS && waited < 3 * TTL + fixture.lag(),
            "{waited:?}"
        );
    });
}

/// The waiter has seen the whole TTL, and would next look at the lock after a third of that.
pub fn end_of_a_minimum_wakes_the_waiter(fixture: &Fixture) {
    const LONG: Duration = Duration::from_secs(36);
    for queue in [true, false] {
        let client = || fixture.client_with(|config| config.max_ttl(LONG).ttl(LONG).queue(queue));
        let (here, there) = (client(), client());
        block_on(async {
            let name = format!("queue {queue}");
            drop(take(&there, "warm").await);
            let guard = take(&here, &name).await;
            let waiter = tokio::spawn(there.lock(name).wait(LONG).acquire());
            tokio::time::sleep(TTL / 2).await;
            guard.keep_at_least(TTL / 2).await.expect("it is held");
            guard.release().await.expect("in time");
            let released = Instant::now();
            let guard = waiter.await.expect("no panic").expect("it comes free");
            let waited = released.elapsed();
            assert!(waited < LONG / 6, "{waited:?} with queue = {queue}");
            guard.release().await.expect("in time");
        });
    }
}
