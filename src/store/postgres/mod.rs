//! Locks in a table of PostgreSQL, `quorumlock_lease`: a row for each name (P24, P25).
//!
//! | file | what is in it |
//! |---|---|
//! | `address/`, `pgpass` | the connection string and libpq's defaults |
//! | `connect`, `login`, `tls/`, `stream` | from a list of hosts to a logged-in connection |
//! | `session`, `notifications` | one connection, and the transactions that run on it |
//! | `read_only` | a server that takes no writes |
//! | `pooler`, `table` | whether a pooler is in between, and which table is used |
//! | `batch`, `replies`, `admin`, `writes`, `inspect`, `dry_run` | requests to statements, and rows to replies |
//! | `queue`, `places` | the queue of waiting clients |
//! | `sweep` | the deletion of old rows |
//! | `statements`, `sql/` | the SQL |
//! | `errors` | SQLSTATE codes to faults |
//!
//! The client never relies on the database to report that a lease has ended. It counts validity on
//! its own clock, from before the request.

use std::time::Duration;

use super::{Notifier, Store};
use crate::proto::migrations::one_statement;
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
mod read_only;
mod replies;
mod session;
mod statements;
mod stream;
mod sweep;
mod table;
#[cfg(feature = "tls-no-provider")]
mod tls;
mod writes;

pub(crate) use address::Address;
pub(super) use session::Session;

/// The table of the locks, `quorumlock_lease`, for clients that are opened with a `postgres://` URL. This single
/// statement creates the same table as `migrations/0002_quorumlock_lease.up.sql`, and `quorumlock sql` prints it. Running
/// it again changes nothing, and several sessions may run it at once.
///
/// Do not use this constant as a migration: its text may differ between releases, which tools that keep checksums
/// refuse. Copy that file into your own migrations instead. Send the SQL whole, since it has semicolons inside comments
/// and blocks.
///
/// Clients never make the table. Without it they fail with
/// [`FaultKind::NotSetUp`](crate::FaultKind::NotSetUp).
///
/// ```
/// assert!(quorumlock::POSTGRES_TABLE.contains("CREATE TABLE IF NOT EXISTS quorumlock_lease"));
/// ```
pub const POSTGRES_TABLE: &str = one_statement!(include_str!("sql/table.sql"));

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
        if self.is_pooled() {
            // A pooler may lend the server connection out when the sweep ends, with this batch still on it.
            self.sweeper.finish().await;
        }
        let reply = self.serve_unless_read_only(batch).await?;
        self.start_sweep().await;
        Ok(reply)
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_comments_differ_from_the_released_migration() {
        let code = |sql: &'static str| {
            let is_code = |line: &&str| !line.trim_start().starts_with("--");
            Vec::from_iter(sql.lines().filter(is_code))
        };
        let released = include_str!("../../../migrations/0002_quorumlock_lease.up.sql");
        assert_eq!(code(include_str!("sql/table.sql")), code(released));
    }
}
