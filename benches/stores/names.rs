//! Locks on names that are never used again, on PostgreSQL, where clients delete the rows that such names leave.

use futures::executor::block_on;
use harness::library::{Library, PATIENT_TIMEOUT, new_name};
use harness::rounds::{interleave, median, ratio};
use harness::table::{count, header, number};
use harness::{SECOND, sized};
use support::Postgres;

use crate::compare::{many, repeat};

pub fn run() {
    let server = Postgres::on_tcp();
    server.psql(quorumlock::POSTGRES_TABLE);
    server.psql("ALTER SYSTEM SET fsync = on");
    // This is PostgreSQL's default. The tests' servers have an eighth of it, which even the index outgrows here.
    server.psql("ALTER SYSTEM SET shared_buffers = '128MB'");
    // The restart is a crash, which would lose the latest commits.
    server.psql("CHECKPOINT");
    server.restart();
    let urls = [format!(
        "postgres://postgres@127.0.0.1:{}/postgres",
        server.port()
    )];
    let versions @ [today, released] = [Library::Today, Library::Released];
    let clients = versions.map(|library| block_on(library.connect(&urls, PATIENT_TIMEOUT)));
    header(
        "old rows | tasks",
        &format!("pairs a second, {today} | {released} | ratio"),
    );
    for old_rows in [0, sized(1_000_000, 1_000)] {
        add_old_rows(&server, old_rows);
        for tasks in [1, many()] {
            let rates = interleave(sized(9, 1), &clients, |client, _| {
                let pair = async |_| client.pair(&new_name(), 60 * SECOND).await.is_some();
                block_on(repeat(tasks, SECOND, pair))
            });
            let [own, other] = [0, 1].map(|version| number(median(rates[version].clone())));
            let ratio = ratio(&rates[0], &rates[1]);
            println!(
                "| {} | {tasks} | {own} | {other} | {ratio:.2} |",
                count(old_rows)
            );
        }
    }
}

/// Adds the rows that released locks have left two days ago.
fn add_old_rows(server: &Postgres, rows: usize) {
    server.psql(&format!(
        "INSERT INTO quorumlock_lease (id, name, owner, until, token)
         SELECT sha256(name), name, repeat('a', 40), 'epoch',
                floor(extract(epoch FROM now() - interval '2 days'))::bigint * 1048576
         FROM generate_series(1, {rows}) AS n, convert_to('quorumlock:{{old/' || n || '}}', 'utf8') AS name"
    ));
    server.psql("VACUUM ANALYZE quorumlock_lease");
    server.psql("CHECKPOINT");
}
