//! An update of one row that stores its own fencing token or version in a column.

use tokio_postgres::GenericClient;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::ToSql;

use super::{describe, from_bigint};
use crate::fence::Stale;
use crate::quorum::FencingToken;

type Value<'a> = &'a (dyn ToSql + Sync);

/// The statement that gives `table` the columns `fence` and `version` for [`Update`], both
/// `bigint NOT NULL DEFAULT 0`. `table` is one name, and is quoted. Running it again changes nothing.
///
/// ```
/// let sql = quorumlock::fence::postgres::add_columns("seat");
/// assert!(sql.contains("ALTER TABLE \"seat\""));
/// ```
#[must_use]
pub fn add_columns(table: &str) -> String {
    format!(
        "ALTER TABLE {} \
         ADD COLUMN IF NOT EXISTS fence bigint NOT NULL DEFAULT 0, \
         ADD COLUMN IF NOT EXISTS version bigint NOT NULL DEFAULT 0;\n",
        quoted(table)
    )
}

/// Quotes a name as an SQL identifier.
fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// An UPDATE of one row that goes through only if the row has seen no higher token, or is still at
/// the version that was read, or both.
///
/// The check is part of the statement, so it works with or without a transaction. A version alone gives optimistic
/// concurrency control and needs no lock. A lock then only avoids work that would end in a conflict.
///
/// A row stores only one token. So among holders that [share](crate::Lock::shared) a lock, a holder is refused after
/// another with a higher token has written. Use [`check`](super::check) if all shared holders must be able to write.
///
/// Table and column names are quoted as single identifiers, so they cannot include a schema. Set `search_path` to
/// select one.
///
/// ```no_run
/// # async fn f(client: &tokio_postgres::Client, token: quorumlock::FencingToken)
/// # -> Result<(), quorumlock::fence::postgres::UpdateError> {
/// use quorumlock::fence::postgres::Update;
///
/// // UPDATE "seat" SET "buyer" = $2, "fence" = $3, "version" = "version" + 1
/// //  WHERE "id" = $1 AND coalesce("fence", 0) <= $3 AND "version" = $4
/// let update = Update::new("seat", "id", &12_i32)
///     .set("buyer", &"ada")
///     .fence(token)
///     .version(3);
/// assert!(update.sql().starts_with("UPDATE \"seat\" SET \"buyer\" = $2, \"fence\" = $3"));
/// update.execute(client).await?;
/// # Ok(()) }
/// ```
#[derive(Clone)]
#[must_use = "nothing is sent before `execute`"]
pub struct Update<'a> {
    table: &'a str,
    key: (&'a str, Value<'a>),
    set: Vec<(&'a str, Value<'a>)>,
    fence: Option<(&'a str, FencingToken)>,
    version: Option<(&'a str, i64)>,
}

/// Why a guarded update was not done.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum UpdateError {
    /// The row has seen a higher token. Give up the work.
    #[error(transparent)]
    Stale(#[from] Stale),
    /// The row was updated since it was read. Read it again and decide again.
    #[error("the row is at version {found} by now, and was read at {expected}")]
    Changed {
        /// The version that was read.
        expected: i64,
        /// The version that the row had just after the refusal.
        found: i64,
    },
    /// There is no row with this key, or it was deleted concurrently.
    #[error("there is no such row")]
    Missing,
    /// No row was updated, although a read just afterwards showed no conflict. Another writer changed the row in
    /// between, or its version is NULL, or a trigger or row policy skipped the update. Read the row again and decide
    /// again.
    #[error("the row was not updated, although its token and version allow it now")]
    Unclear,
    /// The token exceeds 2^63 − 1, the maximum of a `bigint`. Nothing was sent.
    #[error("the fencing token {0} does not fit into a bigint")]
    TokenTooLarge(FencingToken),
    /// Neither a token nor a version was given, so nothing would be guarded. Nothing was sent.
    #[error("a guarded update needs a token, a version, or both")]
    Unguarded,
    /// The connection or the server failed.
    #[error("{}", describe_with_fix(.0))]
    Postgres(#[from] tokio_postgres::Error),
}

fn describe_with_fix(error: &tokio_postgres::Error) -> String {
    let fix = match error.code() {
        Some(&SqlState::UNDEFINED_COLUMN) => {
            ": check its name, or add `fence` and `version` with `fence::postgres::add_columns`"
        }
        Some(&SqlState::UNDEFINED_TABLE) => ": create it, or put its schema into `search_path`",
        _ => "",
    };
    format!("{}{fix}", describe(error))
}

impl<'a> Update<'a> {
    /// Creates an update of the row of `table` whose column `key` equals `value`. The column must be a primary key or
    /// unique; otherwise several rows are updated.
    pub fn new(table: &'a str, key: &'a str, value: Value<'a>) -> Self {
        Update {
            table,
            key: (key, value),
            set: Vec::new(),
            fence: None,
            version: None,
        }
    }

    /// Sets a column.
    pub fn set(mut self, column: &'a str, value: Value<'a>) -> Self {
        self.set.push((column, value));
        self
    }

    /// Updates the row only if its column `fence` holds no higher token, and sets that column to `token`.
    pub fn fence(self, token: FencingToken) -> Self {
        self.fence_column("fence", token)
    }

    /// Like [`Update::fence`], with another `bigint` column. NULL means that the row has seen no token.
    pub fn fence_column(mut self, column: &'a str, token: FencingToken) -> Self {
        self.fence = Some((column, token));
        self
    }

    /// Updates the row only if its column `version` still equals `read`, and increments that column.
    pub fn version(self, read: i64) -> Self {
        self.version_column("version", read)
    }

    /// [`Update::version`] with another column, a `bigint`.
    pub fn version_column(mut self, column: &'a str, read: i64) -> Self {
        self.version = Some((column, read));
        self
    }

    /// The statement as it is sent.
    #[must_use]
    pub fn sql(&self) -> String {
        let mut set = Vec::new();
        let mut only = vec![format!("{} = $1", quoted(self.key.0))];
        for (column, _) in &self.set {
            set.push(format!("{} = ${}", quoted(column), set.len() + 2));
        }
        if let Some((column, _)) = self.fence {
            let (column, at) = (quoted(column), set.len() + 2);
            set.push(format!("{column} = ${at}"));
            only.push(format!("coalesce({column}, 0) <= ${at}"));
        }
        if let Some((column, _)) = self.version {
            let (column, at) = (quoted(column), set.len() + 2);
            set.push(format!("{column} = {column} + 1"));
            only.push(format!("{column} = ${at}"));
        }
        format!(
            "UPDATE {} SET {} WHERE {}",
            quoted(self.table),
            set.join(", "),
            only.join(" AND ")
        )
    }

    /// Executes the update on a client, a transaction, or a pooled connection.
    ///
    /// # Errors
    /// [`UpdateError::Stale`], [`UpdateError::Changed`] and [`UpdateError::Missing`] leave the row unchanged. A second
    /// query after the refusal determines which of them applies. An enclosing transaction stays usable, and a commit
    /// applies its other statements. [`UpdateError::TokenTooLarge`] and [`UpdateError::Unguarded`] occur before
    /// anything is sent. [`UpdateError::Postgres`] if the connection or the server fails.
    ///
    /// # Cancel safety
    /// If the future is dropped outside a transaction, the row may or may not have been updated.
    ///
    /// # Round trips
    /// Two: one prepares the statement and one executes it. If the update is refused, two more read the reason.
    ///
    /// # Guarantee
    /// The row's token never decreases, as long as every writer of these columns uses the same conditions. A token alone
    /// does not protect a value that was read earlier, because a stale holder can still write until the new token is
    /// stored. So either add [`Update::version`], or store the token before the read, by an update that sets no column.
    ///
    /// # Examples
    /// See [`Update`].
    pub async fn execute(&self, client: &impl GenericClient) -> Result<(), UpdateError> {
        let fence = match self.fence {
            Some((_, token)) if token.is_none() => {
                return Err(UpdateError::Stale(Stale::NO_TOKEN));
            }
            Some((_, token)) => {
                Some(i64::try_from(token).map_err(|_| UpdateError::TokenTooLarge(token))?)
            }
            None => None,
        };
        let version = self.version.map(|(_, version)| version);
        if fence.is_none() && version.is_none() {
            return Err(UpdateError::Unguarded);
        }
        let mut values: Vec<Value<'_>> = vec![self.key.1];
        values.extend(self.set.iter().map(|(_, value)| *value));
        values.extend(fence.iter().map(|fence| fence as Value<'_>));
        values.extend(version.iter().map(|version| version as Value<'_>));
        match client.execute(&self.sql(), &values).await? {
            0 => Err(self.reason(client).await?),
            _ => Ok(()),
        }
    }

    /// Reads the row again to find out why the update did not match it.
    async fn reason(
        &self,
        client: &impl GenericClient,
    ) -> Result<UpdateError, tokio_postgres::Error> {
        let column = |name: Option<&str>| name.map_or_else(|| "NULL::bigint".to_owned(), quoted);
        let look = format!(
            "SELECT {}, {} FROM {} WHERE {} = $1",
            column(self.fence.map(|(name, _)| name)),
            column(self.version.map(|(name, _)| name)),
            quoted(self.table),
            quoted(self.key.0),
        );
        let Some(row) = client.query_opt(&look, &[self.key.1]).await? else {
            return Ok(UpdateError::Missing);
        };
        let (highest, found): (Option<i64>, Option<i64>) = (row.try_get(0)?, row.try_get(1)?);
        if let (Some((_, offered)), Some(highest)) = (self.fence, highest.map(from_bigint))
            && highest > offered
        {
            return Ok(UpdateError::Stale(Stale { offered, highest }));
        }
        match (self.version, found) {
            (Some((_, expected)), Some(found)) if found != expected => {
                Ok(UpdateError::Changed { expected, found })
            }
            _ => Ok(UpdateError::Unclear),
        }
    }
}

impl std::fmt::Debug for Update<'_> {
    /// Shows the statement without its values, which may be sensitive.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Update").field(&self.sql()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn update_sql_has_the_requested_token_or_version_check() {
        let token = FencingToken::from_u64(7);
        let update = Update::new("seat", "id", &1_i32);
        assert_eq!(
            update.clone().set("buyer", &"ada").fence(token).sql(),
            "UPDATE \"seat\" SET \"buyer\" = $2, \"fence\" = $3 \
             WHERE \"id\" = $1 AND coalesce(\"fence\", 0) <= $3"
        );
        assert_eq!(
            update.version_column("rev", 4).sql(),
            "UPDATE \"seat\" SET \"rev\" = \"rev\" + 1 WHERE \"id\" = $1 AND \"rev\" = $2"
        );
    }

    #[test]
    fn update_sql_quotes_names_and_binds_values() {
        let value = "x'; DROP TABLE seat; --";
        let update = Update::new("se\"at; --", "id", &value).set("a b", &value);
        let sql = update.version(1).sql();
        assert!(sql.starts_with("UPDATE \"se\"\"at; --\" SET \"a b\" = $2, "));
        assert!(!sql.contains("DROP"));
    }
}
