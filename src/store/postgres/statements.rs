//! The SQL that a connection runs, with the types of its parameters.

use tokio_postgres::types::{ToSql, Type};

/// One statement. Types are spelled out so that it can run unprepared in one round trip.
#[derive(Debug)]
pub(super) struct Sql {
    pub(super) text: &'static str,
    pub(super) types: &'static [Type],
}

impl Sql {
    pub(super) const fn new(text: &'static str, types: &'static [Type]) -> Sql {
        Sql { text, types }
    }

    pub(super) fn with<'a>(&'static self, values: &[&'a (dyn ToSql + Sync)]) -> Query<'a> {
        let values = values.to_vec();
        Query { sql: self, values }
    }
}

/// A statement with its arguments.
pub(super) struct Query<'a> {
    pub(super) sql: &'static Sql,
    pub(super) values: Vec<&'a (dyn ToSql + Sync)>,
}

const KEYS: Type = Type::BYTEA_ARRAY;
const OWNERS: Type = Type::TEXT_ARRAY;
const NUMBERS: Type = Type::INT8_ARRAY;

pub(super) static GRANT: Sql = Sql::new(
    include_str!("sql/grant.sql"),
    &[KEYS, OWNERS, NUMBERS, NUMBERS],
);
pub(super) static EXTEND: Sql = Sql::new(
    include_str!("sql/extend.sql"),
    &[KEYS, OWNERS, NUMBERS, NUMBERS, NUMBERS],
);
pub(super) static RELEASE: Sql = Sql::new(include_str!("sql/release.sql"), &[KEYS, OWNERS]);
pub(super) static MARK_WANTED: Sql = Sql::new(include_str!("sql/mark_wanted.sql"), &[KEYS, OWNERS]);
pub(super) static NOTIFY: Sql = Sql::new(include_str!("sql/notify.sql"), &[KEYS]);

/// The statements that a direct connection prepares. Planning one takes longer than running it.
pub(super) const PREPARED: [&Sql; 5] = [&GRANT, &EXTEND, &RELEASE, &MARK_WANTED, &NOTIFY];
