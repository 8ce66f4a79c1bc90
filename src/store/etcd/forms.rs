//! The parts of etcd's transactions, and how locks are written there.

use super::proto::{Message, Reader};
use crate::proto::OwnerToken;

/// Beside the lock's key: somebody waits for it.
pub(super) const WISH: &[u8] = b":wish";

/// What a comparison looks at, and how: as numbered by etcd.
pub(super) const EQUAL: i64 = 0;
pub(super) const LESS: i64 = 2;
pub(super) const CREATED: i64 = 1;
pub(super) const CHANGED: i64 = 2;
pub(super) const VALUE: i64 = 3;
pub(super) const LEASE: i64 = 4;

/// The number of the lease that the lock begins with: from the end of the token, since those of a set
/// begin alike.
pub(super) fn lease_of(owner: &OwnerToken) -> i64 {
    // Positive, and not zero, which would be another number.
    (owner.tail() >> 1).max(1) as i64
}

/// Leases have whole seconds.
pub(super) fn seconds(millis: u64) -> i64 {
    i64::try_from(millis.div_ceil(1000)).unwrap_or(i64::MAX)
}

/// A token so that etcd can compare it: as text.
pub(super) fn digits(token: u64) -> Vec<u8> {
    format!("{token:016}").into_bytes()
}

/// The token that a register has.
pub(super) fn number(register: Reader<'_>) -> u64 {
    let text = std::str::from_utf8(register.bytes(5)).unwrap_or_default();
    text.parse().unwrap_or(0)
}

pub(super) fn compare(result: i64, target: i64, key: &[u8]) -> Message {
    let compare = Message::new().number(1, result).number(2, target);
    compare.bytes(3, key)
}

pub(super) fn ours(key: &[u8], owner: &OwnerToken) -> Message {
    compare(EQUAL, VALUE, key).bytes(7, &owner.hex())
}

pub(super) fn range(key: &[u8]) -> Message {
    Message::new().message(1, Message::new().bytes(1, key))
}

pub(super) fn put(put: Message) -> Message {
    Message::new().message(2, put)
}

pub(super) fn delete(key: &[u8]) -> Message {
    Message::new().message(3, Message::new().bytes(1, key))
}

/// The first key behind all that begin like this.
pub(super) fn end_of(start: &[u8]) -> Vec<u8> {
    let mut end = start.to_vec();
    while let Some(last) = end.pop() {
        if last < 0xff {
            end.push(last + 1);
            return end;
        }
    }
    // To the end of all keys.
    vec![0]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::Head;

    /// Their tokens begin alike.
    #[test]
    fn chance_gives_no_two_locks_of_a_set_one_lease() {
        let head = Head::new();
        let [one, other] = [1, 2].map(|own| {
            let mut bytes = [7; 20];
            bytes[12] = own;
            OwnerToken::new(bytes).beginning(&head)
        });
        assert_ne!(lease_of(&one), lease_of(&other));
    }
}
