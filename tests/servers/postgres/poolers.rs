//! PgBouncer between a client and PostgreSQL.

use std::time::Duration;

use tokio_postgres::{NoTls, SimpleQueryMessage};

use super::faults::server;
use crate::contract::bed::{TTL, soon};
use support::helpers::*;
use support::*;

/// For waits that end long before.
const PLENTY: Duration = Duration::from_secs(20);

/// Everything that a client can leave behind on a server connection.
const SESSION_STATE: &str = "
    SELECT concat_ws(' ', current_setting('transaction_isolation'),
        (SELECT string_agg(name, ' ') FROM pg_settings
         WHERE source = 'session' AND name <> 'application_name'),
        (SELECT string_agg(name, ' ') FROM pg_prepared_statements),
        (SELECT string_agg(channel, ' ') FROM pg_listening_channels() AS channel))";

/// The first value of a query, as an application behind the pooler sees it.
async fn ask(url: &str, sql: &str) -> String {
    let (client, connection) = tokio_postgres::connect(url, NoTls).await.expect("a login");
    tokio::spawn(connection);
    let reply = client.simple_query(sql).await.expect("an answer");
    let value = reply.iter().find_map(|message| match message {
        SimpleQueryMessage::Row(row) => row.get(0),
        _ => None,
    });
    value.expect("a value").to_owned()
}

/// Takes, awaits, inspects and releases a lock from two clients.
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
fn transaction_pooler_keeps_no_state_of_ours() {
    let server = server();
    server.psql("ALTER DATABASE postgres SET default_transaction_isolation = serializable");
    // With one server connection, the application gets the very one that the locks have used.
    let pooler = PgBouncer::start(&server, "transaction", 1);
    block_on(async {
        hand_over(&server, &pooler.url()).await;
        assert_eq!(ask(&pooler.url(), SESSION_STATE).await, "serializable");
    });
}

#[test]
fn locks_work_through_a_session_pooler() {
    let server = server();
    let pooler = PgBouncer::start(&server, "session", 4);
    block_on(hand_over(&server, &pooler.url()));
}

#[test]
fn direct_connection_listens_for_releases() {
    let server = server();
    server.psql("ALTER DATABASE postgres SET log_statement = 'all'");
    block_on(hand_over(&server, &server.url("postgres")));
    assert!(server.log().contains("LISTEN quorumlock"));
}
