//! Maps the engine's key names to the names on a server, and back.
//!
//! On a cluster, all keys and channels of a node share one hash tag, so that its marker, locks and registers always
//! move together (P30). The engine never sees that tag: it is inserted after the prefix in requests, and removed from
//! replies.
//!
//! ```text
//!   quorumlock:{job}   ◄──►   quorumlock:{1287}:{job}
//! ```

use std::sync::Arc;

use super::Listed;
use super::errors::{acl_pattern, with_patterns};
use crate::proto::record::RecordWrite;
use crate::proto::register::tag_of_slot;
use crate::proto::reports::Topic;
use crate::proto::{AdminOp, AdminReply, Fault, Locator, Op, Reply};

/// The names of one node's keys.
#[derive(Clone, Debug)]
pub(crate) struct Keyspace {
    /// The prefix as the engine uses it, escaped as in a lock's key.
    logical_prefix: Arc<[u8]>,
    /// The prefix as the server stores it.
    stored_prefix: Arc<[u8]>,
    database: i64,
    locator: Option<Locator>,
    /// Whether a lock's own key is its bare name (P39).
    plain: bool,
    listed: Listed,
}

impl Keyspace {
    /// The keys of a node at a fixed address.
    pub(crate) fn new(prefix: Arc<[u8]>, database: i64) -> Self {
        Keyspace {
            stored_prefix: Arc::clone(&prefix),
            logical_prefix: prefix,
            database,
            locator: None,
            plain: false,
            listed: Listed::default(),
        }
    }

    /// Adapts the keyspace to a Sentinel service or a cluster slot.
    pub(crate) fn located_by(mut self, locator: Locator) -> Self {
        if let Locator::Slot(slot) = locator {
            let tag = format!("{{{}}}:", tag_of_slot(slot));
            self.stored_prefix = [&self.logical_prefix, tag.as_bytes()].concat().into();
        }
        self.locator = Some(locator);
        self
    }

    pub(crate) fn with_plain_keys(self, plain: bool) -> Self {
        Keyspace { plain, ..self }
    }

    /// Records the client's list of nodes, so that an error can suggest the right Sentinel or cluster URL for them.
    pub(crate) fn listed_among(self, listed: Listed) -> Self {
        Keyspace { listed, ..self }
    }

    pub(super) fn is_plain(&self) -> bool {
        self.plain
    }

    pub(super) fn listed(&self) -> &Listed {
        &self.listed
    }

    pub(crate) fn locator(&self) -> Option<&Locator> {
        self.locator.as_ref()
    }

    pub(super) fn is_slot(&self) -> bool {
        matches!(self.locator, Some(Locator::Slot(_)))
    }

    /// The prefix as the server stores it.
    #[allow(clippy::misnamed_getters)]
    pub(super) fn prefix(&self) -> &[u8] {
        &self.stored_prefix
    }

    pub(super) fn database(&self) -> i64 {
        self.database
    }

    /// The server's name for a key or channel of the engine, or `None` if the names are the same.
    pub(super) fn stored(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.is_slot().then(|| {
            let (prefix, rest) = self.stored_parts(key);
            [prefix, rest].concat()
        })
    }

