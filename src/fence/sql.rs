//! The fencing SQL for PostgreSQL as plain text, for services that use sqlx, diesel or another client.
//!
//! This module needs no feature. Run [`CREATE_TABLE`] once, then run [`CHECK`] at the start of each
//! transaction that writes under a lock, and roll back unless it returns `accepted`.
//! `examples/services/src/bin/sqlx.rs` is a complete program.
//!
//! ```
//! use quorumlock::{FencingToken, fence};
//!
//! # let token = FencingToken::from_u64(34);
//! // The statement, and its two parameters.
//! let (sql, resource, token) = (fence::sql::CHECK, "seat/12a".as_bytes(), i64::try_from(token)?);
//! # assert!(sql.contains("$2") && token == 34);
//! # Ok::<(), std::num::TryFromIntError>(())
//! ```

use crate::proto::migrations::one_statement;

/// Creates the table `quorumlock_fence`, or upgrades the table of an earlier release and keeps its tokens.
///
/// It is a single statement, made of `migrations/0001_quorumlock_fence.up.sql` and
/// `migrations/0003_quorumlock_fence_shared.up.sql`. Running it again changes nothing, and several sessions may
/// run it at once. `quorumlock sql --fence` prints it.
///
/// Do not use this constant as a migration: its text may differ between releases, which tools that keep checksums
/// refuse. Copy those two files into your own migrations instead. Send the SQL whole, since it has semicolons inside
/// comments and blocks.
pub const CREATE_TABLE: &str = one_statement!(
    include_str!("../../migrations/0001_quorumlock_fence.up.sql"),
    include_str!("../../migrations/0003_quorumlock_fence_shared.up.sql")
);

/// Undoes [`CREATE_TABLE`]: the text of `migrations/0001_quorumlock_fence.down.sql`. For a migration, copy that file.
pub const DROP_TABLE: &str = include_str!("../../migrations/0001_quorumlock_fence.down.sql");

/// Checks a token against the highest tokens that a resource has seen, and records it.
///
/// `$1` is the resource's name (`bytea`, 1 to 2,000 bytes) and `$2` the token (`bigint`). One row is returned:
///
/// | column | type | meaning |
/// |---|---|---|
/// | `accepted` | `boolean` | `false` if the token is stale or zero: roll back |
/// | `highest` | `bigint` | the highest token that this one was compared with |
///
/// The resource's row stays locked until the transaction ends, so run the statement in the same transaction as the
/// writes that it protects. It handles the tokens of shared and of exclusive holders.
// Shared tokens are the multiples of 128, and are compared with exclusive tokens only (P21).
pub const CHECK: &str = "\
INSERT INTO quorumlock_fence AS seen (resource, highest, shared)
VALUES (
    $1::bytea,
    CASE WHEN $2::bigint % 128 = 0 THEN 0 ELSE $2 END,
    CASE WHEN $2 % 128 = 0 THEN $2 ELSE 0 END
)
ON CONFLICT (resource) DO UPDATE SET
    highest = greatest(seen.highest, excluded.highest),
    shared = greatest(seen.shared, excluded.shared)
RETURNING
    $2 > 0 AND $2 >= seen.highest AND ($2 % 128 = 0 OR $2 >= seen.shared) AS accepted,
    CASE WHEN $2 % 128 = 0 THEN seen.highest ELSE greatest(seen.highest, seen.shared) END AS highest";

/// Reads the highest token that a resource has seen, without locking anything.
///
/// `$1` is the resource's name (`bytea`). It returns one row with the column `highest` (`bigint`), or no
/// row for a resource that was never checked.
// The column `shared` is read through JSON, so that the query also works on an older table that lacks that column.
pub const HIGHEST: &str = "\
SELECT greatest(highest, (to_jsonb(seen) ->> 'shared')::bigint) AS highest
FROM quorumlock_fence AS seen WHERE resource = $1::bytea";
