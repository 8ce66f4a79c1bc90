//! The commands that ask a *witness* (a sentinel or a cluster member) for the primary (P28), and their replies in
//! RESP2.

use std::collections::HashMap;
use std::time::Duration;

use redis::{Value, from_redis_value_ref};

use super::Keyspace;
use super::encoding::Words;
use super::errors::{code, fault};
use super::identity::is_word;
use crate::proto::register::marker_key;
use crate::proto::topology::SentinelReport;
use crate::proto::{Cause, Credentials, Fault, FaultKind, HostPort, printable};

fn command(words: &[&[u8]]) -> Vec<u8> {
    let mut bytes = Vec::new();
    Words::begin(&mut bytes, words.len()).all(words.iter().copied());
    bytes
}

/// The `AUTH` command, if there is a password. The user name `default` is omitted, because older servers accept no user
/// name.
pub(crate) fn auth(who: &Credentials) -> Option<Vec<u8>> {
    let password = who.password.as_ref()?.as_bytes();
    Some(
        match who.username.as_deref().filter(|user| *user != "default") {
            Some(user) => command(&[b"AUTH", user.as_bytes(), password]),
            None => command(&[b"AUTH", password]),
        },
    )
}

/// Reads the reply to [`auth`].
///
/// # Errors
/// The credentials are wrong. Other errors, as from a server that needs no password, are ignored: the next reply shows
/// whether the server accepts commands.
pub(crate) fn read_auth(reply: &Value) -> Result<(), Fault> {
    match code(reply) {
        "WRONGPASS" => Err(fault(reply)),
        _ => Ok(()),
    }
}

/// Checks that `reply` is not one with which a server turns a connection away, whatever it has been sent.
///
/// # Errors
/// The server is in protected mode, or has too many clients.
pub(super) fn check_admitted(reply: &Value) -> Result<(), Fault> {
    if code(reply) == "DENIED" || says(reply, "max number of clients") {
        return Err(fault(reply));
    }
    Ok(())
}

fn says(reply: &Value, words: &str) -> bool {
    matches!(reply, Value::ServerError(error) if error.details().is_some_and(|text| text.contains(words)))
}

/// Asks a sentinel for the primary of `service`.
pub(crate) fn ask_sentinel(service: &str) -> Vec<u8> {
    command(&[b"SENTINEL", b"GET-MASTER-ADDR-BY-NAME", service.as_bytes()])
}

/// Reads the reply to [`ask_sentinel`].
///
/// # Errors
/// The reply names no primary. The fault gives the reason.
pub(crate) fn read_sentinel(reply: &Value, service: &str) -> Result<HostPort, Fault> {
    if let Ok((host, port)) = from_redis_value_ref::<(String, u16)>(reply) {
        return address(&host, port, None);
    }
    let why = fault(reply);
    let (kind, detail) = match (reply, why.kind()) {
        (Value::Nil, _) => (
            FaultKind::NotSetUp,
            format!("it monitors no service named {service}"),
        ),
        (_, FaultKind::Auth) => (FaultKind::Auth, "sentinels need sentinel_password".into()),
        (_, FaultKind::Permission) => (
            FaultKind::Permission,
            "needed: +sentinel|get-master-addr-by-name".into(),
        ),
        _ if why.known_cause() == Some(&Cause::UnknownCommand) => (
            FaultKind::NotSetUp,
            "it is not a sentinel; list the sentinels, or write redis://".into(),
        ),
        _ => return Err(why),
    };
    Err(Fault::new(kind, detail))
}

/// Asks a sentinel for its record of the primary of `service`.
pub(crate) fn ask_report(service: &str) -> Vec<u8> {
    command(&[b"SENTINEL", b"MASTER", service.as_bytes()])
}

