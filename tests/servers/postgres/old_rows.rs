//! Clients delete the rows that nobody needs, in proportion to the rows that they create.

use std::time::{Duration, UNIX_EPOCH};

use futures::future::join_all;
use quorumlock::Client;
use quorumlock::admin::Severity;
use support::helpers::*;
use support::*;

use super::application::{SESSION_STATE, ask, connect};
use super::faults::server;
use crate::contract::fixture::{TTL, soon};

/// A generous limit for waits that should end much sooner.
const PLENTY: Duration = Duration::from_secs(60);

/// Makes all tokens, and the last entry into each queue, two days older.
const AGE: &str =
    "UPDATE quorumlock_lease SET token = greatest(0, token - 2 * 86400 * 1048576::bigint),
    until = CASE WHEN name LIKE '%:queue' THEN until - interval '2 days' ELSE until END";

fn client(url: &str) -> Client {
    open(patient([url.to_owned()], 30 * TTL).wait(PLENTY))
}

/// Adds the rows that locks on `old/1` to `old/<count>` have left two days ago.
fn add_old_rows(server: &Postgres, count: usize) {
    server.psql(&format!(
        "INSERT INTO quorumlock_lease (id, name, owner, until, token)
         SELECT sha256(name), name, repeat('a', 40), 'epoch',
                floor(extract(epoch FROM now() - interval '2 days'))::bigint * 1048576
         FROM generate_series(1, {count}) AS n, convert_to('quorumlock:{{old/' || n || '}}', 'utf8') AS name"
    ));
}

/// The number of rows whose names contain `part`.
fn rows(server: &Postgres, part: &str) -> usize {
    let count = format!("SELECT count(*) FROM quorumlock_lease WHERE name LIKE '%{part}%'");
    server.psql(&count).parse().expect("a number")
}

/// The number of sweeps that a server with `log_statement = 'all'` has received.
fn sweeps(server: &Postgres) -> usize {
    server.log().matches("DELETE FROM quorumlock_lease").count()
}

fn log_statements(server: &Postgres) {
    server.psql("ALTER DATABASE postgres SET log_statement = 'all'");
}

/// Takes and releases the locks `new/<batch>/0` and so on, all at once.
async fn use_names(client: &Client, batch: usize, count: usize) {
    let lock = |number| client.lock(format!("new/{batch}/{number}"));
    for outcome in
        join_all((0..count).map(async |number| lock(number).run(async |_held| ()).await)).await
    {
        outcome.expect("a free lock");
    }
}

/// Uses new names until no row with `part` in its name is left. Returns how many names that took.
async fn sweep_away(server: &Postgres, client: &Client, part: &str) -> usize {
    for batch in 0..100 {
        use_names(client, batch, 100).await;
        if rows(server, part) == 0 {
            return 100 * (batch + 1);
        }
    }
    panic!("{} rows of {part} are left", rows(server, part));
}

/// Runs `body` for each deleted row.
fn on_delete(server: &Postgres, body: &str) {
    server.psql(&format!(
        "CREATE FUNCTION deleting() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN {body}; RETURN OLD; END $$;
         CREATE TRIGGER deleting BEFORE DELETE ON quorumlock_lease FOR EACH ROW EXECUTE FUNCTION deleting()"
    ));
}

/// A second client keeps changing rows that the sweeps sample, which stricter levels answer with an error.
#[test]
fn old_rows_are_deleted_under_every_isolation_level() {
    let server = server();
    for level in ["read committed", "repeatable read", "serializable"] {
        server.psql(&format!(
            "TRUNCATE quorumlock_lease; ALTER DATABASE postgres SET default_transaction_isolation = '{level}'"
        ));
        add_old_rows(&server, 1000);
        let [sweeper, returning] = [(); 2].map(|()| client(&server.url("postgres")));
        block_on(async {
            let tries = tokio::spawn(async move {
                returning.ready().await.expect("a connection");
                for user in 1..=100 {
                    let outcome = returning.lock(format!("old/{user}")).try_acquire().await;
                    assert!(!outcome.is_err_and(|error| error.is_contended()));
                }
            });
            for batch in 0..15 {
                use_names(&sweeper, batch, 100).await;
            }
            tries.await.expect("no free lock was refused");
        });
        assert!(rows(&server, "{old/") < 500, "{level}");
        assert_eq!(rows(&server, "{new/"), 1500);
    }
    assert!(!server.log().contains("serialize"), "{}", server.log());
}

#[test]
fn short_lived_clients_shrink_the_table() {
    let server = server();
    add_old_rows(&server, 1000);
    for order in 0..20 {
        let client = client(&server.url("postgres"));
        block_on(use_names(&client, order, 1));
        block_on(client.close()).expect("nothing is held");
    }
    let left = rows(&server, "");
    assert!((820..1000).contains(&left), "{left} rows");
}

