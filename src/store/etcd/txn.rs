//! etcd's transactions, and the key-value pairs that they return.

use super::grpc::Status;
use super::messages::{
    Compare, DeleteRangeRequest, KeyValue, Operand, Operation, PutRequest, RangeRequest,
    RangeResponse, RequestOp, TxnRequest, TxnResponse,
};

/// The lease id of a key that never expires.
pub(super) const NO_LEASE: i64 = 0;

/// The key-value pairs of a `RangeResponse`.
///
/// # Errors
/// A pair is damaged or missing. This must be an error, because protobuf reads absent fields as empty, and an empty
/// result would look like a free lock.
pub(super) fn pairs_of(response: RangeResponse) -> Result<Vec<KeyValue>, Status> {
    let pairs = response.kvs;
    // `count` is the number of keys in the whole range, regardless of the request's limit.
    let is_counted = if response.more {
        !pairs.is_empty()
    } else {
        response.count <= pairs.len() as i64
    };
    if is_counted && pairs.iter().all(|pair| !pair.key.is_empty()) {
        Ok(pairs)
    } else {
        Err(Status::unreadable())
    }
}

/// A `RangeRequest` for one key.
pub(super) fn range(key: &[u8]) -> RangeRequest {
    RangeRequest {
        key: key.to_vec(),
        ..RangeRequest::default()
    }
}

/// A `RangeRequest` for all keys with this prefix.
pub(super) fn prefix_range(prefix: &[u8]) -> RangeRequest {
    RangeRequest {
        range_end: prefix_end(prefix),
        ..range(prefix)
    }
}

/// The first key after all keys with this prefix.
pub(super) fn prefix_end(prefix: &[u8]) -> Vec<u8> {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if last < 0xff {
            end.push(last + 1);
            return end;
        }
    }
    // etcd treats a range end of one zero byte as "no upper bound".
    vec![0]
}

/// A transaction: if all conditions hold, its operations run; otherwise its `else_get` reads do.
#[derive(Default)]
#[must_use]
pub(super) struct Txn(TxnRequest);

impl Txn {
    pub(super) fn new() -> Self {
        Txn::default()
    }

    fn condition(mut self, condition: Compare) -> Self {
        self.0.compare.push(condition);
        self
    }

    fn if_equal(self, key: &[u8], operand: Operand) -> Self {
        self.condition(Compare::new(key, Compare::EQUAL, operand))
    }

    pub(super) fn if_absent(self, key: &[u8]) -> Self {
        self.if_created_at(key, 0)
    }

    /// Adds the condition that no key has this prefix.
    pub(super) fn if_none_below(self, prefix: &[u8]) -> Self {
        self.condition(Compare {
            range_end: prefix_end(prefix),
            ..Compare::new(prefix, Compare::EQUAL, Operand::CreateRevision(0))
        })
    }

    pub(super) fn if_created_at(self, key: &[u8], revision: i64) -> Self {
        self.if_equal(key, Operand::CreateRevision(revision))
    }

    /// Adds the condition that the key has not been written since `seen` was read. If `seen` is `None`, the key must
    /// still be absent.
    pub(super) fn if_unchanged(self, key: &[u8], seen: Option<&KeyValue>) -> Self {
        let revision = seen.map_or(0, |seen| seen.mod_revision);
        self.if_equal(key, Operand::ModRevision(revision))
    }

    pub(super) fn if_value(self, key: &[u8], value: &[u8]) -> Self {
        self.if_equal(key, Operand::Value(value.to_vec()))
    }

    /// Adds the condition that the key's value is bytewise less than `value`. The condition is false for an absent key.
    pub(super) fn if_value_below(self, key: &[u8], value: &[u8]) -> Self {
        self.condition(Compare::new(
            key,
            Compare::LESS,
            Operand::Value(value.to_vec()),
        ))
    }

    pub(super) fn if_lease(self, key: &[u8], lease: i64) -> Self {
        self.if_equal(key, Operand::Lease(lease))
    }

    fn then(mut self, operation: Operation) -> Self {
        let request = Some(operation);
        self.0.success.push(RequestOp { request });
        self
    }

    fn else_read(mut self, range: RangeRequest) -> Self {
        let request = Some(Operation::Range(range));
        self.0.failure.push(RequestOp { request });
        self
    }

    pub(super) fn put(self, key: &[u8], value: &[u8], lease: i64) -> Self {
        let (key, value) = (key.to_vec(), value.to_vec());
        self.then(Operation::Put(PutRequest { key, value, lease }))
    }

    pub(super) fn delete(self, key: &[u8]) -> Self {
        self.then(Operation::Delete(DeleteRangeRequest { key: key.to_vec() }))
    }

    pub(super) fn get(self, key: &[u8]) -> Self {
        self.then(Operation::Range(range(key)))
    }

    pub(super) fn else_get(self, key: &[u8]) -> Self {
        self.else_read(range(key))
    }

    /// Reads all keys with this prefix.
    pub(super) fn get_all(self, prefix: &[u8]) -> Self {
        self.then(Operation::Range(prefix_range(prefix)))
    }

    /// If a condition fails, reads one key with this prefix.
    pub(super) fn else_get_any(self, prefix: &[u8]) -> Self {
        self.else_read(RangeRequest {
            limit: 1,
            ..prefix_range(prefix)
        })
    }

    pub(super) fn into_request(self) -> TxnRequest {
        self.0
    }
}

/// The result of a [`Txn`].
pub(super) struct TxnResult {
    /// Whether all conditions held.
    pub(super) succeeded: bool,
    /// The keys that each operation of the executed branch has read, in the order of the operations.
    reads: Vec<Vec<KeyValue>>,
}

impl TxnResult {
    pub(super) fn read(response: TxnResponse) -> Result<Self, Status> {
        let operations = response.responses.into_iter();
        let reads = operations.map(|operation| pairs_of(operation.range.unwrap_or_default()));
        Ok(TxnResult {
            succeeded: response.succeeded,
            reads: reads.collect::<Result<_, _>>()?,
        })
    }

    /// The key that the operation at `index` found.
    pub(super) fn found(&self, index: usize) -> Option<&KeyValue> {
        self.all(index).first()
    }

    /// All keys that the operation at `index` found.
    pub(super) fn all(&self, index: usize) -> &[KeyValue] {
        self.reads.get(index).map_or(&[], Vec::as_slice)
    }
}
