//! The worker process of `churn.rs`, and the fenced resources that it writes to: a value in Redis and, with the
//! `postgres` feature, rows in PostgreSQL.

use std::time::Duration;

use quorumlock::{FencingToken, Guard, fence};
use redis::AsyncConnectionConfig;
use redis::aio::MultiplexedConnection;

use support::helpers::*;
use support::*;

/// The lock that all writers compete for.
pub const NAME: &str = "ledger";
pub const TTL: Duration = Duration::from_millis(600);
/// The restart delay for the writers' `max_ttl` of 1 s: ⌈1 s × 1.01⌉ + 1 s.
pub const RESTART_DELAY: Duration = Duration::from_secs(3);

/// The test's handle to the fenced resources.
pub struct Resources {
    ledger: String,
    #[cfg(feature = "postgres")]
    rows: rows::Rows,
}

impl Resources {
    pub fn start(ledger: &Server) -> Resources {
        Resources {
            ledger: ledger.port().to_string(),
            #[cfg(feature = "postgres")]
            rows: rows::Rows::start(),
        }
    }

    pub fn count(&self) -> usize {
        1 + usize::from(cfg!(feature = "postgres"))
    }

    /// The environment variables of a writer process.
    pub fn vars(&self, urls: &str) -> Vec<(&'static str, String)> {
        vec![
            ("WORKER_URLS", urls.to_owned()),
            ("WORKER_LEDGER", self.ledger.clone()),
            #[cfg(feature = "postgres")]
            ("WORKER_ROWS", self.rows.config()),
        ]
    }

    /// The tokens of the rows, in the order in which they were written.
    pub fn written(&self) -> Vec<u64> {
        #[cfg(feature = "postgres")]
        return self.rows.written();
        #[cfg(not(feature = "postgres"))]
        Vec::new()
    }
}

/// One writer's connections.
struct Writer {
    notes: Probe,
    value: MultiplexedConnection,
    #[cfg(feature = "postgres")]
    rows: tokio_postgres::Client,
}

impl Writer {
    async fn connect() -> Writer {
        let port: u16 = told("WORKER_LEDGER").parse().expect("a port");
        let url = format!("redis://127.0.0.1:{port}");
        let client = redis::Client::open(url).expect("a URL");
        // On a busy machine a reply may take longer than the default timeout of half a second.
        let config = AsyncConnectionConfig::new().set_response_timeout(Some(MS * 20_000));
        let value = client.get_multiplexed_async_connection_with_config(&config);
        Writer {
            notes: Probe::connect_within(port, MS * 20_000).expect("a connection"),
            value: value.await.expect("a connection"),
            #[cfg(feature = "postgres")]
            rows: rows::connect(&told("WORKER_ROWS")).await,
        }
    }

    fn note(&mut self, list: &str, line: &str) {
        self.notes.command(&["RPUSH", list, line]);
    }

    /// Writes to all resources and returns the outcome of each write.
    async fn write(&mut self, token: FencingToken) -> Vec<String> {
        let value = token.to_string();
        let redis = fence::redis::write(&mut self.value, "value", token, value).await;
        let stale = redis.as_ref().is_err_and(|error| error.stale().is_some());
        let value = answer("redis", redis, stale);
        #[cfg(feature = "postgres")]
        {
            let rows = rows::write(&mut self.rows, token).await;
            let stale = rows.as_ref().is_err_and(|error| error.stale().is_some());
            vec![value, answer("postgres", rows, stale)]
        }
        #[cfg(not(feature = "postgres"))]
        vec![value]
    }

    /// Stops this process while it holds the lock, and writes after it is resumed without checking the lock again.
    async fn stop_and_write(&mut self, token: FencingToken) {
        let me = format!("{} {token}", std::process::id());
        self.notes.set_raw("stopped", me, None);
        // SAFETY: raising SIGSTOP in this process accesses no memory.
        unsafe { libc::raise(libc::SIGSTOP) };
        for said in self.write(token).await {
            self.note("stale", &said);
        }
    }

