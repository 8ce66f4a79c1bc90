//! What clients of PostgreSQL log.

use std::sync::Mutex;

use futures::executor::block_on;
use log::{LevelFilter, Log, Metadata, Record};

use support::Postgres;
use support::nodes::{client, settings};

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
