//! Classifies error replies. Their text may repeat what was sent, including passwords and owner tokens. So a
//! known error is described by fixed strings from this file, and an unknown one is quoted after redaction.

use redis::{ServerError, Value};

use super::encoding::pattern;
use super::redaction::quote;
use crate::proto::{Cause, Fault, FaultKind, Locator};

const CODES: [(&str, FaultKind); 18] = [
    ("NOAUTH", FaultKind::Auth),
    ("WRONGPASS", FaultKind::Auth),
    ("DENIED", FaultKind::Auth),
    ("NOPERM", FaultKind::Permission),
    ("READONLY", FaultKind::ReadOnly),
    ("LOADING", FaultKind::Loading),
    ("MASTERDOWN", FaultKind::NotServing),
    ("CLUSTERDOWN", FaultKind::NotServing),
    ("TRYAGAIN", FaultKind::NotServing),
    ("BUSY", FaultKind::Busy),
    ("OOM", FaultKind::OutOfMemory),
    ("MISCONF", FaultKind::Misconfigured),
    ("NOREPLICAS", FaultKind::Misconfigured),
    ("WRONGTYPE", FaultKind::NotALock),
    ("MOVED", FaultKind::WrongSlot),
    ("ASK", FaultKind::WrongSlot),
    ("CROSSSLOT", FaultKind::WrongSlot),
    ("NOPROTO", FaultKind::ServerError),
];

/// The wordings, across server versions, of errors that have no code of their own.
const WORDINGS: [(&str, FaultKind); 7] = [
    ("can't run this command", FaultKind::Permission),
    ("ACL failure in script", FaultKind::Permission),
    ("unknown command", FaultKind::ServerError),
    ("max number of clients reached", FaultKind::ServerError),
    (
        "max number of clients + cluster connections reached",
        FaultKind::ServerError,
    ),
    ("without any password configured", FaultKind::Auth),
    ("DB index is out of range", FaultKind::ServerError),
];

/// The fault that lists the permissions that locks need, with these key and channel patterns. `INFO` is useful but
/// optional.
fn denied(patterns: &str) -> Fault {
    let detail = format!(
        "needed: +eval +evalsha +set +getrange +del +pttl +pexpire +time +zadd +zscore +publish, \
         {patterns}; for shared locks +zrem +zrange +zremrangebyscore"
    );
    let fault = Fault::from(FaultKind::Permission);
    fault.with_detail(detail).caused_by(Cause::AclDenied)
}

/// If `fault` lists the required permissions, names the patterns for `prefix`. Plain keys lie outside it (P39).
pub(super) fn with_patterns(fault: Fault, prefix: &[u8], plain_keys: bool) -> Fault {
    if fault.known_cause() != Some(&Cause::AclDenied) {
        return fault;
    }
    let pattern = acl_pattern(prefix);
    denied(&if plain_keys {
        format!("~{pattern}, and for each plain key ~NAME &NAME")
    } else {
        format!("~{pattern} &{pattern} (or set prefix to one that is allowed)")
    })
}

/// The pattern with which an ACL allows all keys or channels that begin with `prefix`.
pub(super) fn acl_pattern(prefix: &[u8]) -> String {
    String::from_utf8_lossy(&pattern(prefix, b"*")).into_owned()
}

/// Converts an unexpected reply into a fault.
pub(super) fn fault(reply: &Value) -> Fault {
    match reply {
        Value::ServerError(error) => server_fault(error),
        _ => Fault::new(FaultKind::Protocol, "an answer of another shape"),
    }
}

/// A reply that redirects the client, on a Sentinel service or a cluster slot (P30).
pub(super) enum Redirect {
    /// The server is no longer the primary, so the connection is useless.
    Moved(Fault),
    /// The slot is being migrated. The client never follows `ASK`, so this request fails.
    Migrating(Fault),
}

/// The redirect among the replies to one request, if there is one.
pub(super) fn redirect(replies: &[Value], locator: &Locator) -> Option<Redirect> {
    let not_serving = |detail: String| Fault::new(FaultKind::NotServing, detail);
    replies.iter().find_map(|reply| {
        let Value::ServerError(error) = reply else {
            return None;
        };
        match (classify(error)?.0, locator) {
            (code @ ("MOVED" | "READONLY"), _) => {
                let detail =
                    format!("the server that the witnesses name is not the primary: {code}");
                Some(Redirect::Moved(not_serving(detail)))
            }
            ("ASK" | "TRYAGAIN", Locator::Slot(slot)) => {
                let detail = format!("slot {slot} is being migrated");
                Some(Redirect::Migrating(
                    not_serving(detail).caused_by(Cause::SlotMigrating),
                ))
            }
            _ => None,
        }
    })
}

