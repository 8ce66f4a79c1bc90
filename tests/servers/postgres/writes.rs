//! Labels and records that share a statement, beside locked rows and bad values.

use std::time::Duration;

use futures::future::{join, join_all};
use support::Postgres;
use support::helpers::*;

use super::application::{ask, connect};
use super::commits;
use super::faults::server;
use crate::contract::fixture::soon;

/// A lease that does not end during a test.
const LONG: Duration = Duration::from_secs(60);
const LOCKS: usize = 60;

/// Takes the locks, runs `obstacle` in another session, and then labels all locks at once, with `odd_text` for number 7.
/// Returns the numbers of the locks whose label was not confirmed, and the number of commits.
fn label_all(obstacle: &str, odd_text: &str) -> (Vec<usize>, usize) {
    let server = server();
    commits::count(&server);
    let client = open(patient([server.url("postgres")], LONG));
    block_on(async {
        let acquire = async |number| take(&client, &format!("tenant/{number}")).await;
        let guards = join_all((0..LOCKS).map(acquire)).await;
        let labels = join_all(
            guards
                .iter()
                .map(async |guard| client.label(guard).await.unwrap()),
        )
        .await;
        let other = connect(&server.config("postgres")).await.unwrap();
        other.batch_execute(obstacle).await.unwrap();
        commits::take(&server);
        let write =
            |number: usize| labels[number].write(if number == 7 { odd_text } else { "text" });
        let confirmed = join_all((0..LOCKS).map(write)).await;
        let failed = Vec::from_iter((0..LOCKS).filter(|&number| confirmed[number] == 0));
        let stored = server.psql("SELECT count(*) FROM quorumlock_lease WHERE label = 'text'");
        assert_eq!(stored, (LOCKS - failed.len()).to_string());
        (failed, commits::take(&server))
    })
}

#[test]
fn locked_rows_fail_only_their_own_labels() {
    let lock = "BEGIN; SELECT FROM quorumlock_lease WHERE name LIKE '%0}' FOR UPDATE";
    let (failed, commits) = label_all(lock, "text");
    assert_eq!(failed, [0, 10, 20, 30, 40, 50]);
    assert!(commits < LOCKS / 2, "{commits}");
}

#[test]
fn nul_fails_only_its_own_label() {
    let (failed, commits) = label_all("", "a\0b");
    assert_eq!(failed, [7]);
    assert!(commits < LOCKS / 2, "{commits}");
}

#[test]
fn refused_row_fails_only_its_own_label() {
    let refuse = "ALTER TABLE quorumlock_lease ADD CHECK (label <> 'odd')";
    assert_eq!(label_all(refuse, "odd").0, [7]);
}

#[test]
fn lock_of_another_owner_gets_no_label() {
    let take_over = "UPDATE quorumlock_lease SET owner = 'other' WHERE name LIKE '%/7}'";
    assert_eq!(label_all(take_over, "text").0, [7]);
}

#[test]
fn one_of_many_forced_releases_finds_the_holder() {
    let server = server();
    let client = open(patient([server.url("postgres")], LONG));
    block_on(async {
        let _guard = take(&client, "job").await;
        let force = async |_| client.force_release("job").await.unwrap().deleted;
        // The check keeps the connection busy, so that the releases share a batch.
        let (_, deleted) = join(client.check(), join_all((0..20).map(force))).await;
        assert_eq!(deleted.iter().sum::<usize>(), 1);
    });
}