    /// The critical section.
    async fn work(&mut self, guard: &Guard, extend: bool) {
        let token = guard.fencing_token();
        let text = token.to_string();
        if !guard.is_held() {
            return;
        }
        self.note("grants", &format!("{} {token}", std::process::id()));
        if !guard.is_held() {
            return self.note("late", &text);
        }
        if self.notes.command(&["DEL", "pause"]).int() == Some(1) {
            return self.stop_and_write(token).await;
        }
        if extend {
            // The extension may fail for lack of a quorum. The token must stay the same either way.
            let _ = guard.extend().await;
            assert_eq!(guard.fencing_token(), token);
        }
        let said = self.write(token).await;
        if said.iter().all(|said| said.ends_with(" accepted")) {
            self.note("written", &text);
        } else if guard.is_held() {
            self.note("unexpected", &format!("{token}: {said:?}"));
        }
    }
}

fn answer<E: std::fmt::Display>(who: &str, result: Result<(), E>, stale: bool) -> String {
    match result {
        Ok(()) => format!("{who} accepted"),
        Err(_) if stale => format!("{who} refused"),
        Err(error) => format!("{who} failed: {error}"),
    }
}

#[test]
#[ignore = "runs as a child process of other tests"]
fn child_process_makes_fenced_writes_under_the_lock() {
    let client = open(settings(told_urls(), TTL).wait(Duration::from_secs(60)));
    let lock = client.lock(NAME);
    let mut dice = Dice::new();
    block_on(async {
        let mut writer = Writer::connect().await;
        while writer.notes.get("over").is_none() {
            let guard = match lock.acquire().await {
                Ok(guard) => guard,
                Err(error) if error.is_retryable() => continue,
                Err(error) => panic!("{error}"),
            };
            writer.work(&guard, dice.below(10) == 0).await;
            if dice.below(4) == 0 {
                drop(guard);
            } else {
                // The release may fail if a node dies meanwhile or the lock was lost.
                let _ = guard.release().await;
            }
            tokio::time::sleep(dice.span(20 * MS)).await;
        }
    });
}

#[cfg(feature = "postgres")]
mod rows {
    //! Rows in PostgreSQL, written with a check in the same transaction.

    use std::sync::Arc;

    use quorumlock::fence::postgres::{self, Error};
    use tokio_postgres::{Client, NoTls};

    use super::*;

    pub struct Rows(Arc<Postgres>);

    impl Rows {
        pub fn start() -> Rows {
            let rows = Rows(Postgres::shared());
            block_on(async {
                let client = connect(&rows.config()).await;
                let table = "CREATE TABLE row (at bigserial, token bigint NOT NULL)";
                client.batch_execute(postgres::CREATE_TABLE).await.unwrap();
                client.batch_execute(table).await.unwrap();
            });
            rows
        }

        pub fn config(&self) -> String {
            self.0.config("postgres")
        }

        pub fn written(&self) -> Vec<u64> {
            block_on(async {
                let client = connect(&self.config()).await;
                let query = "SELECT token FROM row ORDER BY at";
                let rows = client.query(query, &[]).await.unwrap();
                let token = |row: &tokio_postgres::Row| row.get::<_, i64>(0) as u64;
                rows.iter().map(token).collect()
            })
        }
    }

    pub async fn connect(config: &str) -> Client {
        let (client, connection) = tokio_postgres::connect(config, NoTls).await.unwrap();
        tokio::spawn(connection);
        client
    }

    pub async fn write(client: &mut Client, token: FencingToken) -> Result<(), Error> {
        let transaction = client.transaction().await?;
        postgres::check(&transaction, NAME, token).await?;
        let number = i64::try_from(u64::from(token)).expect("tokens end at 2^53");
        let insert = "INSERT INTO row (token) VALUES ($1)";
        transaction.execute(insert, &[&number]).await?;
        transaction.commit().await?;
        Ok(())
    }
}