/// The code of an error reply, or the empty string for any other reply.
pub(super) fn code(reply: &Value) -> &str {
    match reply {
        Value::ServerError(error) => code_of(error),
        _ => "",
    }
}

/// The code of an error. Before Redis 7.0, a script wraps the error of a command:
/// `ERR Error running script …: WRONGTYPE …`.
fn code_of(error: &ServerError) -> &str {
    let wrapped = error
        .details()
        .is_some_and(|text| text.contains(": WRONGTYPE "));
    if wrapped { "WRONGTYPE" } else { error.code() }
}

/// If the error says that a command is unknown or unsupported, and locks require that command, returns its name.
fn disabled_command(text: &str) -> Option<&'static str> {
    const INDISPENSABLE: &str = "EVAL SET GETRANGE DEL PTTL PEXPIRE ZADD ZSCORE ZREM ZRANGE ZREMRANGEBYSCORE \
                                 SELECT TIME";
    let (_, rest) =
        (text.split_once("unknown command ")).or(text.split_once("unsupported command "))?;
    let mut words = rest.split(|letter: char| !letter.is_ascii_alphabetic());
    let name = words.find(|word| !word.is_empty())?;
    (INDISPENSABLE.split(' ')).find(|command| command.eq_ignore_ascii_case(name))
}

/// Whether the error is described without quoting its text.
pub(super) fn is_known(error: &ServerError) -> bool {
    known_fault(error).is_some()
}

fn server_fault(error: &ServerError) -> Fault {
    known_fault(error).unwrap_or_else(|| Fault::new(FaultKind::ServerError, quote(error)))
}

fn known_fault(error: &ServerError) -> Option<Fault> {
    let text = error.details().unwrap_or_default();
    if let Some(command) = disabled_command(text) {
        let detail = format!("locks need {command}, which this server does not offer");
        return Some(Fault::new(FaultKind::NotSetUp, detail));
    }
    // Before Redis 5 a script is replicated as text, and may not write after it has read the time.
    if text.contains("not allowed after non deterministic commands") {
        let detail =
            "the server is too old: locks need Redis 6.2 or later, with lua-replicate-commands on";
        return Some(Fault::new(FaultKind::NotSetUp, detail));
    }
    // Since Valkey 9.1, a user can be limited to some databases. A new `db=` rule replaces the user's previous one.
    if text.contains("No permissions to access database") {
        let detail = "needed: the URL's database, by default 0, among those in the user's db= rule";
        return Some(Fault::new(FaultKind::Permission, detail));
    }
    let (words, kind) = classify(error)?;
    let cause = match words {
        _ if kind == FaultKind::Permission => return Some(denied("~PREFIX* &PREFIX*")),
        "DENIED" => Cause::ProtectedMode,
        "NOREPLICAS" => Cause::TooFewReplicas,
        "unknown command" => Cause::UnknownCommand,
        _ if words.starts_with("max number of clients") => Cause::TooManyClients,
        "DB index is out of range" => Cause::NoSuchDatabase,
        _ => return Some(Fault::new(kind, words)),
    };
    Some(Fault::new(kind, words).caused_by(cause))
}

/// The row of `CODES` or `WORDINGS` that matches the error.
fn classify(error: &ServerError) -> Option<(&'static str, FaultKind)> {
    let text = error.details().unwrap_or_default();
    let coded = |word: &str| CODES.into_iter().find(|(code, _)| *code == word);
    coded(code_of(error))
        // An error about the script itself is wrapped too: `ERR Error running script …: -READONLY …`.
        .or_else(|| {
            text.split(' ')
                .find_map(|word| coded(word.strip_prefix('-')?))
        })
        .or_else(|| WORDINGS.into_iter().find(|(words, _)| text.contains(words)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_cluster_member_has_too_many_clients() {
        let reply = b"-ERR max number of clients + cluster connections reached\r\n";
        let fault = fault(&redis::parse_redis_value(reply).unwrap());
        assert_eq!(fault.known_cause(), Some(&Cause::TooManyClients));
    }

    #[test]
    fn script_error_of_an_old_server_names_the_version() {
        let reply = b"-ERR Error running script (call to f_0): @user_script:9: Write commands not allowed after non deterministic commands.\r\n";
        let fault = fault(&redis::parse_redis_value(reply).unwrap());
        assert!(fault.is_permanent());
        assert!(fault.to_string().contains("Redis 6.2 or later"), "{fault}");
    }
}
