//! Faults of a PostgreSQL server and of the connection to it.

use std::time::{Duration, Instant};

use quorumlock::{AcquireError, ExtendError, FaultKind, Loss};
use tokio_postgres::NoTls;

use crate::contract::fixture::{Fixture, ODD, TTL, encoded, kind, soon};
use support::helpers::*;
use support::*;

/// A lease that does not end during a test.
const LONG: Duration = Duration::from_secs(30);

/// Starts a server that has the lease table.
pub fn server() -> Postgres {
    match Fixture::postgres() {
        Fixture::Postgres(server) => server,
        _ => unreachable!(),
    }
}

/// Makes commits wait for a synchronous standby that does not exist, or lets them continue.
fn stall_commits(server: &Postgres, stalled: bool) {
    let standby = if stalled { "nobody" } else { "" };
    server.psql(&format!(
        "ALTER SYSTEM SET synchronous_standby_names = '{standby}'"
    ));
    server.psql("SELECT pg_reload_conf()");
    let shown = || server.psql("SHOW synchronous_standby_names") == standby;
    assert!(eventually(LONG, shown));
}

/// A grant's commit stalls until the caller has given up, and then completes. The lock must not stay held.
fn assert_abandoned_grant_is_released(before: impl Fn(&Postgres)) {
    let server = server();
    before(&server);
    let client = || open(patient([server.url("postgres")], LONG).node_timeout(300 * MS));
    block_on(async {
        let (here, there) = (client(), client());
        drop(take(&there, "other").await);
        drop(take(&here, "other").await);
        stall_commits(&server, true);
        let refused = here.lock("job").try_acquire().await.unwrap_err();
        assert!(matches!(refused, AcquireError::Unavailable(_)), "{refused}");
        // Meanwhile the client tries to release the abandoned grant, more than once.
        tokio::time::sleep(2 * TTL).await;
        stall_commits(&server, false);
        let begun = Instant::now();
        if let Err(error) = there.lock("job").wait(LONG / 3).acquire().await {
            panic!("after {:?}: {error}", begun.elapsed());
        }
    });
}

#[test]
fn first_grant_that_commits_after_the_caller_gave_up_is_released() {
    assert_abandoned_grant_is_released(|_| {});
}

#[test]
fn repeat_grant_that_commits_after_the_caller_gave_up_is_released() {
    assert_abandoned_grant_is_released(|server| {
        let client = open(patient([server.url("postgres")], LONG));
        block_on(async { take(&client, "job").await.release().await }).expect("in time");
    });
}

#[test]
fn advised_url_of_primary_and_standby_grants_locks() {
    let primary = server();
    let standby = primary.standby();
    let hosts = [&standby, &primary].map(|server| server.dir().display().to_string());
    let hosts = hosts.map(|host| host.replace('/', "%2F"));
    let url = |hosts: &str| format!("postgres://postgres@{hosts}/postgres");
    let one_each = patient(hosts.iter().map(|host| url(host)), LONG);
    let error = one_each.validate().unwrap_err();
    assert!(error.remedy().contains("belong in one URL"), "{error}");
    let client = open(patient([url(&hosts.join(","))], LONG));
    drop(block_on(take(&client, "job")));
}

#[test]
fn advised_parameter_takes_an_unencoded_password() {
    let (server, password) = (Postgres::on_tcp(), "q3/8k+x1c=");
    server.psql(quorumlock::POSTGRES_TABLE);
    server.psql(&format!(
        "SET synchronous_commit = on; CREATE USER app SUPERUSER PASSWORD '{password}'"
    ));
    let rules = "local all all trust\nhost all all all md5\n";
    std::fs::write(server.dir().join("data/pg_hba.conf"), rules).expect("a file");
    server.restart();
    let place = format!("127.0.0.1:{}/postgres", server.port());
    let in_login = patient([format!("postgres://app:{password}@{place}")], LONG);
    let error = in_login.validate().unwrap_err().to_string();
    assert!(
        error.contains("?password=") && !error.contains("8k"),
        "{error}"
    );
    let url = format!("postgres://app@{place}?password={password}");
    drop(block_on(take(&open(patient([url], LONG)), "job")));
}

/// The URL lists two hosts. The first is made read-only, then paused, then killed, and each time a new client must take
/// its lock on the second.
#[test]
fn failover_uses_the_next_host_of_the_url() {
    let (first, second) = (server(), server());
    let hosts = [&first, &second].map(|server| server.dir().display().to_string());
    let hosts = hosts.join(",").replace('/', "%2F");
    let url = format!("postgres://postgres@{hosts}/postgres");
    let on_second = async |why: &str| {
        let client = open(patient([url.clone()], 4 * TTL));
        let guard = client.lock(why).wait(LONG).acquire().await;
        let guard = guard.unwrap_or_else(|error| panic!("{why}: {error}"));
        let name = format!(
            "SELECT count(*) FROM quorumlock_lease WHERE name = '{}'",
            key(why)
        );
        assert_eq!(second.psql(&name), "1", "{why}");
        drop(guard);
    };
    block_on(async {
        first.psql("ALTER SYSTEM SET default_transaction_read_only = on");
        first.psql("SELECT pg_reload_conf()");
        assert!(eventually(LONG, || first
            .psql("SHOW transaction_read_only")
            == "on"));
        on_second("a standby").await;
        first.pause();
        on_second("hangs").await;
        first.kill();
        on_second("gone").await;
    });
}

