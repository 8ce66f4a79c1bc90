//! What stands beside the key of a lock: those who share it (P18, P20), and what its holder says.

/// The key of the sorted set of those who share the lock with this key.
pub(crate) fn readers_key(lock_key: &[u8]) -> Vec<u8> {
    [lock_key, b":readers"].concat()
}

/// The key of the label: `<owner token> <text>`.
pub(crate) fn label_key(lock_key: &[u8]) -> Vec<u8> {
    [lock_key, b":label"].concat()
}

/// The key that is there while an exclusive caller waits for shared ones.
pub(crate) fn writer_intent_key(lock_key: &[u8]) -> Vec<u8> {
    [lock_key, b":wish"].concat()
}

/// The text of a label, `<owner token> <text>`, if it is this owner's.
pub(crate) fn label_of(owner: &[u8], label: &[u8]) -> Option<String> {
    let text = label.strip_prefix(owner)?.strip_prefix(b" ")?;
    Some(String::from_utf8_lossy(text).into_owned())
}
