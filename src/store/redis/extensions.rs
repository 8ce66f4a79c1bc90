//! How one connection sends several extensions in one script call.
//!
//! Consecutive extensions with the same TTL are collected, and written before the next other request, so the order on
//! the connection is preserved (P2). A batch can only confirm a lease. An extension that it does not confirm is repeated
//! alone, because the cause may be the batch itself: a cluster refuses keys of several slots, an ACL refuses the call
//! for one of its keys, and a proxy routes it by its first key. None of these may cost a lock.

use redis::Value;

use super::errors::code;
use super::pipeline::{Pipeline, Purpose};
use super::{Keyspace, Script, plain, requests};
use crate::clock::Instant;
use crate::proto::{Op, Reply, RequestId, Work};

/// The most extensions in one call. A larger batch would be little cheaper per lease, and would keep the server's other
/// clients waiting.
const MAX_BATCH: usize = 64;

#[derive(Default)]
pub(super) struct Extensions {
    /// The extensions that are not written yet, their TTL, and the time when the first of them was collected.
    collected: Vec<(RequestId, Op)>,
    ttl_millis: u64,
    collected_at: Option<Instant>,
    /// The last extension whose key a batch did not find.
    missed: Option<RequestId>,
    /// Whether batches have turned out not to work on this connection.
    refused: bool,
}

impl Extensions {
    /// The TTL of `op`, if it is an extension that can join a batch.
    pub(super) fn batch_ttl(&self, op: &Op) -> Option<u64> {
        match op {
            Op::Extend {
                owner,
                ttl_millis,
                restore: false,
                ..
            } if !self.refused && !owner.is_shared() => Some(*ttl_millis),
            _ => None,
        }
    }

    /// Whether an extension with this TTL fits into the batch that is being collected.
    pub(super) fn has_room(&self, ttl_millis: u64) -> bool {
        self.ttl_millis == ttl_millis && self.collected.len() < MAX_BATCH
    }

    /// Keeps an extension until [`Extensions::flush`]. The batch must be empty, or have room for it.
    pub(super) fn collect(&mut self, id: RequestId, op: Op, ttl_millis: u64, now: Instant) {
        self.ttl_millis = ttl_millis;
        self.collected.push((id, op));
        self.collected_at.get_or_insert(now);
    }

    /// Writes the collected extensions. This must come before any other request is written.
    #[inline]
    pub(super) fn flush(&mut self, keyspace: &Keyspace, to: &mut Pipeline) {
        let Some(now) = self.collected_at.take() else {
            return;
        };
        if self.collected.len() > 1 {
            self.write_batch(keyspace, to, now);
        } else if let Some((id, op)) = self.collected.pop() {
            let stored = keyspace.stored_op(&op);
            let replies =
                requests::write(stored.as_ref().unwrap_or(&op), keyspace.prefix(), false, to);
            to.expect(replies, Purpose::Work(Work::Request(id, op)), now);
        }
    }

    fn write_batch(&mut self, keyspace: &Keyspace, to: &mut Pipeline, now: Instant) {
        let leases = self.collected.iter().filter_map(|(_, op)| match op {
            Op::Extend { key, owner, .. } => Some((key, owner)),
            _ => None,
        });
        let count = self.collected.len();
        let mut words = to.begin_call(Script::ExtendBatch, count, count + 1);
        for (key, _) in leases.clone() {
            let (prefix, rest) = keyspace.stored_parts(key);
            words = match keyspace.is_plain().then(|| plain::name_of(key)).flatten() {
                Some(name) => words.word(&name),
                None => words.joined([prefix, rest]),
            };
        }
        for (_, owner) in leases {
            words = words.word(&owner.hex());
        }
        words.number(self.ttl_millis);
        let purpose = |(id, op)| Purpose::ExtensionInBatch(id, op);
        to.expect_batch(self.collected.drain(..).map(purpose), now);
    }

    /// Reads the reply to one extension of a batch. Returns `None` if the extension must be repeated alone.
    pub(super) fn on_batch_reply(&mut self, id: RequestId, reply: &Value) -> Option<Reply> {
        match reply {
            Value::Int(1) => return Some(Reply::Renewed),
            Value::Int(_) => self.missed = Some(id),
            error => self.refused |= matches!(code(error), "CROSSSLOT" | "NOPERM" | "ERR"),
        }
        None
    }

    /// Notes the reply to a request that was sent alone. If it renews a key that a batch did not find, a proxy has sent
    /// that batch to another server.
    pub(super) fn on_single_reply(&mut self, id: RequestId, reply: &Reply) {
        self.refused |= self.missed == Some(id) && *reply == Reply::Renewed;
    }

    /// The number of extensions that are not written yet.
    pub(super) fn collected(&self) -> usize {
        self.collected.len()
    }

    pub(super) fn collected_at(&self) -> Option<Instant> {
        self.collected_at
    }
}
