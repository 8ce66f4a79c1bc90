//! PgBouncer between a client and PostgreSQL.

use std::time::Duration;

use quorumlock::{Config, LossKind};

use super::application::{SESSION_STATE, ask, connect};
use super::faults::server;
use crate::contract::fixture::{TTL, soon};
use support::helpers::*;
use support::*;

/// A generous limit for waits that should end much sooner.
const PLENTY: Duration = Duration::from_secs(20);

/// Hands a lock from one client to a waiting one. On the way, it also extends the lock and runs `list` and `check`.
async fn hand_over(server: &Postgres, url: &str) {
    let [here, there] = [(); 2].map(|()| open(patient([url.to_owned()], 10 * TTL)));
    let guard = take(&here, "job").await;
    let lock = there.lock("job").wait(PLENTY);
    let waiter = tokio::spawn(async move { lock.acquire().await.map(drop) });
    let wanted = "SELECT count(*) FROM quorumlock_lease WHERE wanted";
    soon(async || server.psql(wanted) == "1").await;
    guard.extend().await.expect("still held");
    assert_eq!(there.list("").await.locks.len(), 1);
    assert_eq!(there.check().await.votes, 1);
    guard.release().await.expect("in time");
    waiter.await.expect("no panic").expect("its turn");
}

#[test]
fn locks_leave_no_session_state_in_a_transaction_pooler() {
    let server = server();
    server.psql("ALTER DATABASE postgres SET default_transaction_isolation = serializable");
    // The pool has a single server connection, so the application gets the same connection that the lock clients used.
    let pooler = PgBouncer::start(&server, "transaction", 1);
    block_on(async {
        hand_over(&server, &pooler.url()).await;
        let application = connect(&pooler.url()).await.expect("a login");
        assert_eq!(
            ask(&application, SESSION_STATE).await.expect("an answer"),
            "serializable"
        );
    });
}

#[test]
fn lock_works_despite_session_settings_leaked_through_a_pooler() {
    let server = server();
    let pooler = PgBouncer::start(&server, "transaction", 1);
    block_on(async {
        let client = open(patient([pooler.url()], 10 * TTL));
        let guard = take(&client, "job").await;
        let dump = connect(&pooler.url()).await.expect("a login");
        let leak = "SET search_path = ''; SET default_transaction_isolation = serializable";
        dump.batch_execute(leak).await.expect("an answer");
        guard.extend().await.expect("still held");
        guard.release().await.expect("in time");
    });
}

#[test]
fn locks_work_through_a_session_pooler() {
    let server = server();
    let pooler = PgBouncer::start(&server, "session", 8);
    server.psql("ALTER DATABASE postgres SET log_statement = 'all'");
    block_on(hand_over(&server, &pooler.url()));
    assert!(!server.log().contains("LISTEN"));
    block_on(hand_over(&server, &(pooler.url() + "&pool_mode=session")));
    assert!(server.log().contains("LISTEN quorumlock"));
}

#[test]
fn direct_connection_listens_for_releases() {
    let server = server();
    server.psql("ALTER DATABASE postgres SET log_statement = 'all'");
    block_on(hand_over(&server, &server.url("postgres")));
    assert!(server.log().contains("LISTEN quorumlock"));
}

/// A holder, its next call and a new client all wait for the pool, which the application has taken.
#[test]
fn timeouts_behind_a_full_pool_name_the_pool() {
    const ADVICE: &str = "locks need a pool of their own";
    let server = server();
    let pooler = PgBouncer::start(&server, "transaction", 1);
    let config = || Config::new([pooler.url()]).ttl(Duration::from_secs(3));
    block_on(async {
        let client = open(config());
        let findings = client.check().await.findings;
        assert!(format!("{findings:?}").contains(ADVICE), "{findings:?}");
        let guard = take(&client, "job").await;
        let application = connect(&pooler.url()).await.expect("a login");
        application.batch_execute("BEGIN").await.expect("an answer");
        for client in [&client, &open(config())] {
            let lock = client.lock("other").wait(Duration::from_millis(1_500));
            let error = lock.acquire().await.unwrap_err().to_string();
            assert!(error.contains(ADVICE), "{error}");
        }
        guard.lost().await;
        let cause = guard.loss_cause().await.expect("it is lost");
        assert!(cause.to_string().contains(ADVICE), "{cause}");
        assert_eq!(cause.kind(), LossKind::Pool);
    });
}