/// Simulates a failover to a standby that lacks the latest grants. The next extension must report the lock as lost,
/// even though no rival has taken it.
#[test]
fn extension_detects_a_lock_lost_in_failover() {
    let server = server();
    let client = open(patient([server.url("postgres")], LONG));
    block_on(async {
        let guard = take(&client, "job").await;
        server.restart();
        server.psql("UPDATE quorumlock_lease SET until = 'epoch'");
        soon(async || client.lock("other").try_acquire().await.is_ok()).await;
        let refused = guard.extend().await.unwrap_err();
        let deleted = matches!(refused, ExtendError::Lost(Loss::Deleted));
        assert!(deleted, "{refused}");
        assert!(!guard.is_held());
    });
}

/// The holder's sessions are terminated repeatedly, as by an operator or a server-side timeout. The lock must stay
/// held.
#[test]
fn lock_survives_terminated_sessions() {
    let server = server();
    let client = open(patient([server.url("postgres")], 3 * TTL));
    block_on(async {
        let guard = take(&client, "job").await;
        let end = Instant::now() + 4 * TTL;
        while Instant::now() < end {
            server.psql(
                "SELECT pg_terminate_backend(pid) FROM pg_stat_activity \
                 WHERE application_name = 'quorumlock'",
            );
            tokio::time::sleep(TTL / 2).await;
        }
        assert!(guard.is_held(), "{:?}", guard.loss());
        guard.release().await.expect("in time");
    });
}

/// A waiter gets the lock once the server has a free connection slot again.
#[test]
fn acquire_waits_out_the_connection_limit() {
    let server = server();
    server.psql("CREATE USER locker CONNECTION LIMIT 0; GRANT ALL ON quorumlock_lease TO locker");
    let url = server
        .url("postgres")
        .replace("user=postgres", "user=locker");
    block_on(async {
        let client = open(patient([url], TTL));
        let refused = client.lock("job").try_acquire().await.unwrap_err();
        assert_eq!(kind(&refused), Some(FaultKind::ServerError), "{refused}");
        let lock = client.lock("job").wait(LONG);
        let waiter = tokio::spawn(async move { lock.acquire().await.map(drop) });
        tokio::time::sleep(TTL).await;
        server.psql("ALTER USER locker CONNECTION LIMIT 10");
        waiter.await.expect("no panic").expect("its turn");
    });
}

/// The primary becomes read-only while a client is connected, as happens on a managed service before a failover. A
/// waiter must get its lock once writes are allowed again, and a held lock must survive.
#[test]
fn acquire_waits_out_a_read_only_period() {
    let server = server();
    let read_only = |on: &str| {
        server.psql(&format!(
            "ALTER SYSTEM SET default_transaction_read_only = {on}"
        ));
        server.psql("SELECT pg_reload_conf()");
        assert!(eventually(LONG, || server
            .psql("SHOW transaction_read_only")
            == on));
    };
    block_on(async {
        let client = open(patient([server.url("postgres")], 4 * TTL));
        let guard = take(&client, "held").await;
        read_only("on");
        let refused = client.lock("job").try_acquire().await.unwrap_err();
        assert_eq!(kind(&refused), Some(FaultKind::NotServing), "{refused}");
        let report = open(patient([server.url("postgres")], TTL)).check().await;
        assert!(report.votes == 0 && !report.good, "{report}");
        let lock = client.lock("patient").wait(LONG);
        let waiter = tokio::spawn(async move { lock.acquire().await.map(drop) });
        tokio::time::sleep(TTL).await;
        read_only("off");
        waiter.await.expect("no panic").expect("its turn");
        soon(async || client.lock("job").try_acquire().await.is_ok()).await;
        assert!(guard.is_held(), "{:?}", guard.loss());
        guard.release().await.expect("in time");
    });
}

/// Released locks must stay free when the server's clock is set back by an hour. The test simulates that step by moving
/// all expiry times an hour ahead.
#[test]
fn free_lock_stays_free_when_the_clock_steps_back() {
    let server = server();
    let [client, other] = [(); 2].map(|()| open(patient([server.url("postgres")], LONG)));
    block_on(async {
        let _lost = take(&other, "forced").await;
        assert!(client.force_release("forced").await.is_ok());
        let held = take(&client, "held").await;
        take(&client, "free")
            .await
            .release()
            .await
            .expect("in time");
        server.psql("UPDATE quorumlock_lease SET until = until + interval '1 hour'");
        let free = async |name: &str| client.lock(name).try_acquire().await.is_ok();
        soon(async || free("free").await).await;
        soon(async || free("forced").await).await;
        held.extend().await.expect("still held");
        held.release().await.expect("in time");
        soon(async || free("held").await).await;
    });
}