#[test]
fn sweeps_are_small_and_in_proportion() {
    let server = server();
    add_old_rows(&server, 5000);
    server.psql("CREATE TABLE deletions (transaction bigint DEFAULT txid_current())");
    on_delete(&server, "INSERT INTO deletions DEFAULT VALUES");
    let client = client(&server.url("postgres"));
    block_on(use_names(&client, 0, 1000));
    let largest = "SELECT count(*) FROM deletions GROUP BY transaction ORDER BY 1 DESC LIMIT 1";
    assert!(server.psql(largest).parse::<usize>().unwrap() <= 320);
    assert!(rows(&server, "{old/") >= 5000 - 1600);
}

/// A client that was suspended for 30 hours proposes its old time. Larger tokens may have been deleted since.
#[test]
fn stale_proposal_is_replaced_by_the_servers_time() {
    let server = server();
    drop(block_on(take(&client(&server.url("postgres")), "table")));
    let grant = include_str!("../../../src/store/postgres/sql/grant.sql");
    let token_of = |time: &str| format!("floor(extract(epoch FROM {time}))::bigint * 1048576");
    let stale = token_of("now() - interval '30 hours'");
    server.psql(&format!(
        "PREPARE take AS {grant}; EXECUTE take('{{stale}}', '{{owner}}', '{{1000}}', ARRAY[{stale}], '{{0}}')"
    ));
    let recent = token_of("now() - interval '1 minute'");
    let is_recent = format!("SELECT token > {recent} FROM quorumlock_lease WHERE name = 'stale'");
    assert_eq!(server.psql(&is_recent), "t");
}

#[test]
fn needed_rows_stay_and_tokens_grow() {
    let server = server();
    let url = server.url("postgres");
    let (holder, sweeper) = (client(&url), client(&url));
    let runs = async |name, expiry| {
        let job = holder
            .lock(name)
            .once_for(UNIX_EPOCH + TTL)
            .expire_after(expiry);
        job.run(async |_held| Ok::<_, ()>(())).await.unwrap() == Ok(Some(()))
    };
    block_on(async {
        let held = take(&holder, "held").await;
        let ticket = take(&holder, "seat").await.detach().await.unwrap();
        assert!(runs("report", 100 * PLENTY).await && runs("gone/job", MS).await);
        let former = holder
            .lock("gone/lock")
            .run(async |held| held.fencing_token())
            .await;
        // The sweeping client's own entry is alone in one queue, since its advisory lock does not refuse itself.
        let _other = take(&holder, "other").await;
        let (mut waiters, standby) = (Vec::new(), client(&url));
        for (client, name) in [(&standby, "held"), (&sweeper, "other")] {
            let lock = client.lock(name);
            waiters.push(tokio::spawn(async move { lock.acquire().await }));
            soon(async || holder.status(name).await.unwrap().waiting == Some(1)).await;
        }
        // A dead client's queue, and the entry of a live client for a lock that has just been released.
        server.psql(
            "INSERT INTO quorumlock_lease (id, name, owner, until, token, label)
             SELECT sha256(new.name), new.name, new.owner, new.until, 0, new.label
             FROM quorumlock_lease AS live, LATERAL (VALUES
                 ('quorumlock:{gone/dead}:queue'::bytea, '', now(), '123456789012345678:300'),
                 ('quorumlock:{awaited}:queue', '', now(), live.label),
                 ('quorumlock:{awaited}', repeat('a', 40), '1970-01-01 00:00:01Z', NULL)
             ) AS new (name, owner, until, label)
             WHERE live.name = 'quorumlock:{held}:queue'",
        );
        server.psql(AGE);
        take(&holder, "recent").await.release().await.unwrap();

        sweep_away(&server, &sweeper, "{gone/").await;
        assert_eq!(
            (rows(&server, "{recent}"), rows(&server, "{awaited}")),
            (1, 2)
        );
        assert_eq!((rows(&server, "{held}"), rows(&server, "{other}")), (2, 2));
        assert_eq!(rows(&server, "{seat}"), 2);
        assert!(!runs("report", 100 * PLENTY).await);
        assert!(holder.status("seat").await.unwrap().state.is_held());
        drop(ticket);
        assert!(take(&holder, "gone/lock").await.fencing_token() > former.unwrap());
        held.release().await.expect("it was held to the end");
        drop(waiters.remove(0).await.unwrap().expect("its turn"));
    });
}

/// The grant sees the row, waits for its deletion, and then finds nothing to update.
#[test]
fn try_succeeds_while_its_row_is_deleted() {
    let server = server();
    let client = client(&server.url("postgres"));
    add_old_rows(&server, 5);
    block_on(async {
        let sweeper = connect(&server.url("postgres")).await.expect("a login");
        let mut granted = 0;
        client.ready().await.expect("a connection");
        for user in 1..=5 {
            let delete = format!(
                "BEGIN; DELETE FROM quorumlock_lease WHERE name = 'quorumlock:{{old/{user}}}'"
            );
            sweeper.batch_execute(&delete).await.unwrap();
            let commit = "DO $$ BEGIN FOR i IN 1..2000 LOOP
                EXIT WHEN EXISTS (SELECT FROM pg_locks WHERE NOT granted); PERFORM pg_sleep(0.001);
                END LOOP; END $$; COMMIT";
            let lock = client.lock(format!("old/{user}"));
            match tokio::join!(lock.try_acquire(), sweeper.batch_execute(commit)).0 {
                Ok(_guard) => granted += 1,
                // On a busy machine, the commit can take longer than a grant waits.
                Err(error) => assert!(!error.is_contended(), "{error}"),
            }
        }
        assert!(granted > 0);
    });
}

