//! Locks in a table of PostgreSQL, `quorumlock_lease`: a row for each name (P24, P25).
//!
//! | file | what is in it |
//! |---|---|
//! | `address`, `tls` | the URL, and TLS |
//! | `session` | one connection, and the transactions that run on it |
//! | `pooler`, `stream` | whether a pooler is in between |
//! | `batch`, `admin` | requests to statements, and rows to replies |
//! | `statements`, `sql/` | the SQL |
//! | `errors` | SQLSTATE codes to faults |
//!
//! The client never relies on the database to report that a lease has ended. It counts validity on
//! its own clock, from before the request.

use std::future::poll_fn;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio_postgres::config::LoadBalanceHosts;
use tokio_postgres::tls::MakeTlsConnect;
use tokio_postgres::{AsyncMessage, Client, Config, Connection, NoTls, Socket};

use super::{Notifier, Store};
use crate::proto::{BatchReply, Credentials, Fault, FaultKind, NodeIdentity, Op};

mod address;
mod admin;
mod batch;
mod errors;
mod pooler;
mod session;
mod statements;
mod stream;
#[cfg(feature = "tls")]
mod tls;

pub(crate) use address::Address;
use errors::fault;
pub(super) use session::Session;

/// The table of the locks, `quorumlock_lease`, for clients that are opened with a `postgres://` URL:
/// the text of `migrations/0002_quorumlock_lease.up.sql`. `quorumlock sql` prints it. Running it again
/// changes nothing.
///
/// Clients never make the table. Without it they fail with
/// [`FaultKind::NotSetUp`](crate::FaultKind::NotSetUp).
///
/// ```
/// assert!(quorumlock::POSTGRES_TABLE.contains("CREATE TABLE IF NOT EXISTS quorumlock_lease"));
/// ```
pub const POSTGRES_TABLE: &str = include_str!("../../../migrations/0002_quorumlock_lease.up.sql");

/// How long several hosts are asked in their order.
const HANGS: Duration = Duration::from_secs(1);

impl Store for Session {
    type Address = Address;

    async fn connect(
        mut address: Address,
        who: Credentials,
        notifier: Notifier,
    ) -> Result<(Session, NodeIdentity), Fault> {
        if let Some(username) = who.username {
            address.config.user(username);
        }
        if let Some(password) = who.password {
            address.config.password(password);
        }
        Session::begin(dial(&address, notifier).await?).await
    }

    async fn serve(&mut self, batch: &[Op]) -> Result<BatchReply, Fault> {
        self.serve_batch(batch).await
    }
}

async fn dial(address: &Address, notifier: Notifier) -> Result<Client, Fault> {
    match &address.tls {
        #[cfg(feature = "tls")]
        Some(files) => dial_by(tls::Tls::new(files)?, &address.config, notifier).await,
        _ => dial_by(NoTls, &address.config, notifier).await,
    }
}

async fn dial_by<T>(tls: T, config: &Config, notifier: Notifier) -> Result<Client, Fault>
where
    T: MakeTlsConnect<Socket> + Clone,
    T::Stream: Send + 'static,
{
    let made = match config.get_hosts().len() {
        1 => config.connect(tls).await,
        _ => match tokio::time::timeout(HANGS, config.connect(tls.clone())).await {
            Ok(made) => made,
            // The first takes connections and says nothing. Then chance says who is asked first.
            Err(_) => {
                let mut config = config.clone();
                config.load_balance_hosts(LoadBalanceHosts::Random);
                config.connect(tls).await
            }
        },
    };
    let (client, connection) = made.map_err(fault)?;
    tokio::spawn(listen(connection, notifier));
    Ok(client)
}

/// Carries the connection's bytes, and passes on what the server says unasked.
async fn listen<S, T>(mut connection: Connection<S, T>, notifier: Notifier)
where
    S: AsyncRead + AsyncWrite + Unpin,
    T: AsyncRead + AsyncWrite + Unpin,
{
    let why = loop {
        match poll_fn(|context| connection.poll_message(context)).await {
            Some(Ok(AsyncMessage::Notification(notification))) => {
                if let Some(start) = from_hex(notification.payload()) {
                    notifier.released(start);
                }
            }
            Some(Ok(_)) => {}
            Some(Err(error)) => break fault(error),
            None => break FaultKind::ConnectionLost.into(),
        }
    };
    notifier.disconnected(why);
}

/// The bytes that `encode(…, 'hex')` has written.
fn from_hex(text: &str) -> Option<Vec<u8>> {
    let digits = text.as_bytes().chunks(2);
    let byte = |pair: &[u8]| u8::from_str_radix(std::str::from_utf8(pair).ok()?, 16).ok();
    digits.map(byte).collect()
}