#[test]
fn unusual_credentials_work_and_stay_secret() {
    let server = server();
    let [user, password] = ODD;
    server.psql(&format!(
        "SET synchronous_commit = on; CREATE USER \"{user}\" PASSWORD '{password}';
         GRANT ALL ON quorumlock_lease TO \"{user}\""
    ));
    let rules = "local all postgres trust\nlocal all all scram-sha-256\n";
    std::fs::write(server.dir().join("data/pg_hba.conf"), rules).expect("a file");
    server.restart();
    let place = encoded(&server.dir().display().to_string());
    let client = |password: &str| {
        let (user, password) = (encoded(user), encoded(password));
        let url = format!("postgres://{user}:{password}@{place}/postgres");
        open(patient([url], 4 * TTL))
    };
    block_on(async {
        drop(take(&client(password), "job").await);
        let wrong = client(&password.repeat(2));
        let refused = wrong.lock("job").acquire().await.unwrap_err();
        assert_eq!(kind(&refused), Some(FaultKind::Auth), "{refused}");
        let said = format!("{refused} {refused:?} {}", wrong.check().await);
        assert!(
            !said.contains(password) && !said.contains(&encoded(password)),
            "{said}"
        );
    });
}

/// PostgreSQL serializes all commits that contain a `NOTIFY`. Another application's commit with a `NOTIFY` hangs, and a
/// release that has a waiter to notify must still complete.
#[test]
fn release_works_while_notify_is_blocked() {
    let server = server();
    server.psql("CREATE TABLE theirs (number int)");
    let client = |ttl| open(patient([server.url("postgres")], ttl));
    block_on(async {
        let (here, there) = (client(LONG), client(LONG / 5));
        let guard = take(&here, "job").await;
        let lock = there.lock("job").wait(LONG);
        let waiter = tokio::spawn(async move { lock.acquire().await.map(drop) });
        let wanted = "SELECT count(*) FROM quorumlock_lease WHERE wanted";
        soon(async || server.psql(wanted) == "1").await;
        stall_commits(&server, true);
        let connected = tokio_postgres::connect(&server.config("postgres"), NoTls).await;
        let (stranger, connection) = connected.expect("a connection");
        tokio::spawn(connection);
        // Repeats until a commit hangs, because the server takes a moment to apply the standby setting.
        tokio::spawn(async move {
            let note = "SET synchronous_commit = on; INSERT INTO theirs VALUES (1); NOTIFY theirs";
            while stranger.batch_execute(note).await.is_ok() {}
        });
        let hangs = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
        soon(async || server.psql(hangs) == "1").await;
        guard.release().await.expect("in time");
        // Let commits continue, because the waiter's grant would wait for the standby too. The waiter polls, so it
        // finds the lock free long before the lease would have expired.
        stall_commits(&server, false);
        waiter.await.expect("no panic").expect("its turn");
    });
}

/// A waiter sets the row's `wanted` column to request a notification of the release. If the column stayed set after the
/// last waiter has left, the holder would notify only itself, and yield its turn to a waiter that no longer exists.
#[test]
fn waiter_flag_of_the_lock_row_clears_after_the_last_waiter_leaves() {
    let server = server();
    let client = || open(patient([server.url("postgres")], LONG));
    block_on(async {
        let (here, there) = (client(), client());
        let guard = take(&here, "job").await;
        let waits = there.lock("job").wait(TTL / 2).acquire().await;
        waits.expect_err("somebody has it");
        there.close().await.expect("nothing is held");
        guard.release().await.expect("in time");
        for round in 0..5 {
            let guard = take(&here, "job").await;
            let marked = server.psql("SELECT count(*) FROM quorumlock_lease WHERE wanted");
            assert_eq!(marked, "0", "round {round}");
            guard.release().await.expect("in time");
        }
    });
}

/// The lease table is locked for a long time, as when `VACUUM FULL` waits behind a dump. A server process that waits
/// for a table lock does not notice that its client has disconnected, so the client's retries must not each leave one
/// behind.
#[test]
fn locked_table_does_not_pile_up_connections() {
    let server = server();
    std::thread::scope(|scope| {
        let lock = "BEGIN; LOCK TABLE quorumlock_lease; SELECT pg_sleep(8); COMMIT";
        scope.spawn(|| server.psql(lock));
        let waits = "SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock'";
        let locked = "SELECT count(*) FROM pg_locks WHERE mode = 'AccessExclusiveLock' AND granted";
        assert!(eventually(LONG, || server.psql(locked) != "0"));
        let client = open(patient([server.url("postgres")], LONG));
        let taken = block_on(client.lock("job").wait(6 * TTL).acquire());
        taken.expect_err("no connection is ready");
        let count = server.psql(waits);
        assert!(count.parse::<u32>().expect("a number") <= 2, "{count} wait");
    });
}
