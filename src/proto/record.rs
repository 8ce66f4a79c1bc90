//! Records: small versioned values beside a lock, which only its holder can write (P35, P36).

use std::sync::Arc;
use std::time::Duration;

use super::OwnerToken;

/// The suffix that [`done_key`] appends to a lock's key.
pub(crate) const DONE: &[u8] = b":done";
const LEADER: &[u8] = b":leader";
const TICKET: &[u8] = b":ticket";

/// The key of the record of a job's last run.
pub(crate) fn done_key(lock: &[u8]) -> Vec<u8> {
    [lock, DONE].concat()
}

/// The key of the lock, if `key` is a [`done_key`].
pub(crate) fn lock_of_done(key: &[u8]) -> Option<&[u8]> {
    key.strip_suffix(DONE)
}

/// The key of the record of a leader's term and value. Watchers subscribe to this key.
pub(crate) fn leader_key(lock: &[u8]) -> Vec<u8> {
    [lock, LEADER].concat()
}

/// The key of the record that stores the fencing token of a detached lease. If `owner` is given, the key includes a
/// part of that token, so that each lease has its own key.
pub(crate) fn ticket_key(lock: &[u8], owner: Option<&OwnerToken>) -> Vec<u8> {
    let owner = owner.map(|owner| format!(":{:016x}", owner.tail()));
    [lock, TICKET, owner.unwrap_or_default().as_bytes()].concat()
}

/// The key of the lock, if `key` is a [`ticket_key`] without an owner.
#[cfg(feature = "zookeeper")]
pub(crate) fn lock_of_ticket(key: &[u8]) -> Option<&[u8]> {
    key.strip_suffix(TICKET)
}

/// Whether `key` is the key of a leader record.
#[cfg(any(feature = "etcd", feature = "postgres", feature = "zookeeper"))]
pub(crate) fn is_leader_key(key: &[u8]) -> bool {
    key.ends_with(LEADER)
}

/// Whether `key` is the key of a leader record or of a done mark. A subscription to such a key is notified of every
/// write, and does not count as a waiter for the lock.
#[cfg(any(feature = "etcd", feature = "zookeeper"))]
pub(crate) fn is_followed_record(key: &[u8]) -> bool {
    is_leader_key(key) || key.ends_with(DONE)
}

/// A value that is only ever replaced by one with the same or a larger version.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Record {
    /// Both numbers are below 2⁵³, so that Lua compares them exactly.
    pub(crate) version: (u64, u64),
    pub(crate) text: String,
}

impl Record {
    /// The stored form. The numbers have a fixed width, so the first 33 bytes sort like the version.
    pub(crate) fn encode(&self) -> String {
        let (major, minor) = self.version;
        format!("{major:016} {minor:016} {}", self.text)
    }

    /// Returns `None` for anything that [`Record::encode`] did not produce.
    pub(crate) fn decode(stored: &[u8]) -> Option<Record> {
        let mut parts = std::str::from_utf8(stored).ok()?.splitn(3, ' ');
        let mut number = || {
            let digits = parts.next().filter(|digits| digits.len() == 16)?;
            let digits = Some(digits).filter(|it| it.bytes().all(|byte| byte.is_ascii_digit()));
            digits?.parse().ok()
        };
        let version = (number()?, number()?);
        let text = parts.next()?.to_owned();
        Some(Record { version, text })
    }
}

/// Stores a record if `lock` belongs to `owner` and the stored version is not larger.
///
/// The reply says whether `owner` held the lock. Subscribers of `key` are notified either way, so that a leader can
/// still announce its departure after it has released the lock.
#[derive(Debug)]
pub(crate) struct RecordWrite {
    pub(crate) lock: Arc<[u8]>,
    pub(crate) owner: OwnerToken,
    pub(crate) key: Vec<u8>,
    pub(crate) record: Record,
    /// How long the record is kept, or `None` to keep it permanently. A store that can tie the record to the lock's
    /// lease keeps it for as long as the lock instead. The exception is a job's done mark, which always outlasts its
    /// lock, and which ZooKeeper keeps until it is deleted.
    pub(crate) lasts: Option<Duration>,
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn encoding_round_trips_and_keeps_the_order(
            versions in [(0..1_u64 << 53, 0..1_u64 << 53), (0..1_u64 << 53, 0..1_u64 << 53)],
            text in ".{0,20}",
        ) {
            let [one, other] = versions.map(|version| Record { version, text: text.clone() });
            prop_assert_eq!(&Record::decode(one.encode().as_bytes()).unwrap(), &one);
            prop_assert_eq!(one.encode().cmp(&other.encode()), one.cmp(&other));
        }
    }

    #[test]
    fn foreign_data_is_not_a_record() {
        for stored in ["", "1 2 x", "0000000000000001 +000000000000002 x"] {
            assert_eq!(Record::decode(stored.as_bytes()), None, "{stored}");
        }
    }
}
