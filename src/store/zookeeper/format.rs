//! How locks and registers are stored in nodes.

use std::time::Duration;

use percent_encoding::{AsciiSet, CONTROLS, percent_decode, percent_encode};

use super::messages::Node;
use crate::proto::queue::ClientId;
use crate::proto::record::Record;
use crate::proto::{Fault, FaultKind, KeyState, OwnerToken};
use crate::store::queue::parse_turn;

/// The characters that are escaped in a node's name: those that ZooKeeper forbids, the escape character `%`, and the
/// dot, since `.` and `..` are not valid names.
const ESCAPED: &AsciiSet = &CONTROLS.add(b'/').add(b'%').add(b'.');

/// The name of the node for a key.
pub(super) fn name_of(key: &[u8]) -> impl std::fmt::Display {
    percent_encode(key, ESCAPED)
}

/// Decodes the key from a node's name or from its full path.
pub(super) fn key_of(path: &[u8]) -> Vec<u8> {
    let name = path.rsplit(|&byte| byte == b'/').next();
    percent_decode(name.unwrap_or_default()).collect()
}

/// The content of a register, the node that stores a lock's last fencing token.
#[derive(Clone, Copy)]
pub(super) struct Register {
    pub(super) token: u64,
    pub(super) version: i32,
    /// The number of child nodes. Each waiting client creates one.
    pub(super) waiters: u32,
}

impl Register {
    pub(super) fn read(node: &Node) -> Result<Self, Fault> {
        let text = std::str::from_utf8(&node.data).unwrap_or("?");
        let token = if text.is_empty() { "0" } else { text }.parse().ok();
        // The limit is the same as on Redis. Tokens follow the clock, and reach the limit in the year 2242.
        let Some(token) = token.filter(|token| *token < 1 << 53) else {
            let detail = "not a number that can be raised";
            return Err(Fault::new(FaultKind::Register, detail));
        };
        Ok(Register {
            token,
            version: node.stat.version,
            waiters: node.stat.children,
        })
    }
}

/// The name of a queue's entry: `queue_<lock>_<client>_<turn in milliseconds>_<sequence>`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Entry {
    /// See [`Entry::lock_id`].
    pub(super) lock: u64,
    /// It stays the same across reconnects.
    pub(super) client: ClientId,
    pub(super) turn: Duration,
    pub(super) sequence: i64,
}

impl Entry {
    /// The FNV-1a hash of the key, which distinguishes the locks that share a register. A collision is harmless: the
    /// two locks would merely share a queue.
    pub(super) fn lock_id(key: &[u8]) -> u64 {
        let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
        key.iter().fold(0xcbf2_9ce4_8422_2325, step)
    }

    /// The name as a client requests it. The server appends the sequence number.
    pub(super) fn name_before_sequence(key: &[u8], client: ClientId, turn: Duration) -> String {
        let (lock, turn) = (Entry::lock_id(key), turn.as_millis());
        format!("queue_{lock:x}_{client:x}_{turn}_")
    }

    pub(super) fn parse(name: &str) -> Option<Self> {
        let mut fields = name.strip_prefix("queue_")?.split('_');
        let mut hex = || u64::from_str_radix(fields.next()?, 16).ok();
        Some(Entry {
            lock: hex()?,
            client: hex()?,
            turn: parse_turn(fields.next()?),
            sequence: fields.next()?.parse().ok()?,
        })
    }

    /// Whether the sequence number reflects the order of arrival. ZooKeeper's counter for a node's children has 31
    /// bits, and after it overflows the numbers are meaningless.
    pub(super) fn is_ordered(&self) -> bool {
        (0..i32::MAX.into()).contains(&self.sequence)
    }
}

/// The content of a lock's node.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Holder {
    /// `None` if the node is not a lock.
    pub(super) owner: Option<OwnerToken>,
    /// The session that the node belongs to.
    pub(super) session: i64,
    /// An upper bound of the remaining time that any holder has been promised.
    pub(super) ttl: Duration,
    pub(super) label: String,
    /// The fencing token of the lock's ticket, if the lock has been detached as a ticket.
    pub(super) ticket: Option<u64>,
}

impl Holder {
    /// Reads `<owner> ttl=<ms>[,ticket=<token>] 0 <label>`, or the other stored form,
    /// `<owner> <password> <ms> <label>`, whose password is ignored.
    pub(super) fn read(node: &Node) -> Self {
        let text = String::from_utf8_lossy(&node.data);
        let mut fields = text.splitn(4, ' ');
        let [owner, second, third, label] = [(); 4].map(|()| fields.next().unwrap_or_default());
        let (second, ticket) = second.split_once(",ticket=").unwrap_or((second, ""));
        let millis = second.strip_prefix("ttl=").unwrap_or(third);
        Holder {
            owner: OwnerToken::parse(owner.as_bytes()),
            session: node.stat.session,
            ttl: Duration::from_millis(millis.parse().unwrap_or(0)),
            label: label.to_owned(),
            ticket: ticket.parse().ok(),
        }
    }

    /// The node's data, in the first form that [`Holder::read`] describes. Its third field is always 0.
    pub(super) fn encode(&self) -> String {
        let owner = self.owner.map(|owner| owner.text().to_string());
        let (owner, millis) = (owner.unwrap_or_default(), self.ttl.as_millis());
        let ticket = self.ticket.map(|token| format!(",ticket={token}"));
        let (ticket, label) = (ticket.unwrap_or_default(), &self.label);
        format!("{owner} ttl={millis}{ticket} 0 {label}")
    }

    /// The ticket's record is part of the lock's node, so that it moves and ends with the lock.
    pub(super) fn ticket_record(&self) -> Option<Record> {
        Some(Record {
            version: (self.ticket?, 0),
            text: self.owner?.text(),
        })
    }

    /// ZooKeeper does not report when a session was last renewed, so the whole TTL is given as the time left.
    pub(super) fn key_state(&self) -> KeyState {
        let label = Some(self.label.clone()).filter(|label| !label.is_empty());
        self.owner.map_or(KeyState::Foreign, |owner| {
            KeyState::read(&owner.hex(), Some(self.ttl), label)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queue_znode_name_round_trips_and_sequence_overflow_is_detected() {
        let (client, turn) = ((1 << 63) + 5, Duration::from_millis(306));
        let name = Entry::name_before_sequence(b"a", client, turn);
        assert_eq!(name, "queue_af63dc4c8601ec8c_8000000000000005_306_");
        let parse = |sequence| Entry::parse(&format!("{name}{sequence}")).unwrap();
        let entry = parse("0000000042");
        assert_eq!((entry.client, entry.turn), (client, turn));
        assert!(entry.sequence == 42 && entry.is_ordered());
        assert!(!parse("2147483647").is_ordered() && !parse("-2147483648").is_ordered());
        assert_eq!(Entry::parse("100004a2b6c0001"), None);
    }
}