/// Parses the sentinel's record of `primary` from its reply to [`ask_report`]. Returns `None` if the record is
/// unreadable, is about another server, or does not show that server as a primary.
///
/// `role-reported-time` gives the tenure: how long the sentinel has seen this server as the primary. A sentinel resets
/// it when it starts, when it switches to another primary, and when the server reports another role. During a failover
/// the record is still that of the old primary.
pub(crate) fn read_report(reply: &Value, primary: &HostPort) -> Option<SentinelReport> {
    let record: HashMap<String, String> = from_redis_value_ref(reply).ok()?;
    let recorded = address(record.get("ip")?, record.get("port")?.parse().ok()?, None).ok()?;
    let millis = record.get("role-reported-time")?.parse().ok()?;
    let is_primary = recorded == *primary && record.get("role-reported")? == "master";
    let run_id = record
        .get("runid")
        .filter(|id| !id.is_empty() && is_word(id));
    let down_after = record
        .get("down-after-milliseconds")
        .and_then(|millis| millis.parse().ok());
    is_primary.then_some(SentinelReport {
        down_after: down_after.map(Duration::from_millis),
        tenure: Duration::from_millis(millis),
        failovers: record.get("config-epoch")?.parse().ok()?,
        run_id: run_id.map(|id| id.as_str().into()),
    })
}

/// Whether the reply says that the user lacks permission for the command.
pub(crate) fn is_forbidden(reply: &Value) -> bool {
    code(reply) == "NOPERM"
}

/// Asks a cluster member which server owns a node's slot, by reading the marker key in that slot. A member that does
/// not own the slot answers with a redirect. This is far cheaper than fetching the slot map.
pub(crate) fn ask_member(keyspace: &Keyspace) -> Vec<u8> {
    command(&[b"GETRANGE", &marker_key(keyspace.prefix()), b"0", b"0"])
}

/// Reads the reply of `member` to [`ask_member`]. `None` means that `member` itself owns the slot.
///
/// # Errors
/// The reply names no primary. The fault gives the reason.
pub(crate) fn read_member(reply: &Value, member: &str) -> Result<Option<HostPort>, Fault> {
    match (reply, code(reply)) {
        // The source of a migration still owns the slot.
        (Value::BulkString(_), _) | (_, "ASK" | "TRYAGAIN") => Ok(None),
        (Value::ServerError(error), "MOVED") => {
            let target = error.details().and_then(|text| text.split(' ').nth(1));
            let (host, port) = target
                .and_then(|it| it.rsplit_once(':'))
                .unwrap_or_default();
            address(host, port.parse().unwrap_or(0), Some(member)).map(Some)
        }
        _ => Err(not_a_member(reply)),
    }
}

/// Asks for the slot map, which has a member's own address and id.
pub(crate) fn ask_slots() -> Vec<u8> {
    command(&[b"CLUSTER", b"SLOTS"])
}

/// The primary of a slot, according to a member's slot map.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SlotOwner {
    pub(crate) address: HostPort,
    /// The primary's id in the cluster, which stays the same when its address changes.
    pub(crate) id: Option<String>,
}

/// The primary of `slot` in the reply of `member` to [`ask_slots`].
///
/// # Errors
/// The reply names no primary for the slot. The fault gives the reason.
pub(crate) fn read_slots(reply: &Value, slot: u16, member: &str) -> Result<SlotOwner, Fault> {
    let Value::Array(ranges) = reply else {
        return Err(not_a_member(reply));
    };
    let owner = ranges.iter().find_map(|range| match range.as_sequence()? {
        [
            Value::Int(first),
            Value::Int(last),
            Value::Array(primary),
            ..,
        ] if (*first..=*last).contains(&slot.into()) => {
            let host = from_redis_value_ref::<Option<String>>(primary.first()?).ok()?;
            let port = from_redis_value_ref::<u16>(primary.get(1)?).ok()?;
            let id = primary.get(2).and_then(|id| from_redis_value_ref(id).ok());
            Some((host, port, id))
        }
        _ => None,
    });
    let unassigned = || Fault::new(FaultKind::NotServing, format!("slot {slot} has no primary"));
    let (host, port, id) = owner.ok_or_else(unassigned)?;
    let address = address(&host.unwrap_or_default(), port, Some(member))?;
    Ok(SlotOwner { address, id })
}

