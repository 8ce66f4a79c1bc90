//! Poolers between a client and PostgreSQL.

use std::io::{self, Read, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::process::{Child, Command, Stdio};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use quorumlock::FaultKind;
use tokio_postgres::NoTls;

use super::faults::server;
use crate::contract::bed::{TTL, kind};
use support::helpers::*;
use support::*;

/// For waits that end long before.
const PLENTY: Duration = Duration::from_secs(20);

/// One connection to a server, which clients use by turns: for a transaction each.
struct Shared {
    server: UnixStream,
    /// What the server has said before it took requests.
    greeting: Vec<u8>,
}

impl Shared {
    /// Serves clients at port 6544 until the process ends.
    fn start(server: &Postgres) {
        let file = |port| server.dir().join(format!(".s.PGSQL.{port}"));
        let mut server = UnixStream::connect(file(5432)).expect("a connection");
        let hello = b"\0\x03\0\0user\0postgres\0database\0postgres\0\0";
        let length = u32::try_from(4 + hello.len()).expect("a short message");
        let hello = [&length.to_be_bytes(), &hello[..]].concat();
        server.write_all(&hello).expect("an open connection");
        let greeting = until(&mut server, b"Z").expect("a greeting");
        let clients = UnixListener::bind(file(6544)).expect("a socket");
        let shared = Mutex::new(Shared { server, greeting });
        thread::spawn(move || {
            thread::scope(|scope| {
                for client in clients.incoming().flatten() {
                    scope.spawn(|| Shared::serve(&shared, client));
                }
            });
        });
    }

    fn serve(shared: &Mutex<Shared>, mut client: UnixStream) -> io::Result<()> {
        let lock = || shared.lock().unwrap_or_else(PoisonError::into_inner);
        message(&mut client, 0)?;
        client.write_all(&lock().greeting)?;
        loop {
            // Up to a Sync or a simple query.
            let asked = until(&mut client, b"SQ")?;
            let mut shared = lock();
            shared.server.write_all(&asked)?;
            let answers = until(&mut shared.server, b"Z")?;
            client.write_all(&answers)?;
        }
    }
}

/// The next message, which has its length behind a head of so many bytes.
fn message(from: &mut UnixStream, head: usize) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; head + 4];
    from.read_exact(&mut bytes)?;
    let length = bytes[head..].try_into().map(u32::from_be_bytes);
    bytes.resize(head + length.expect("four bytes") as usize, 0);
    from.read_exact(&mut bytes[head + 4..])?;
    Ok(bytes)
}

/// All messages up to the first of these kinds.
fn until(from: &mut UnixStream, kinds: &[u8]) -> io::Result<Vec<u8>> {
    let mut all = Vec::new();
    loop {
        let next = message(from, 1)?;
        all.extend_from_slice(&next);
        if kinds.contains(&next[0]) {
            return Ok(all);
        }
    }
}

#[test]
fn others_behind_a_pooler_in_transaction_mode_keep_their_settings() {
    let server = server();
    Shared::start(&server);
    block_on(async {
        let url = server.url("postgres") + "&port=6544";
        let refused = open(patient([url], TTL)).lock("job").acquire().await;
        let refused = refused.unwrap_err();
        assert_eq!(kind(&refused), Some(FaultKind::NotSetUp), "{refused}");
        let text = refused.to_string();
        assert!(text.contains("use session mode"), "{text}");
        let config = server.config("postgres") + " port=6544";
        let connected = tokio_postgres::connect(&config, NoTls).await;
        let (other, connection) = connected.expect("a connection");
        tokio::spawn(connection);
        let changed = "SELECT coalesce(string_agg(name, ' '), '') FROM pg_settings
                       WHERE source = 'session' AND name <> 'quorumlock.session'";
        let changed = other.query_one(changed, &[]).await.expect("an answer");
        assert_eq!(changed.get::<_, &str>(0), "");
    });
}

/// PgBouncer before a server.
struct Pooler(Child);

impl Pooler {
    fn start(server: &Postgres, mode: &str) -> (Pooler, String) {
        let (dir, program) = (server.dir(), told("QUORUMLOCK_PGBOUNCER"));
        let place = dir.display();
        let settings = format!(
            "[databases]\npostgres = host={place} user=postgres\n[pgbouncer]\nlisten_port = 6543\n\
             unix_socket_dir = {place}\nauth_type = any\npool_mode = {mode}\n"
        );
        let file = dir.join("pgbouncer.ini");
        std::fs::write(&file, settings).expect("settings");
        let mut command = Command::new(program);
        command.args(["-q", "-u", "nobody"]).arg(&file);
        let log = std::fs::File::create(dir.join("pooler")).expect("a log");
        command.stdin(Stdio::null()).stderr(log);
        let pooler = Pooler(spawn_tied(command).expect("a pooler"));
        let up = eventually(PLENTY, || dir.join(".s.PGSQL.6543").exists());
        assert!(up, "{:?}", std::fs::read_to_string(dir.join("pooler")));
        (pooler, server.url("postgres") + "&port=6543")
    }
}

impl Drop for Pooler {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
#[ignore = "needs PgBouncer: QUORUMLOCK_PGBOUNCER names the program"]
fn a_pooler_works_in_session_mode_and_is_refused_in_transaction_mode() {
    let server = server();
    block_on(async {
        let (_pooler, url) = Pooler::start(&server, "session");
        let clients = [(); 2].map(|()| open(patient([url.clone()], TTL)));
        let guard = take(&clients[0], "job").await;
        let lock = clients[1].lock("job").wait(PLENTY);
        let waiter = tokio::spawn(async move { lock.acquire().await.map(drop) });
        tokio::time::sleep(2 * TTL).await;
        let begun = Instant::now();
        guard.release().await.expect("in time");
        waiter.await.expect("no panic").expect("its turn");
        assert!(begun.elapsed() < TTL / 4, "{:?}", begun.elapsed());
    });
    std::fs::remove_file(server.dir().join(".s.PGSQL.6543")).ok();
    block_on(async {
        let (_pooler, url) = Pooler::start(&server, "transaction");
        let refused = open(patient([url], TTL)).lock("job").acquire().await;
        let refused = refused.unwrap_err();
        assert_eq!(kind(&refused), Some(FaultKind::NotSetUp), "{refused}");
        assert!(
            refused.to_string().contains("use session mode"),
            "{refused}"
        );
    });
}
