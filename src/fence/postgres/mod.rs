//! Rows in PostgreSQL that refuse stale writers (feature `postgres`).
//!
//! This module has two ways to fence a write. Both run in your own transaction, so that the check and the writes commit
//! together or not at all:
//!
//! - [`check`] keeps the highest token of each resource in a table of its own, for work that touches any
//!   rows of any tables. [`CREATE_TABLE`] creates it.
//! - [`Update`] changes one row of a table that has a token column, a version column, or both.
//!   [`add_columns`] adds them.
//!
//! The functions take the types of the crate `tokio-postgres`, version 0.7. The transactions of connection pools
//! dereference to those types. For other clients, [`sql`] has the statements as text.
//!
//! ```no_run
//! # async fn f(client: &mut tokio_postgres::Client, token: quorumlock::FencingToken)
//! # -> Result<(), Box<dyn std::error::Error>> {
//! use quorumlock::fence::postgres;
//!
//! client.batch_execute(postgres::CREATE_TABLE).await?; // or copy its files into your migrations
//!
//! let transaction = client.transaction().await?;
//! postgres::check(&transaction, "seat/12a", token).await?; // an error rolls back when dropped
//! transaction.execute("INSERT INTO booking (seat, buyer) VALUES ('12a', 'ada')", &[]).await?;
//! transaction.commit().await?;
//! assert_eq!(postgres::highest_token(client, "seat/12a").await?, Some(token));
//! # Ok(()) }
//! ```

use std::error::Error as _;

use tokio_postgres::error::SqlState;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{GenericClient, Transaction};

use super::{Stale, sql};
use crate::quorum::FencingToken;

mod update;

pub use update::{Update, UpdateError, add_columns};

/// Creates the table of highest tokens, `quorumlock_fence`, or upgrades it: see [`sql::CREATE_TABLE`].
pub const CREATE_TABLE: &str = sql::CREATE_TABLE;

/// Undoes [`CREATE_TABLE`]: see [`sql::DROP_TABLE`].
pub const DROP_TABLE: &str = sql::DROP_TABLE;

/// The maximum length of a resource name in the table, in bytes. The size of an index row sets this limit. For a longer
/// name, use a hash of the name for both the lock and the check.
pub const LONGEST_RESOURCE: usize = 2000;

