//! Which errors of real servers are an outage for the calls that fail open, and which concern one name.

use quorumlock::{AcquireError, Client, Config};

use support::helpers::*;
use support::*;

fn is_locked(client: &Client, name: &str) -> Result<Option<bool>, AcquireError> {
    block_on(
        client
            .lock(name)
            .fail_open()
            .try_run(async |held| held.is_some()),
    )
}

fn client(urls: Vec<String>) -> Client {
    let client = open(Config::new(urls).node_timeout(2_000 * MS));
    assert_eq!(is_locked(&client, "good").unwrap(), Some(true));
    client
}

fn send(server: &Server, line: &str) {
    let mut connection = ::redis::Client::open(server.url()).unwrap();
    let words: Vec<_> = line.split(' ').collect();
    ::redis::Cmd::new()
        .arg(words)
        .exec(&mut connection)
        .unwrap();
}

#[test]
fn bad_key_unlocks_no_other_name() {
    let cluster = Cluster::start(3);
    let client = client(cluster.urls());
    for server in cluster.iter() {
        send(server, "LPUSH quorumlock:{list} item");
        send(server, "ACL SETUSER default resetkeys ~quorumlock:?[^!]*");
    }
    for name in ["list", "!forbidden"] {
        let outcome = is_locked(&client, name);
        assert!(
            matches!(outcome, Err(AcquireError::Rejected(_))),
            "{outcome:?}"
        );
        assert_eq!(is_locked(&client, "good").unwrap(), Some(true));
    }
}

#[test]
fn full_redis_is_an_outage() {
    let server = Server::start();
    let client = client(vec![server.url()]);
    send(&server, "CONFIG SET maxmemory 1");
    assert_eq!(is_locked(&client, "good").unwrap(), Some(false));
    send(&server, "CONFIG SET maxmemory 0");
    assert!(eventually(20_000 * MS, || is_locked(&client, "good")
        .unwrap()
        == Some(true)));
}

#[cfg(feature = "postgres")]
#[tokio::test(flavor = "multi_thread")]
async fn locked_table_in_postgres_is_an_outage_but_no_locked_row() {
    let server = Postgres::start();
    server.psql(quorumlock::POSTGRES_TABLE);
    let client = tokio::task::block_in_place(|| client(vec![server.url("postgres")]));
    let is_locked = |name| {
        client
            .lock(name)
            .fail_open()
            .try_run(async |held| held.is_some())
    };
    let connecting =
        tokio_postgres::connect(&server.config("postgres"), tokio_postgres::NoTls).await;
    let (admin, connection) = connecting.unwrap();
    tokio::spawn(connection);

    admin
        .batch_execute("BEGIN; SELECT FROM quorumlock_lease FOR UPDATE")
        .await
        .unwrap();
    assert!(!matches!(is_locked("good").await, Ok(Some(_))));
    assert_eq!(is_locked("other").await.unwrap(), Some(true));

    admin
        .batch_execute("ROLLBACK; BEGIN; LOCK quorumlock_lease")
        .await
        .unwrap();
    assert_eq!(is_locked("other").await.unwrap(), Some(false));
}
