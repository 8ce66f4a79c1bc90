//! Makes the statements that create the PostgreSQL tables.

/// Joins SQL texts into one `DO` block, because clients that prepare their statements accept only one at a time.
///
/// `IF NOT EXISTS` does not see a table that another session has yet to commit, so the sessions take turns under an
/// advisory lock. All tables share it, so that transactions may create them in any order. Its number has 19 digits, and
/// those of waiting clients have 18.
macro_rules! one_statement {
    ($($sql:expr),+) => {
        concat!(
            "DO $quorumlock$ BEGIN\n\n",
            "-- Sessions that run this at the same time take turns.\n",
            "PERFORM pg_advisory_xact_lock(8175563236203146347);\n\n",
            $($sql, "\n",)+
            "END $quorumlock$;\n",
        )
    };
}

pub(crate) use one_statement;