/// Runs the statement that writes records for the locks `a`, `b` and `c`, without a `lock_timeout` that could end a
/// deadlock. Returns `is_held` and `is_skipped` for each.
async fn write_records(server: &Postgres) -> Vec<(bool, bool)> {
    let statement = concat!(
        include_str!("../../../src/store/postgres/sql/lock_rows.sql"),
        include_str!("../../../src/store/postgres/sql/write_record.sql"),
    );
    let keys = ["a", "b", "c"].map(str::as_bytes).to_vec();
    let records = ["a:done", "b:done", "c:done"].map(str::as_bytes).to_vec();
    let (owners, values, millis) = (vec!["us"; 3], vec!["mark"; 3], vec![None::<f64>; 3]);
    let session = connect(&server.config("postgres")).await.unwrap();
    let rows = session
        .query(
            statement,
            &[&keys, &owners, &records, &values, &millis, &vec![false; 3]],
        )
        .await;
    Vec::from_iter(rows.unwrap().iter().map(|row| (row.get(0), row.get(1))))
}

/// The rival stands for a batch of any release, which may lock the rows in any order.
#[test]
fn statement_never_waits_while_it_holds_a_row() {
    let server = server();
    server.psql(
        "INSERT INTO quorumlock_lease SELECT sha256(name), name, 'us', 'infinity', 1
         FROM unnest('{a,b,c}'::bytea[]) AS name",
    );
    let marks = || {
        server.psql("SELECT string_agg(encode(name, 'escape'), ' ' ORDER BY name) FROM quorumlock_lease WHERE owner = ''")
    };
    block_on(async {
        let rival = connect(&server.config("postgres")).await.unwrap();
        let take_over = "BEGIN; UPDATE quorumlock_lease SET owner = 'rival' WHERE name = 'a'";
        ask(&rival, take_over).await.unwrap();
        let lock_the_rest = async {
            let waits = "SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock'";
            soon(async || server.psql(waits) == "1").await;
            ask(
                &rival,
                "SELECT 1 FROM quorumlock_lease FOR UPDATE NOWAIT; COMMIT",
            )
            .await
            .unwrap();
        };
        let (rows, ()) = tokio::join!(write_records(&server), lock_the_rest);
        assert_eq!(rows, [(false, false), (true, false), (true, false)]);
        assert_eq!(marks(), "b:done c:done");

        let lock_last = "BEGIN; SELECT 1 FROM quorumlock_lease WHERE name = 'c' FOR UPDATE";
        ask(&rival, lock_last).await.unwrap();
        let rows = tokio::time::timeout(LONG, write_records(&server)).await;
        assert_eq!(
            rows.expect("no wait"),
            [(false, false), (true, false), (false, true)]
        );
    });
}

/// The first label's commit ends the session that has locked the other rows, so the statement has skipped them.
#[test]
fn skipped_rows_share_the_next_attempt() {
    let server = server();
    commits::count(&server);
    let client = open(patient([server.url("postgres")], LONG));
    block_on(async {
        let names = (0..LOCKS).map(|number| format!("tenant/{number:02}"));
        let guard = client.lock_all(names).acquire().await.unwrap();
        let label = client.label(&guard).await.unwrap();
        let rival = connect(&server.config("postgres")).await.unwrap();
        let pid = ask(&rival, "SELECT pg_backend_pid()").await.unwrap();
        server.psql(&format!(
            "CREATE FUNCTION end_rival() RETURNS trigger LANGUAGE plpgsql SET lock_timeout = 0 AS $$ BEGIN
                 PERFORM pg_terminate_backend(pid) FROM pg_stat_activity WHERE pid = {pid};
                 PERFORM FROM quorumlock_lease FOR UPDATE;
                 RETURN NULL;
             END $$;
             CREATE TRIGGER end_rival AFTER UPDATE ON quorumlock_lease FOR EACH ROW
             WHEN (NEW.label = 'text' AND NEW.name LIKE '%/00}}') EXECUTE FUNCTION end_rival()"
        ));
        let lock = "BEGIN; SELECT 1 FROM quorumlock_lease WHERE name NOT LIKE '%/00}' FOR UPDATE";
        ask(&rival, lock).await.unwrap();
        commits::take(&server);
        assert_eq!(label.write("text").await, 1);
        assert_eq!(commits::take(&server), 2);
    });
}