    /// The server's name for a key of the engine, in two parts.
    pub(super) fn stored_parts<'a>(&'a self, key: &'a [u8]) -> (&'a [u8], &'a [u8]) {
        if !self.is_slot() {
            return (b"", key);
        }
        let rest = key.strip_prefix(&*self.logical_prefix);
        debug_assert!(rest.is_some(), "a key without the prefix");
        (&self.stored_prefix, rest.unwrap_or(key))
    }

    /// The engine's name for a key or channel of the server.
    pub(super) fn logical(&self, key: Vec<u8>) -> Vec<u8> {
        match key.strip_prefix(&*self.stored_prefix) {
            Some(rest) if self.is_slot() => [&self.logical_prefix, rest].concat(),
            _ => key,
        }
    }

    /// A copy of the operation with the server's names for its keys, or `None` if the names are the same.
    pub(super) fn stored_op(&self, op: &Op) -> Option<Op> {
        let stored = |key: &[u8]| self.stored(key).unwrap_or_else(|| key.to_vec());
        let mut op = self.is_slot().then(|| op.clone())?;
        match &mut op {
            Op::Admin(
                AdminOp::Read(keys) | AdminOp::CountLocks(keys) | AdminOp::ReadMarks(keys),
            ) => keys.iter_mut().for_each(|key| *key = stored(key)),
            Op::Admin(
                AdminOp::List { start: key, .. }
                | AdminOp::ListMarks { start: key, .. }
                | AdminOp::DeleteRecord(key)
                | AdminOp::ForceRelease(key)
                | AdminOp::Inspect(key)
                | AdminOp::ReadAndNotify(key)
                | AdminOp::ReadRecord(key)
                | AdminOp::CountWaiters(key),
            ) => *key = stored(key),
            Op::Admin(AdminOp::Label { locks, .. }) => {
                let relocated = locks
                    .iter()
                    .map(|(key, owner)| (stored(key).into(), *owner));
                *locks = relocated.collect();
            }
            Op::Admin(AdminOp::WriteRecord(write)) => {
                *write = Arc::new(RecordWrite {
                    lock: stored(&write.lock).into(),
                    key: stored(&write.key),
                    record: write.record.clone(),
                    ..**write
                });
            }
            Op::Admin(AdminOp::Reports { topic, .. }) => {
                if let Topic::Readers(key) | Topic::Waiters(key) = topic {
                    *key = stored(key).into();
                }
            }
            Op::Admin(AdminOp::Time | AdminOp::Settings(_)) | Op::RecordFounders { .. } => {}
            Op::Grant { key, .. }
            | Op::Raise { key, .. }
            | Op::Extend { key, .. }
            | Op::Release { key, .. }
            | Op::SetWriterIntent { key, .. }
            | Op::ClearWriterIntent { key, .. }
            | Op::Queue { key, .. }
            | Op::Subscribe { key }
            | Op::Unsubscribe { key } => *key = stored(key).into(),
        }
        Some(op)
    }

    /// Adds advice that depends on this node's settings to a fault: the URL that the user probably meant, or the
    /// permissions for its keys.
    pub(super) fn explain(&self, fault: Fault) -> Fault {
        let fault = with_patterns(fault, &self.logical_prefix, self.plain);
        self.listed.explain(fault)
    }

    /// The ACL pattern for the keys under the prefix, in all slots of a cluster.
    pub(super) fn acl_pattern(&self) -> String {
        acl_pattern(&self.logical_prefix)
    }

    /// Converts the key names in a reply to the engine's names.
    pub(super) fn restore_names(&self, reply: &mut Reply) {
        if self.plain {
            return super::plain::restore_names(&self.logical_prefix, reply);
        }
        if let Reply::Admin(admin) = reply
            && let Ok(AdminReply::Names { names, .. } | AdminReply::MarkKeys { keys: names, .. }) =
                &mut **admin
        {
            for name in names {
                *name = self.logical(std::mem::take(name));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::key::lock_key;
    use crate::proto::{register_key, slot_of};

    #[test]
    fn lock_keys_and_fencing_counters_hash_to_the_configured_cluster_slot() {
        for (prefix, slot) in [("q:", 0), ("", 8192), ("q:", 16_383)] {
            let keyspace = Keyspace::new(prefix.as_bytes().into(), 0);
            let keyspace = keyspace.located_by(Locator::Slot(slot));
            let registers = ["job", "a}b{c"].map(|name| {
                let key = lock_key(prefix, name.as_bytes());
                let stored = keyspace.stored(&key).unwrap();
                let register = register_key(keyspace.prefix(), &stored);
                assert_eq!((slot_of(&stored), slot_of(&register)), (slot, slot));
                assert_eq!(keyspace.logical(stored), key);
                register
            });
            assert_ne!(registers[0], registers[1]);
        }
    }
}
