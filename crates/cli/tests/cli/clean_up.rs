//! The statement with which `quorumlock sql` and the manual advise to delete old rows on PostgreSQL.

use std::time::Duration;

use quorumlock::{Client, Config};
use support::helpers::block_on;
use support::{Postgres, eventually};

use crate::common::{LIMIT, Running, command};

const USERS: usize = 20_000;

/// A database that was set up with `quorumlock sql`, and the statement from the comments of that output.
fn database() -> (Postgres, String) {
    let dir = tempfile::tempdir().expect("a directory");
    let sql = Running::start(command(dir.path(), &["sql"])).finish().out;
    let code = sql.lines().filter_map(|line| line.strip_prefix("--   "));
    let statement = Vec::from_iter(code).join("\n");
    let server = Postgres::start();
    server.psql(&sql);
    // These are the rows that one lock for each user has left two days ago.
    server.psql(&format!(
        "INSERT INTO quorumlock_lease (id, name, owner, until, token)
         SELECT sha256(name), name, repeat('a', 40), 'epoch',
                floor(extract(epoch FROM now() - interval '2 days'))::bigint * 1048576
         FROM generate_series(1, {USERS}) AS n, convert_to('quorumlock:{{user/' || n || '}}', 'utf8') AS name"
    ));
    (server, statement)
}

fn old_rows(server: &Postgres) -> String {
    server.psql("SELECT count(*) FROM quorumlock_lease WHERE owner = repeat('a', 40)")
}

#[test]
fn manual_has_the_printed_statement() {
    let (_, statement) = database();
    let manual = include_str!("../../../../docs/stores/postgres.md");
    assert!(manual.contains(&format!("```sql\n{statement}\n```")));
}

/// A trigger makes each deletion slow, which stands in for a large table. A single `DELETE` would keep the rows of
/// returning users locked for longer than they wait.
#[test]
fn locks_are_granted_during_the_clean_up() {
    let (server, statement) = database();
    server.psql(
        "CREATE TABLE deletions (transaction bigint DEFAULT txid_current(), number serial);
         CREATE FUNCTION slowly() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
             INSERT INTO deletions DEFAULT VALUES;
             IF lastval() % 100 = 0 THEN PERFORM pg_sleep(0.02); END IF;
             RETURN OLD;
         END $$;
         CREATE TRIGGER slowly BEFORE DELETE ON quorumlock_lease FOR EACH ROW EXECUTE FUNCTION slowly()",
    );
    let config = Config::new([server.url("postgres")]).wait(Duration::from_secs(2));
    let client = Client::with_config(config).expect("a client");
    let job = || client.lock("job").wait(LIMIT).once_per(20 * LIMIT);
    let runs = || block_on(job().run(async |_held| Ok::<_, ()>(()))).unwrap() == Ok(Some(()));
    assert!(runs());
    let held = block_on(client.lock("user/1").acquire()).expect("a free lock");
    let mut returned = 0;
    std::thread::scope(|scope| {
        let clean_up = scope.spawn(|| server.psql(&statement));
        while !clean_up.is_finished() && returned + 2 < USERS {
            for name in [format!("user/{}", returned + 2), format!("new/{returned}")] {
                let guard = block_on(client.lock(name).acquire()).expect("a free lock");
                assert!(guard.fencing_token() > held.fencing_token());
            }
            returned += 1;
        }
    });
    assert!(returned >= 10, "{returned} users");
    assert_eq!(old_rows(&server), "0");
    let largest = "SELECT count(*) FROM deletions GROUP BY transaction ORDER BY 1 DESC LIMIT 1";
    assert!(server.psql(largest).parse::<usize>().unwrap() <= 500);

    // The held lock, the job's mark and the rows of the last day stay.
    block_on(held.extend()).expect("a held lock");
    assert!(!runs());
    let recent = "SELECT count(*) FROM quorumlock_lease WHERE name LIKE '%{new/%}'";
    assert_eq!(server.psql(recent), returned.to_string());
}

#[test]
fn clean_up_skips_a_locked_row() {
    let (server, statement) = database();
    server.psql("CREATE TABLE finished ()");
    let blocker = "DO $$ BEGIN
        PERFORM FROM quorumlock_lease LIMIT 1 FOR UPDATE;
        WHILE NOT EXISTS (SELECT FROM finished) AND clock_timestamp() < now() + '20 s' LOOP
            PERFORM pg_sleep(0.05);
        END LOOP; END $$";
    let is_blocking = "SELECT true FROM pg_stat_activity WHERE wait_event = 'PgSleep'";
    std::thread::scope(|scope| {
        scope.spawn(|| server.psql(blocker));
        assert!(eventually(LIMIT, || server.psql(is_blocking) == "t"));
        server.psql(&statement);
        server.psql("INSERT INTO finished DEFAULT VALUES");
    });
    assert_eq!(old_rows(&server), "1");
}