#[test]
fn sweep_skips_a_locked_row() {
    let server = server();
    add_old_rows(&server, 20);
    block_on(async {
        let blocker = connect(&server.url("postgres")).await.expect("a login");
        let lock = "BEGIN; UPDATE quorumlock_lease SET name = 'locked' WHERE name LIKE '%old/1}'";
        blocker.batch_execute(lock).await.unwrap();
        sweep_away(&server, &client(&server.url("postgres")), "{old/__}").await;
        assert_eq!(rows(&server, "{old/1}"), 1);
    });
}

#[test]
fn failing_or_hanging_sweeps_fail_no_call() {
    for (body, logged) in [
        ("RAISE 'kept'", "kept"),
        ("PERFORM pg_sleep(600)", "statement timeout"),
    ] {
        let server = server();
        add_old_rows(&server, 1000);
        on_delete(&server, body);
        let pooler = PgBouncer::start(&server, "transaction", 1);
        for (batch, url) in [server.url("postgres"), pooler.url()].iter().enumerate() {
            let client = client(url);
            block_on(async {
                client.ready().await.expect("a connection");
                for order in 0..40 {
                    let guard = client.lock(format!("{batch}/{order}")).try_acquire().await;
                    guard
                        .expect("a free lock")
                        .release()
                        .await
                        .expect("in time");
                }
            });
        }
        assert!(
            server.log().contains(&format!("{logged}\n")),
            "{}",
            server.log()
        );
        assert_eq!(rows(&server, "{old/"), 1000);
    }
}

#[test]
fn sweeps_work_through_a_transaction_pooler() {
    let server = server();
    add_old_rows(&server, 100);
    server.psql("ALTER DATABASE postgres SET default_transaction_isolation = serializable");
    let pooler = PgBouncer::start(&server, "transaction", 1);
    block_on(async {
        sweep_away(&server, &client(&pooler.url()), "{old/").await;
        let application = connect(&pooler.url()).await.expect("a login");
        assert_eq!(
            ask(&application, SESSION_STATE).await.unwrap(),
            "serializable"
        );
    });
}

#[test]
fn only_a_new_row_starts_a_sweep() {
    let server = server();
    log_statements(&server);
    let url = server.url("postgres");
    // Each use has a new connection, whose first new row starts a sweep.
    let swept = |uses: &dyn Fn(&Client)| {
        let (before, client) = (sweeps(&server), client(&url));
        uses(&client);
        block_on(client.status("job")).expect("an answer");
        sweeps(&server) - before
    };
    let lock = |client: &Client| block_on(client.lock("job").run(async |_held| ())).unwrap();
    let job = |client: &Client| {
        let job = client.lock("job").once_for(std::time::SystemTime::now());
        let outcome = block_on(job.run(async |_held| Ok::<_, ()>(())));
        assert_eq!(outcome.unwrap(), Ok(Some(())));
    };
    let wait = |client: &Client| {
        let error = block_on(client.lock("job").wait(2 * TTL).acquire()).unwrap_err();
        assert!(error.is_contended(), "{error}");
    };
    assert_eq!([swept(&lock), swept(&lock)], [1, 0]);
    assert_eq!([swept(&job), swept(&job)], [1, 0]);
    let _guard = block_on(take(&client(&url), "job"));
    assert_eq!([swept(&wait), swept(&wait)], [1, 0]);
    assert_eq!(
        swept(&|client| assert_eq!(block_on(client.check()).votes, 1)),
        0
    );
}

#[test]
fn role_without_delete_locks_and_sweeps_once_it_may() {
    let server = server();
    add_old_rows(&server, 100);
    server.psql("CREATE USER locker; GRANT SELECT, INSERT, UPDATE ON quorumlock_lease TO locker");
    let client = client(
        &server
            .url("postgres")
            .replace("user=postgres", "user=locker"),
    );
    let note = async || {
        let mut findings = client.check().await.findings.into_iter();
        findings.find(|finding| finding.measured.contains("old rows"))
    };
    block_on(async {
        use_names(&client, 1000, 300).await;
        assert_eq!(rows(&server, "{old/"), 100);
        assert!(
            !server.log().contains("permission denied"),
            "{}",
            server.log()
        );
        let finding = note().await.expect("a note");
        assert_eq!(finding.severity, Severity::Note);
        server.psql(&finding.remedy);
        assert!(note().await.is_none());
        sweep_away(&server, &client, "{old/").await;
    });
}
