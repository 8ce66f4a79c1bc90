//! An application that keeps a transaction pooler busy, and detects session state that other clients leave behind.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use support::helpers::block_on;
use support::{PgBouncer, Postgres};
use tokio_postgres::{Client, Error, NoTls, SimpleQueryMessage};

/// A query that lists the session state of a server connection. If no client has changed that state, the result is only
/// the isolation level.
pub const SESSION_STATE: &str = "
    SELECT concat_ws(' ', current_setting('transaction_isolation'),
        (SELECT string_agg(name, ' ') FROM pg_settings
         WHERE source = 'session' AND name <> 'application_name'),
        (SELECT string_agg(name, ' ') FROM pg_prepared_statements),
        (SELECT string_agg(channel, ' ') FROM pg_listening_channels() AS channel))";

pub async fn connect(url: &str) -> Result<Client, Error> {
    let (client, connection) = tokio_postgres::connect(url, NoTls).await?;
    tokio::spawn(connection);
    Ok(client)
}

/// Runs a query, and returns the first column of its first row.
pub async fn ask(client: &Client, sql: &str) -> Result<String, Error> {
    let reply = client.simple_query(sql).await?;
    let value = reply.iter().find_map(|message| match message {
        SimpleQueryMessage::Row(row) => row.get(0),
        _ => None,
    });
    Ok(value.unwrap_or_default().to_owned())
}

/// PgBouncer in transaction mode, with an application that keeps its connections busy. Dropping this value fails the
/// test if the application has seen a connection whose session state was changed.
pub struct BusyPool {
    pooler: PgBouncer,
    stop: Arc<AtomicBool>,
    application: Option<JoinHandle<()>>,
}

impl BusyPool {
    const SIZE: usize = 3;

    pub fn start(server: &Postgres) -> BusyPool {
        server.psql(
            "SET synchronous_commit = on;
             ALTER DATABASE postgres SET default_transaction_isolation = serializable",
        );
        let pooler = PgBouncer::start(server, "transaction", Self::SIZE);
        let (url, stop) = (pooler.url(), Arc::new(AtomicBool::new(false)));
        let stopped = Arc::clone(&stop);
        let application = thread::spawn(move || {
            block_on(async {
                let users = futures::future::join_all((0..Self::SIZE).map(|_| work(&url)));
                let stop = async {
                    while !stopped.load(Relaxed) {
                        tokio::time::sleep(PAUSE).await;
                    }
                };
                tokio::select! {
                    _ = users => {}
                    () = stop => {}
                }
            });
        });
        BusyPool {
            pooler,
            stop,
            application: Some(application),
        }
    }

    pub fn url(&self) -> String {
        self.pooler.url()
    }
}

const PAUSE: Duration = Duration::from_millis(20);

/// Occupies one server connection nearly all the time. Errors are expected: tests crash the server.
async fn work(url: &str) {
    let query = format!("{SESSION_STATE}, pg_sleep(0.02)");
    loop {
        if let Ok(client) = connect(url).await {
            while let Ok(state) = ask(&client, &query).await {
                assert_eq!(state, "serializable");
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
}

impl Drop for BusyPool {
    fn drop(&mut self) {
        self.stop.store(true, Relaxed);
        let is_untouched = self.application.take().is_some_and(|it| it.join().is_ok());
        assert!(
            is_untouched || thread::panicking(),
            "the application's connections were changed"
        );
    }
}
