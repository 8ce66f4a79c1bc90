//! Compares the library with session-level advisory locks on one PostgreSQL server.
//!
//! An advisory lock lives in the server's memory and ends with its connection, so it needs no commit and
//! one connection for each holder. A lease is a row that is committed to disk.

use futures::future::join_all;
use support::Postgres;
use support::bench::Contender;
use tokio_postgres::NoTls;

use super::{Names, SCENARIOS, compare, library, postgres_bare, queues, repeat, sum};

pub fn run() {
    let server = Postgres::start();
    server.psql(quorumlock::POSTGRES_TABLE);
    server.psql(postgres_bare::TABLE);
    server.psql("ALTER SYSTEM SET fsync = on");
    server.psql("CHECKPOINT");
    server.restart();
    let url = server.url("postgres");
    compare("PostgreSQL", |names| {
        vec![
            advisory(&url, names),
            library(std::slice::from_ref(&url), names),
        ]
    });
    let bare = |count, time| postgres_bare::handovers(&url, count, time);
    let urls = std::slice::from_ref(&url);
    queues::compare("PostgreSQL", urls, 0.5, &[], Some(&bare));
}

fn advisory(url: &str, names: Names) -> Contender {
    let runtime = support::bench::runtime();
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
    let tasks = SCENARIOS
        .iter()
        .filter(|it| it.1 == names)
        .map(|it| it.2)
        .max();
    let sessions = runtime.block_on(join_all((0..tasks.unwrap_or(1)).map(connect)));
    Contender::whole("advisory locks", move |tasks, prefix, end| {
        let task = |task: usize| {
            let (client, [lock, unlock]) = &sessions[task];
            repeat(end, async move |turn| {
                let name = names.name(prefix, task, turn);
                client.execute(lock, &[&name]).await.is_ok()
                    && client.execute(unlock, &[&name]).await.is_ok()
            })
        };
        // On a thread of its own, because the harness calls this from within its runtime.
        let work = || runtime.block_on(join_all((0..tasks).map(task)));
        sum(std::thread::scope(|scope| {
            scope.spawn(work).join().expect("no panic")
        }))
    })
}
