//! What PostgreSQL's errors mean.

use std::error::Error as _;
use std::io;

use tokio_postgres::Error;
use tokio_postgres::error::DbError;

use crate::net::dial::socket_fault;
use crate::proto::{Fault, FaultKind};

/// Prefixes of SQLSTATE codes. The first match decides.
const CODES: [(&str, FaultKind); 13] = [
    ("28", FaultKind::Auth),
    ("42501", FaultKind::Permission),
    // No such table, no such schema, no such database.
    ("42P01", FaultKind::NotSetUp),
    ("3F000", FaultKind::NotSetUp),
    ("3D000", FaultKind::NotSetUp),
    // A standby, or a primary that was replaced: the next connection may lead to the new one.
    ("25006", FaultKind::NotServing),
    ("57P03", FaultKind::Loading),
    ("57P", FaultKind::ConnectionLost),
    ("53200", FaultKind::OutOfMemory),
    ("53100", FaultKind::Misconfigured),
    // Another transaction keeps a row locked, or there was a deadlock.
    ("55P03", FaultKind::Busy),
    ("40P01", FaultKind::Busy),
    // A statement_timeout that is shorter than our lock_timeout.
    ("57014", FaultKind::Busy),
];

const NO_TABLE: &str = "the table quorumlock_lease is missing: run `quorumlock sql | psql`, or add \
                        quorumlock::POSTGRES_TABLE to your migrations";

/// The user lacks a permission.
pub(super) fn denied() -> Fault {
    let detail = "needed: SELECT, INSERT and UPDATE on quorumlock_lease";
    Fault::new(FaultKind::Permission, detail)
}

/// The server is a standby, or is configured to be read-only.
pub(super) fn read_only() -> Fault {
    Fault::new(FaultKind::NotServing, "it takes no writes")
}

pub(super) fn no_table() -> Fault {
    Fault::new(FaultKind::NotSetUp, NO_TABLE)
}

/// A reply lacks the rows or columns of its statement.
pub(super) fn unreadable() -> Fault {
    Fault::new(FaultKind::Protocol, "a reply does not fit its statement")
}

/// The class of an error.
pub(super) fn fault(error: Error) -> Fault {
    if let Some(error) = error.as_db_error() {
        return server_fault(error);
    }
    let what = error.to_string();
    let cause = error.source().map(|cause| cause.to_string());
    let kind = match &*what {
        "error performing TLS handshake" => FaultKind::Tls,
        "authentication error" | "invalid configuration" => FaultKind::Auth,
        "connection closed" => FaultKind::ConnectionLost,
        _ => match error
            .into_source()
            .map(|cause| cause.downcast::<io::Error>())
        {
            Some(Ok(error)) => return socket_fault(*error),
            _ => FaultKind::Protocol,
        },
    };
    Fault::new(kind, cause.unwrap_or(what))
}

/// Keeps only the primary message. The details may quote values, and so owner tokens.
fn server_fault(error: &DbError) -> Fault {
    let code = error.code().code();
    let known = CODES.iter().find(|(start, _)| code.starts_with(start));
    match known.map(|(_, kind)| *kind) {
        Some(FaultKind::NotSetUp) if code == "42P01" => no_table(),
        Some(FaultKind::Permission) => denied(),
        kind => Fault::new(kind.unwrap_or(FaultKind::ServerError), error.message()),
    }
}
