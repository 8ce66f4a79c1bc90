//! Locks in a table of PostgreSQL, `quorumlock_lease`: a row for each name (P24, P25).
//!
//! | file | what is in it |
//! |---|---|
//! | `address/`, `pgpass` | the connection string and libpq's defaults |
//! | `connect`, `login`, `tls/`, `stream` | from a list of hosts to a logged-in connection |
//! | `session`, `notifications` | one connection, and the transactions that run on it |
//! | `pooler`, `table` | whether a pooler is in between, and which table is used |
//! | `batch`, `replies`, `admin`, `writes`, `inspect`, `dry_run` | requests to statements, and rows to replies |
//! | `queue`, `places` | the queue of waiting clients |
//! | `statements`, `sql/` | the SQL |
//! | `errors` | SQLSTATE codes to faults |
//!
//! The client never relies on the database to report that a lease has ended. It counts validity on
//! its own clock, from before the request.

use std::time::Duration;

use super::{Notifier, Store};
use crate::proto::migrations::migrations;
use crate::proto::{BatchReply, Credentials, Fault, NodeIdentity, Op};

mod address;
mod admin;
mod batch;
mod connect;
mod dry_run;
mod errors;
mod inspect;
mod login;
mod notifications;
mod pgpass;
mod places;
mod pooler;
mod queue;
mod replies;
mod session;
mod statements;
mod stream;
mod table;
#[cfg(feature = "tls-no-provider")]
mod tls;
mod writes;

pub(crate) use address::Address;
pub(super) use session::Session;

/// The table of the locks, `quorumlock_lease`, for clients that are opened with a `postgres://` URL:
/// `migrations/0002_quorumlock_lease.up.sql` in a single statement. Running it again changes nothing, and several
/// sessions may run it at once.
///
/// Do not run the `DELETE` in its comment, which stops locks while it runs. `quorumlock sql` prints the same table
/// with a statement that deletes old rows in small batches.
///
/// Do not use this constant as a migration: tools that keep checksums refuse a text that differs between releases, as
/// this one does between 0.1.9 and 0.1.10. Copy that file into your own migrations instead. Send the SQL whole, since
/// it has semicolons inside comments and blocks.
///
/// Clients never make the table. Without it they fail with
/// [`FaultKind::NotSetUp`](crate::FaultKind::NotSetUp).
///
/// ```
/// assert!(quorumlock::POSTGRES_TABLE.contains("CREATE TABLE IF NOT EXISTS quorumlock_lease"));
/// ```
pub const POSTGRES_TABLE: &str = migrations!("0002_quorumlock_lease.up.sql");

impl Store for Session {
    type Address = Address;

    async fn connect(
        address: Address,
        credentials: Credentials,
        notifier: Notifier,
        _default_ttl: Duration,
    ) -> Result<(Session, NodeIdentity), Fault> {
        connect::connect(&address, &credentials, &notifier).await
    }

    async fn serve(&mut self, batch: &[Op]) -> Result<BatchReply, Fault> {
        self.serve_batch(batch).await
    }
}