fn not_a_member(reply: &Value) -> Fault {
    let why = fault(reply);
    if says(reply, "cluster support disabled") || says(reply, "unknown command") {
        let detail = "it is not a member of a cluster; write redis:// or redis+sentinel://";
        Fault::new(FaultKind::NotSetUp, detail)
    } else {
        why
    }
}

/// If a cluster member has denied a question, names the permissions that the questions about `keyspace` need.
pub(super) fn with_member_permissions(why: Fault, keyspace: &Keyspace) -> Fault {
    if why.known_cause() != Some(&Cause::AclDenied) {
        return why;
    }
    let pattern = keyspace.acl_pattern();
    Fault::new(
        why.kind(),
        format!("needed: +cluster|slots +getrange ~{pattern}"),
    )
}

/// Validates an address that a sentinel or a cluster member has reported. A cluster member reports an empty host to
/// mean its own host.
fn address(host: &str, port: u16, own_host: Option<&str>) -> Result<HostPort, Fault> {
    let host = own_host.filter(|_| host.is_empty()).unwrap_or(host);
    let allowed = |c: char| c.is_ascii_alphanumeric() || "-_.:".contains(c);
    if port == 0 || !(1..=253).contains(&host.len()) || !host.chars().all(allowed) {
        let detail = format!(
            "it names the primary \"{}\", which is no address",
            printable(host)
        );
        return Err(Fault::new(FaultKind::Protocol, detail));
    }
    let host = host.to_ascii_lowercase().into();
    Ok(HostPort { host, port })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reply(text: &str) -> Value {
        redis::parse_redis_value(text.as_bytes()).unwrap()
    }

    #[test]
    fn redirect_is_parsed_in_every_address_form() {
        let named = |target: &str| {
            let moved = reply(&format!("-MOVED 7 {target}\r\n"));
            read_member(&moved, "asked").map(|primary| primary.unwrap().to_string())
        };
        assert_eq!(named("10.0.0.1:7000").unwrap(), "10.0.0.1:7000");
        assert_eq!(named("::1:7000").unwrap(), "[::1]:7000");
        assert_eq!(named(":7000").unwrap(), "asked:7000");
        assert_eq!(
            named("Redis-1.example:7000").unwrap(),
            "redis-1.example:7000"
        );
        for broken in ["?:7000", "host", "host:0", "host:70000", ""] {
            assert_eq!(named(broken).unwrap_err().kind(), FaultKind::Protocol);
        }
    }

    #[test]
    fn sentinel_report_about_another_server_is_ignored() {
        let primary = address("db", 6379, None).unwrap();
        let tenure = |port: &str, role: &str, time: &str| {
            let record = format!(
                "ip DB port {port} role-reported {role} role-reported-time {time} config-epoch 0"
            );
            let words = record.split(' ').map(|it| Value::BulkString(it.into()));
            read_report(&Value::Array(words.collect()), &primary).map(|it| it.tenure)
        };
        assert_eq!(
            tenure("6379", "master", "7000"),
            Some(Duration::from_secs(7))
        );
        assert_eq!(tenure("6380", "master", "7000"), None);
        assert_eq!(tenure("6379", "slave", "7000"), None);
        assert_eq!(tenure("6379", "master", "-1"), None);
        assert_eq!(read_report(&reply("-NOPERM no\r\n"), &primary), None);
    }

    #[test]
    fn migration_source_still_owns_the_slot() {
        for text in ["-ASK 7 10.0.0.2:7000\r\n", "$1\r\n1\r\n", "$0\r\n\r\n"] {
            assert_eq!(read_member(&reply(text), "asked"), Ok(None));
        }
    }

    #[test]
    fn cluster_slots_reply_without_a_host_refers_to_the_queried_member() {
        let map = reply("*1\r\n*3\r\n:0\r\n:99\r\n*3\r\n$-1\r\n:7000\r\n$2\r\nid\r\n");
        let owner = read_slots(&map, 99, "asked").unwrap();
        assert_eq!(owner.address.to_string(), "asked:7000");
        assert_eq!(owner.id.as_deref(), Some("id"));
        let unassigned = read_slots(&map, 100, "asked").unwrap_err();
        assert_eq!(unassigned.kind(), FaultKind::NotServing);
    }
}
