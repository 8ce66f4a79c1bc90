//! How locks are stored in etcd. Released clients read and write the same format.

use super::messages::KeyValue;
use crate::proto::OwnerToken;
use crate::proto::queue::ClientId;
use crate::proto::side_keys::queue_key;

/// The key of a lock's waiter mark, which records that a client waits for the lock.
pub(super) fn waiter_key(key: &[u8]) -> Vec<u8> {
    [key, b":wish"].concat()
}

/// The common prefix of the keys of a lock's queue entries.
pub(super) fn queue_prefix(key: &[u8]) -> Vec<u8> {
    [&queue_key(key)[..], b":"].concat()
}

/// The key of a client's queue entry. Its value is the length of the client's turn (the time that it gets to take the
/// free lock) in milliseconds.
pub(super) fn entry_key(key: &[u8], client: ClientId) -> Vec<u8> {
    [queue_prefix(key), format!("{client:016x}").into_bytes()].concat()
}

/// The id of a lock's first lease. It is derived from the end of the owner token, because the tokens of all locks in a
/// lock set begin with the same bytes.
pub(super) fn lease_of(owner: &OwnerToken) -> i64 {
    // The id must be positive. Zero would ask etcd to choose one.
    (owner.tail() >> 1).max(1) as i64
}

/// Rounds a TTL up to whole seconds, the unit of etcd's leases.
pub(super) fn seconds(millis: u64) -> i64 {
    i64::try_from(millis.div_ceil(1000)).unwrap_or(i64::MAX)
}

/// Pads a fencing token with zeros, so that etcd's bytewise comparison orders tokens as numbers.
pub(super) fn encode_token(token: u64) -> Vec<u8> {
    format!("{token:016}").into_bytes()
}

/// Decodes the fencing token in a register, the key that stores a lock's last token. Returns zero if there is none.
pub(super) fn decode_token(register: Option<&KeyValue>) -> u64 {
    let text = register.and_then(|it| std::str::from_utf8(&it.value).ok());
    let token = text.and_then(|text| text.parse().ok());
    // A larger number has more than 16 digits, and was not written by a client.
    token.filter(|token| *token < 10_u64.pow(16)).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::Head;

    #[test]
    fn locks_of_one_set_have_different_leases() {
        let head = Head::new();
        let [one, other] = [1, 2].map(|own| {
            let mut bytes = [7; 20];
            bytes[12] = own;
            OwnerToken::new(bytes).beginning(&head)
        });
        assert_ne!(lease_of(&one), lease_of(&other));
    }
}
