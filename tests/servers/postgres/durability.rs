//! A confirmed grant, extension, label or record survives a crash of PostgreSQL, whatever the server's settings.

use std::time::Duration;

use futures::future::join_all;
use quorumlock::AcquireError;

use crate::contract::fixture::soon;
use support::helpers::*;
use support::*;

/// A lease that does not end during a test.
const LONG: Duration = Duration::from_secs(30);

pub fn reload(server: &Postgres, setting: &str, value: &str) {
    server.psql(&format!("ALTER SYSTEM SET {setting} = '{value}'"));
    server.psql("SELECT pg_reload_conf()");
    let applied = || server.psql(&format!("SHOW {setting}")) == value;
    assert!(eventually(LONG, applied), "{setting} is not {value}");
}

#[test]
fn leases_survive_a_crash_with_asynchronous_commit() {
    let server = Postgres::on_tcp();
    let proxy = Proxy::in_front_of(server.port());
    // A holder that sees the restart extends at once, which would hide a lost extension.
    let crash = || {
        proxy.refuse();
        server.restart();
    };
    // The WAL writer would otherwise flush an asynchronous commit within 600 ms.
    reload(&server, "wal_writer_delay", "10s");
    reload(&server, "synchronous_commit", "on");
    server.psql(quorumlock::POSTGRES_TABLE);
    let url = |port| format!("postgres://postgres@127.0.0.1:{port}/postgres");
    let client = |port| open(patient([url(port)], LONG));
    let ends = || server.psql("SELECT until FROM quorumlock_lease WHERE name LIKE '%{job}'");
    block_on(async {
        let holder = client(proxy.port());
        let _connected = take(&holder, "other").await;
        reload(&server, "synchronous_commit", "off");
        let lock = holder.lock("job").auto_extend(false);
        let guard = lock.acquire().await.expect("a free lock");
        crash();
        let rival = client(server.port());
        let refused = rival.lock("job").try_acquire().await.unwrap_err();
        assert!(matches!(refused, AcquireError::Contended(_)), "{refused}");

        reload(&server, "synchronous_commit", "on");
        proxy.reopen();
        soon(async || guard.extend().await.is_ok()).await;
        reload(&server, "synchronous_commit", "off");
        guard.extend().await.expect("still held");
        let extended = ends();
        crash();
        assert_eq!(ends(), extended);
    });
}

/// Each kind of write is the last before a crash, because any synchronous commit makes the earlier ones durable too.
#[test]
fn records_survive_a_crash_with_asynchronous_commit() {
    let server = Postgres::start();
    reload(&server, "wal_writer_delay", "10s");
    server.psql(quorumlock::POSTGRES_TABLE);
    let client = || open(patient([server.url("postgres")], LONG));
    let rows_after_crash = |condition: &str| {
        server.restart();
        server.psql(&format!(
            "SELECT count(*) FROM quorumlock_lease WHERE {condition}"
        ))
    };
    let marks = "name LIKE '%:done' AND until > now()";
    block_on(async {
        let host = client();
        let job = async |number| {
            let job = host.lock(format!("job {number}")).once_per(100 * LONG);
            job.run(async |_held| Ok::<_, ()>(()))
                .await
                .unwrap()
                .unwrap();
        };
        join_all((0..50).map(job)).await;
        assert_eq!(rows_after_crash(marks), "50");

        // The crash may have lost the releases.
        server.psql("UPDATE quorumlock_lease SET until = 'epoch' WHERE owner <> ''");
        client().forget_mark("job 0").await.unwrap();
        assert_eq!(rows_after_crash(marks), "49");

        // A set has no leader record, which would follow its labels.
        let set = client().lock_all(["a", "b"]).label("ours");
        let _guard = set.acquire().await.unwrap();
        assert_eq!(rows_after_crash("label = 'ours'"), "2");
    });
}

/// A grant's commit waits for a synchronous standby, and that wait is cancelled. The server reports the commit as a
/// success with a warning, but the client must not count it as a grant.
#[test]
fn acquire_fails_if_its_wait_for_the_standby_is_cancelled() {
    let server = super::faults::server();
    server.psql("ALTER ROLE postgres SET synchronous_commit = local");
    reload(&server, "synchronous_standby_names", "absent");
    // Sessions learn of the new setting through the checkpointer process, so wait for a checkpoint.
    server.psql("CHECKPOINT");
    let client = open(patient([server.url("postgres")], LONG));
    block_on(async {
        let lock = client.lock("job");
        let grant = tokio::spawn(async move { lock.try_acquire().await.map(drop) });
        let cancel =
            "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
        soon(async || server.psql(cancel) == "t").await;
        let refused = grant.await.expect("no panic").unwrap_err();
        assert!(matches!(refused, AcquireError::Unavailable(_)), "{refused}");
    });
}
