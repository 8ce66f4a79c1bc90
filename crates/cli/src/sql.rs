//! The text of `quorumlock sql`: the table for locks in PostgreSQL, and how to delete its old rows.

/// Deletes old rows without stopping locks.
///
/// A grant waits for a row that a deletion has locked, and the client's other requests wait behind it. So each batch
/// is a transaction of its own, and waits neither for a row nor for the disk: a deletion that a crash undoes is
/// harmless. A batch is a range of the primary key, because a search for 500 old rows would keep the first of them
/// locked while it reads the rest of the table.
const CLEAN_UP: &str = include_str!("clean_up.sql");

/// The first and the last words of the advice in the library's constant, whose text is fixed by its release. That
/// advice is a single `DELETE`, which stops locks while it runs.
const OLD_ADVICE: (&str, &str) = ("A row is some 200 bytes", "* 1048576;\n");

const ADVICE: &str = "\
A row takes about 400 bytes, and stays when its lock is free, since
-- the next token must be larger. Rows that are free may be deleted a day after their last grant,
-- since tokens follow the clock, in steps of 2^-20 seconds. One large DELETE would stop locks
-- while it runs. This statement commits in small batches, so run it outside a transaction:
";

/// [`quorumlock::POSTGRES_TABLE`], with the current advice in its comment.
pub(crate) fn table() -> String {
    let table = quorumlock::POSTGRES_TABLE;
    let (before, rest) = table.split_once(OLD_ADVICE.0).unwrap_or(("-- ", table));
    let (_, after) = rest.split_once(OLD_ADVICE.1).unwrap_or(("", rest));
    let statement: String = CLEAN_UP
        .lines()
        .map(|line| format!("--   {line}\n"))
        .collect();
    [before, ADVICE, &statement, after].concat()
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_comments_differ_from_the_constant() {
        let code = |sql: &str| {
            let lines = sql.lines().filter(|line| !line.starts_with("--"));
            Vec::from_iter(lines).join("\n")
        };
        assert_eq!(code(&super::table()), code(quorumlock::POSTGRES_TABLE));
        assert_eq!(super::table().matches("DELETE FROM").count(), 1);
    }
}
