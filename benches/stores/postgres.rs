//! Compares the library with session-level advisory locks on one PostgreSQL server.
//!
//! An advisory lock lives in the server's memory and ends with its connection, so it needs no commit and
//! one connection for each holder. A lease is a row that is committed to disk.

use futures::future::join_all;
use support::Postgres;
use tokio_postgres::NoTls;

use crate::compare::{self, Contender, Rate, many, new_prefix, repeat};
use crate::postgres_bare;

pub fn run() -> String {
    let server = Postgres::on_tcp();
    server.psql(quorumlock::POSTGRES_TABLE);
    server.psql(postgres_bare::TABLE);
    server.psql("ALTER SYSTEM SET fsync = on");
    server.psql("ALTER SYSTEM SET max_connections = 300");
    server.psql("CHECKPOINT");
    server.restart();
    let url = |port| format!("postgres://postgres@127.0.0.1:{port}/postgres");
    let urls = [url(server.port())];
    let others = vec![
        Contender {
            name: "advisory locks",
            free: Some(advisory(&urls[0])),
            handovers: None,
        },
        Contender {
            name: "bare client",
            free: None,
            handovers: Some(Box::new(|count, time| {
                postgres_bare::handovers(&urls[0], count, time)
            })),
        },
    ];
    compare::beside("PostgreSQL", &urls, others);
    compare::alone("PostgreSQL", &[server.port()], url)
}

fn advisory(url: &str) -> Rate<'static> {
    let runtime = harness::runtime();
    let connect = async |_| {
        let (client, connection) = tokio_postgres::connect(url, NoTls).await.expect("a login");
        tokio::spawn(connection);
        let prepare = async |function: &str| {
            let sql = format!("SELECT {function}(hashtextextended($1, 0))");
            client.prepare(&sql).await.expect("a statement")
        };
        let statements = [
            prepare("pg_advisory_lock").await,
            prepare("pg_advisory_unlock").await,
        ];
        (client, statements)
    };
    let sessions = runtime.block_on(join_all((0..many()).map(connect)));
    Box::new(move |tasks, time| {
        let prefix = new_prefix();
        runtime.block_on(repeat(tasks, time, async |task| {
            let (client, [lock, unlock]) = &sessions[task];
            let name = format!("{prefix}:{task}");
            client.execute(lock, &[&name]).await.is_ok()
                && client.execute(unlock, &[&name]).await.is_ok()
        }))
    })
}
