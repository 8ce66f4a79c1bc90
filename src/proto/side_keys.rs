//! The keys that accompany a lock's key: its readers (P18), a writer intent (P20), its tombstone (P6), its label and its
//! stand-in.

/// The key of the sorted set of readers.
pub(crate) fn readers_key(lock_key: &[u8]) -> Vec<u8> {
    [lock_key, b":readers"].concat()
}

/// The suffix that [`queue_key`] appends to a lock's key.
pub(crate) const QUEUE_SUFFIX: &[u8] = b":queue";

/// The key of the sorted set of clients that wait for the lock (P32).
pub(crate) fn queue_key(lock_key: &[u8]) -> Vec<u8> {
    [lock_key, QUEUE_SUFFIX].concat()
}

/// The key of the lock's label, whose value is `<owner token> <text>`.
pub(crate) fn label_key(lock_key: &[u8]) -> Vec<u8> {
    [lock_key, b":label"].concat()
}

/// The key that exists while a writer waits for readers.
pub(crate) fn writer_intent_key(lock_key: &[u8]) -> Vec<u8> {
    [lock_key, b":wish"].concat()
}

/// The key that names the owners whose keys a forced release has deleted.
pub(crate) fn tombstone_key(lock_key: &[u8]) -> Vec<u8> {
    [lock_key, b":forced"].concat()
}

/// The key of the lock that fail-open callers take instead while the nodes have no vote (P10). The key of a user's lock
/// ends in a brace, so no name leads to this one, and listings pass over it.
pub(crate) fn stand_in_key(lock_key: &[u8]) -> Vec<u8> {
    [lock_key, b":stand-in"].concat()
}

/// Extracts the text from a stored label, `<owner token> <text>`. Returns `None` if the label belongs to another owner.
pub(crate) fn label_of(owner: &[u8], label: &[u8]) -> Option<String> {
    let text = label.strip_prefix(owner)?.strip_prefix(b" ")?;
    Some(String::from_utf8_lossy(text).into_owned())
}
