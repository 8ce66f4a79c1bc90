//! What clients of PostgreSQL log.

use std::sync::Mutex;
use std::time::Duration;

use futures::executor::block_on;
use log::{LevelFilter, Log, Metadata, Record};
use quorumlock::{Config, LockState};

use support::nodes::{SLACK, client, settings};
use support::{Postgres, eventually_async};

static SAID: Mutex<String> = Mutex::new(String::new());

struct Listener;

impl Log for Listener {
    fn enabled(&self, _: &Metadata<'_>) -> bool {
        true
    }

    fn log(&self, record: &Record<'_>) {
        let mut said = SAID.lock().expect("no panic");
        said.push_str(&format!("{}\n", record.args()));
    }

    fn flush(&self) {}
}

/// `tokio-postgres` logs the parameters of its statements, which must not reveal an owner token.
#[test]
fn postgres_driver_logs_no_owner_token() {
    log::set_logger(&Listener).expect("the first one");
    log::set_max_level(LevelFilter::Trace);
    let server = Postgres::start();
    server.psql(quorumlock::POSTGRES_TABLE);
    let client = client(settings([server.url("postgres")]));
    block_on(async {
        let guard = client.lock("job").acquire().await.expect("it is free");
        guard.extend().await.expect("in time");
        let ticket = guard.detach().await.expect("a ticket");
        let guard = client.attach(&ticket).await.expect("it is ours");
        guard.release().await.expect("in time");
        let ticket = ticket.reveal();
        let owner = ticket.split('.').nth(2).expect("the owner token");
        let said = SAID.lock().expect("no panic");
        assert!(said.contains("with parameters"), "{said}");
        assert!(!said.contains(owner), "{said}");
    });
}

#[tokio::test]
async fn role_without_delete_gets_one_warning() {
    let log = crate::capture::Log::start();
    let server = Postgres::start();
    server.psql(quorumlock::POSTGRES_TABLE);
    server.psql(
        "SET synchronous_commit = on;
         CREATE USER \"Keeper\"; GRANT SELECT, INSERT, UPDATE ON quorumlock_lease TO \"Keeper\"",
    );
    let url = server
        .url("postgres")
        .replace("user=postgres", "user=Keeper");
    let client = client(settings([url]));
    for order in 0..40 {
        let guard = support::helpers::take(&client, &format!("order/{order}")).await;
        guard.release().await.expect("in time");
        if order == 20 {
            server.restart();
        }
    }
    client.close().await.expect("nothing is held");
    let grant = "GRANT DELETE ON public.quorumlock_lease TO \"Keeper\"";
    assert_eq!(log.warnings(&["old rows", grant]), 1, "{}", log.all());
}

/// A trigger on the statement makes every sweep exceed its time, whether or not there are old rows.
#[tokio::test]
async fn slow_sweeps_get_one_warning() {
    let log = crate::capture::Log::start();
    let server = Postgres::start();
    server.psql(quorumlock::POSTGRES_TABLE);
    server.psql(
        "CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(9); RETURN NULL; END';
         CREATE TRIGGER slow BEFORE DELETE ON quorumlock_lease EXECUTE FUNCTION slow()",
    );
    let client = client(settings([server.url("postgres")]));
    for order in 0..80 {
        let guard = support::helpers::take(&client, &format!("order/{order}")).await;
        guard.release().await.expect("in time");
    }
    client.close().await.expect("nothing is held");
    let warning = ["old rows", "slow triggers"];
    assert_eq!(log.warnings(&warning), 1, "{}", log.all());
}

/// The setting belongs to the database, so an open session never sees it change.
#[tokio::test]
async fn read_only_server_gets_one_warning_and_few_logins() {
    let log = crate::capture::Log::start();
    let server = Postgres::start();
    server.psql(quorumlock::POSTGRES_TABLE);
    server.psql("ALTER SYSTEM SET log_connections = on");
    server.psql("SELECT pg_reload_conf()");
    server.psql("ALTER DATABASE postgres SET default_transaction_read_only = on");
    let client = client(Config::new([server.url("postgres")]));
    let lock = client.lock("job").wait(Duration::from_secs(4));
    let error = lock.acquire().await.expect_err("no writes").to_string();
    assert!(error.contains("takes no writes"), "{error}");
    let status = client.status("job").await.expect("a valid name");
    assert_eq!(status.state, LockState::Free);

    let nodes = client.nodes().await;
    let node = nodes[0].name();
    let lines = |words| log.count(&[node, words]);
    assert!(eventually_async(SLACK, || lines("takes no writes") > 0).await);
    assert_eq!(
        (lines("is down"), lines("is back")),
        (1, 0),
        "{}",
        log.all()
    );
    let servers_log = server.log();
    let logins = servers_log.matches("application_name=quorumlock").count();
    assert!(logins <= 2, "{servers_log}");
    assert!(servers_log.matches("ERROR").count() <= 2, "{servers_log}");

    server.psql(
        "BEGIN READ WRITE; ALTER DATABASE postgres RESET default_transaction_read_only; COMMIT",
    );
    let _guard = client.lock("job").acquire().await.expect("it takes writes");
    assert!(eventually_async(SLACK, || lines("is back") == 1).await);
}

/// A client that takes no locks sends no write that would make it look at the server again.
#[support::tier(full, "waits for the next login")]
#[tokio::test]
async fn forced_release_recovers_from_a_read_only_login() {
    let server = Postgres::start();
    server.psql(quorumlock::POSTGRES_TABLE);
    server.psql("ALTER DATABASE postgres SET default_transaction_read_only = on");
    let client = client(Config::new([server.url("postgres")]));
    client.force_release("job").await.expect_err("no writes");
    server.psql(
        "BEGIN READ WRITE; ALTER DATABASE postgres RESET default_transaction_read_only; COMMIT",
    );
    for _ in 0..20 {
        if client.force_release("job").await.is_ok() {
            return;
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    panic!("the client has kept its read-only session");
}
