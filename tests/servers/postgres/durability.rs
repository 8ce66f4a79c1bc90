//! A confirmed grant, extension, label or record survives a crash of PostgreSQL, whatever the server's settings.

use std::cell::RefCell;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use quorumlock::AcquireError;

use super::application::{ask, connect};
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

/// Runs `statement` while a rival changes the row `raced`, and returns whether its commit then waits for the standby.
/// It runs in a session of its own, because the client's `lock_timeout` would make the order of events uncertain.
async fn waits_after_race(
    server: &Postgres,
    statement: &str,
    arguments: &str,
    until: &str,
) -> bool {
    server.psql(&format!(
        "TRUNCATE quorumlock_lease;
         INSERT INTO quorumlock_lease (id, name, owner, until, token, label)
         SELECT sha256(name), name, '', '{until}', 1, '7:100' FROM unnest('{{raced,raced:queue,used}}'::bytea[]) AS name"
    ));
    let rival = connect(&server.config("postgres")).await.unwrap();
    let win = "BEGIN; UPDATE quorumlock_lease SET until = 'infinity', wanted = true, label = NULL
               WHERE name LIKE 'raced%'";
    ask(&rival, win).await.unwrap();
    let loser = connect(&server.config("postgres")).await.unwrap();
    let sql = format!("PREPARE tested AS {statement}; EXECUTE tested({arguments})");
    let call = tokio::spawn(async move { ask(&loser, &sql).await });
    let blocked = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'transactionid'";
    soon(async || call.is_finished() || server.psql(blocked) == "1").await;
    ask(&rival, "COMMIT").await.unwrap();
    let cancel = "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
    let mut waits = false;
    soon(async || {
        waits = server.psql(cancel) == "t";
        waits || call.is_finished()
    })
    .await;
    call.await.unwrap().unwrap();
    waits
}

/// The loser of a race keeps the row locked until its commit ends. If that commit waited, the other losers and the
/// winner's release would exceed their lock timeout.
#[test]
fn loser_waits_for_the_standby_only_if_it_grants_another_lock() {
    let server = super::faults::server();
    reload(&server, "synchronous_standby_names", "absent");
    server.psql("CHECKPOINT");
    let grant = include_str!("../../../src/store/postgres/sql/grant.sql");
    let notify = include_str!("../../../src/store/postgres/sql/request_notification.sql");
    let leave = include_str!("../../../src/store/postgres/sql/queue_leave.sql");
    block_on(async {
        for keys in ["raced,used", "used,raced", "raced,new", "new,raced"] {
            let arguments = format!("'{{{keys}}}', '{{a,b}}', '{{9,9}}', '{{0,0}}', '{{0,0}}'");
            assert!(
                waits_after_race(&server, grant, &arguments, "epoch").await,
                "{keys}"
            );
        }
        let mut waits = Vec::new();
        for (statement, arguments, until) in [
            (grant, "'{raced}', '{a}', '{9}', '{0}', '{0}'", "epoch"),
            (notify, "'raced'", "infinity"),
            (leave, "'{raced}', '7'", "infinity"),
        ] {
            // In both loops, the session's own setting is the opposite of the expected one.
            let statement = format!("{statement}; SET synchronous_commit = on");
            waits.push(waits_after_race(&server, &statement, arguments, until).await);
        }
        assert_eq!(waits, [false; 3]);
    });
}

/// Batches mix grants with refusals. A later durable commit would hide a lost one, so each crash follows only one kind
/// of grant: that of used names, or that of new ones.
#[support::tier(full, "recovers from ten crashes with fsync on")]
#[tokio::test]
async fn grants_of_racing_clients_survive_crashes() {
    let server = Arc::new(super::faults::server());
    reload(&server, "fsync", "on");
    reload(&server, "wal_writer_delay", "10s");
    server.psql("CHECKPOINT");
    for crash in 0..10 {
        let clients = [(); 4].map(|()| open(patient([server.url("postgres")], LONG)));
        let holder = open(patient([server.url("postgres")], LONG));
        let busy = format!("busy-{crash}");
        let _held = take(&holder, &busy).await;
        let confirmed = RefCell::new(Vec::new());
        let race = async |client: &quorumlock::Client| {
            for round in 0..u64::MAX {
                let names = (0..4).map(|lock| format!("{crash}-{}-{lock}", round * (crash % 2)));
                join_all(names.chain([busy.clone()]).map(async |name| {
                    if let Ok(guard) = client.lock(&name).try_acquire().await {
                        let token = u64::from(guard.fencing_token());
                        confirmed.borrow_mut().push((key(&name), token));
                    }
                }))
                .await;
                tokio::task::yield_now().await;
            }
        };
        let kill = async {
            soon(async || confirmed.borrow().len() >= 50).await;
            let server = Arc::clone(&server);
            tokio::task::spawn_blocking(move || server.kill()).await
        };
        tokio::select! {
            _ = join_all(clients.iter().map(race)) => unreachable!(),
            killed = kill => killed.unwrap(),
        }
        server.restart();
        let rows = server.psql("SELECT encode(name, 'escape'), token FROM quorumlock_lease");
        let stored: HashMap<_, _> = rows.lines().filter_map(|row| row.split_once('|')).collect();
        for (key, token) in confirmed.take() {
            let kept: u64 = stored.get(&*key).map_or(0, |token| token.parse().unwrap());
            assert!(
                kept >= token,
                "crash {crash} left {kept} of {token} for {key}"
            );
        }
    }
}