/// Why a fenced operation on PostgreSQL was not done.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The resource has seen a higher token. Roll back, and give up the work.
    #[error(transparent)]
    Stale(#[from] Stale),
    /// The token exceeds 2^63 − 1, the maximum of a `bigint`. Tokens that the nodes grant are below 2^53. Nothing was
    /// sent.
    #[error("the fencing token {0} does not fit into a bigint")]
    TokenTooLarge(FencingToken),
    /// The resource name is empty, or longer than [`LONGEST_RESOURCE`] bytes. Nothing was sent.
    #[error("a resource's name has 1 to {LONGEST_RESOURCE} bytes in the table, and not {0}")]
    ResourceName(usize),
    /// The connection or the server failed, which also ends the transaction. Under REPEATABLE READ and
    /// SERIALIZABLE this may be a serialization failure (40001): run the transaction again. If the table or
    /// one of its columns is missing, the message says how to add it.
    #[error("{}", describe_with_fix(.0))]
    Postgres(#[from] tokio_postgres::Error),
}

impl Error {
    /// Returns the refusal, if the error is [`Error::Stale`].
    #[must_use]
    pub fn stale(&self) -> Option<Stale> {
        match self {
            Error::Stale(stale) => Some(*stale),
            _ => None,
        }
    }
}

/// Describes the cause of `error`. `tokio_postgres::Error` itself displays only its kind, such as "db error".
fn describe(error: &tokio_postgres::Error) -> String {
    match (error.as_db_error(), error.source()) {
        (Some(server), _) => format!("{} (SQLSTATE {})", server.message(), server.code().code()),
        (None, Some(cause)) => format!("{error}: {cause}"),
        (None, None) => error.to_string(),
    }
}

fn describe_with_fix(error: &tokio_postgres::Error) -> String {
    const FIX: &str = "run `quorumlock sql --fence | psql -v ON_ERROR_STOP=1 DATABASE`, \
                       or `fence::postgres::CREATE_TABLE`";
    // Callers may also convert the errors of their own statements to this type. So check the message for the fence
    // table's name, and not only the SQLSTATE code.
    let is = |state: SqlState, name: &str| {
        let server = error.as_db_error();
        server.is_some_and(|server| *server.code() == state && server.message().contains(name))
    };
    if is(SqlState::UNDEFINED_TABLE, "quorumlock_fence") {
        format!("the table quorumlock_fence is missing: {FIX}")
    } else if is(SqlState::UNDEFINED_COLUMN, "quorumlock_fence")
        && is(SqlState::UNDEFINED_COLUMN, "shared")
    {
        format!("the table quorumlock_fence has no column `shared`: {FIX}, which keeps its tokens")
    } else {
        describe(error)
    }
}

/// Checks `token` against the highest token that `resource` has seen, and records it, as part of `transaction`. Call
/// this function before the writes that it protects, in the same transaction, and commit only if it succeeds.
///
/// # Errors
/// [`Error::Stale`] if the resource has seen a higher token: roll back, for example by dropping the transaction.
/// [`Error::TokenTooLarge`] and [`Error::ResourceName`] before anything is sent. [`Error::Postgres`] if the connection
/// or the server fails.
///
/// # Cancel safety
/// If you drop the future, drop the transaction too. The rollback undoes the check.
///
/// # Round trips
/// One. The statement waits while another transaction that has checked the same resource is open, for up to
/// `lock_timeout`.
///
/// # Guarantee
/// The resource's row stays locked until `transaction` ends, so transactions that check the same resource run one after
/// the other. No transaction commits after a transaction with a higher token has committed. A rollback leaves the
/// highest token unchanged. No clock is involved.
pub async fn check(
    transaction: &Transaction<'_>,
    resource: impl AsRef<[u8]>,
    token: FencingToken,
) -> Result<(), Error> {
    if token.is_none() {
        return Err(Error::Stale(Stale::NO_TOKEN));
    }
    let resource = resource.as_ref();
    if !(1..=LONGEST_RESOURCE).contains(&resource.len()) {
        return Err(Error::ResourceName(resource.len()));
    }
    let offered = i64::try_from(token).map_err(|_| Error::TokenTooLarge(token))?;
    let parameters: [(&(dyn ToSql + Sync), Type); 2] =
        [(&resource, Type::BYTEA), (&offered, Type::INT8)];
    let row = transaction.query_typed_one(sql::CHECK, &parameters).await?;
    if !row.try_get::<_, bool>("accepted")? {
        return Err(Error::Stale(Stale {
            offered: token,
            highest: from_bigint(row.try_get("highest")?),
        }));
    }
    Ok(())
}

/// The highest committed token of `resource`, or `None` if it has seen none.
///
/// This is for diagnostics and tests, and locks nothing. To protect a write, use [`check`].
///
/// # Errors
/// [`Error::Postgres`], whose message names the cause, such as a missing table.
///
/// # Cancel safety
/// Dropping the future has no effect, because the call only reads.
///
/// # Round trips
/// One. It does not wait for other transactions.
pub async fn highest_token(
    client: &impl GenericClient,
    resource: impl AsRef<[u8]>,
) -> Result<Option<FencingToken>, Error> {
    let resource = resource.as_ref();
    let parameters: [(&(dyn ToSql + Sync), Type); 1] = [(&resource, Type::BYTEA)];
    let row = client.query_typed_opt(sql::HIGHEST, &parameters).await?;
    let highest: Option<i64> = row.map(|row| row.try_get(0)).transpose()?;
    Ok(highest.map(from_bigint))
}

/// Converts a stored `bigint` to a token. A negative number, which can occur only in a caller's own column, counts as
/// no token.
fn from_bigint(number: i64) -> FencingToken {
    FencingToken::try_from(number).unwrap_or(FencingToken::NONE)
}
