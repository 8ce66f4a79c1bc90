//! etcd's transactions, and the key-value pairs that they return.

use super::fields::{
    compare, delete_range_request, key_value, put_request, range_request, range_response, txn_op,
    txn_request, txn_response,
};
use super::grpc::Status;
use super::protobuf::{Message, Reader};

/// The lease id of a key that never expires.
pub(super) const NO_LEASE: i64 = 0;

/// A stored key.
#[derive(Clone, Debug)]
pub(super) struct KeyValue {
    pub(super) key: Vec<u8>,
    pub(super) value: Vec<u8>,
    pub(super) lease: i64,
    /// The revisions of the first and the last write to the key.
    pub(super) create_revision: i64,
    pub(super) mod_revision: i64,
}

impl KeyValue {
    /// Reads the first key of a `RangeResponse`.
    pub(super) fn first_of(response: Reader<'_>) -> Result<Option<Self>, Status> {
        Ok(Self::all_of(response)?.into_iter().next())
    }

    fn all_of(response: Reader<'_>) -> Result<Vec<Self>, Status> {
        let pairs = pairs_of(response)?.into_iter().map(|pair| KeyValue {
            key: pair.bytes(key_value::KEY).to_vec(),
            value: pair.bytes(key_value::VALUE).to_vec(),
            lease: pair.number(key_value::LEASE),
            create_revision: pair.number(key_value::CREATE_REVISION),
            mod_revision: pair.number(key_value::MOD_REVISION),
        });
        Ok(pairs.collect())
    }
}

/// The key-value pairs of a `RangeResponse`.
///
/// # Errors
/// A pair is damaged or missing. This must be an error, because protobuf reads absent fields as empty, and an empty
/// result would look like a free lock.
pub(super) fn pairs_of(response: Reader<'_>) -> Result<Vec<Reader<'_>>, Status> {
    let pairs: Vec<_> = response.repeated(range_response::KVS).collect();
    let is_whole = |it: &Reader<'_>| it.is_well_formed() && !it.bytes(key_value::KEY).is_empty();
    // `COUNT` is the number of keys in the whole range, regardless of the request's limit.
    let is_counted = match response.flag(range_response::MORE) {
        true => !pairs.is_empty(),
        false => response.number(range_response::COUNT) <= pairs.len() as i64,
    };
    match response.is_well_formed() && is_counted && pairs.iter().all(is_whole) {
        true => Ok(pairs),
        false => Err(Status::unreadable()),
    }
}

/// A `RangeRequest` for one key.
pub(super) fn range(key: &[u8]) -> Message {
    Message::new().bytes(range_request::KEY, key)
}

/// A `RangeRequest` for all keys with this prefix.
pub(super) fn prefix_range(prefix: &[u8]) -> Message {
    range(prefix).bytes(range_request::RANGE_END, &prefix_end(prefix))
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
pub(super) struct Txn(Message);

impl Txn {
    pub(super) fn new() -> Self {
        Txn::default()
    }

    /// Adds a `Compare` message. `value` is the part of that message that holds the operand.
    fn condition(self, key: &[u8], target: i64, result: i64, value: Message) -> Self {
        let condition = value
            .number(compare::RESULT, result)
            .number(compare::TARGET, target)
            .bytes(compare::KEY, key);
        Txn(self.0.message(txn_request::COMPARE, condition))
    }

    pub(super) fn if_absent(self, key: &[u8]) -> Self {
        self.if_created_at(key, 0)
    }

    /// Adds the condition that no key has this prefix.
    pub(super) fn if_none_below(self, prefix: &[u8]) -> Self {
        let value = Message::new().number(compare::CREATE_REVISION, 0);
        let value = value.bytes(compare::RANGE_END, &prefix_end(prefix));
        self.condition(prefix, compare::TARGET_CREATE, compare::RESULT_EQUAL, value)
    }

    pub(super) fn if_created_at(self, key: &[u8], revision: i64) -> Self {
        let value = Message::new().number(compare::CREATE_REVISION, revision);
        self.condition(key, compare::TARGET_CREATE, compare::RESULT_EQUAL, value)
    }

    /// Adds the condition that the key has not been written since `seen` was read. If `seen` is `None`, the key must
    /// still be absent.
    pub(super) fn if_unchanged(self, key: &[u8], seen: Option<&KeyValue>) -> Self {
        let revision = seen.map_or(0, |seen| seen.mod_revision);
        let value = Message::new().number(compare::MOD_REVISION, revision);
        self.condition(key, compare::TARGET_MOD, compare::RESULT_EQUAL, value)
    }

    pub(super) fn if_value(self, key: &[u8], value: &[u8]) -> Self {
        let value = Message::new().bytes(compare::VALUE, value);
        self.condition(key, compare::TARGET_VALUE, compare::RESULT_EQUAL, value)
    }

    /// Adds the condition that the key's value is bytewise less than `value`. The condition is false for an absent key.
    pub(super) fn if_value_below(self, key: &[u8], value: &[u8]) -> Self {
        let value = Message::new().bytes(compare::VALUE, value);
        self.condition(key, compare::TARGET_VALUE, compare::RESULT_LESS, value)
    }

    pub(super) fn if_lease(self, key: &[u8], lease: i64) -> Self {
        let value = Message::new().number(compare::LEASE, lease);
        self.condition(key, compare::TARGET_LEASE, compare::RESULT_EQUAL, value)
    }

    fn operation(self, branch: u8, kind: u8, request: Message) -> Self {
        let operation = Message::new().message(kind, request);
        Txn(self.0.message(branch, operation))
    }

    pub(super) fn put(self, key: &[u8], value: &[u8], lease: i64) -> Self {
        let request = Message::new()
            .bytes(put_request::KEY, key)
            .bytes(put_request::VALUE, value)
            .number(put_request::LEASE, lease);
        self.operation(txn_request::SUCCESS, txn_op::PUT, request)
    }

    pub(super) fn delete(self, key: &[u8]) -> Self {
        let request = Message::new().bytes(delete_range_request::KEY, key);
        self.operation(txn_request::SUCCESS, txn_op::DELETE_RANGE, request)
    }

    pub(super) fn get(self, key: &[u8]) -> Self {
        self.operation(txn_request::SUCCESS, txn_op::RANGE, range(key))
    }

    pub(super) fn else_get(self, key: &[u8]) -> Self {
        self.operation(txn_request::FAILURE, txn_op::RANGE, range(key))
    }

    /// Reads all keys with this prefix.
    pub(super) fn get_all(self, prefix: &[u8]) -> Self {
        self.operation(txn_request::SUCCESS, txn_op::RANGE, prefix_range(prefix))
    }

    /// If a condition fails, reads one key with this prefix.
    pub(super) fn else_get_any(self, prefix: &[u8]) -> Self {
        let request = prefix_range(prefix).number(range_request::LIMIT, 1);
        self.operation(txn_request::FAILURE, txn_op::RANGE, request)
    }

    pub(super) fn into_request(self) -> Message {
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
    pub(super) fn read(response: Reader<'_>) -> Result<Self, Status> {
        let operations = response.repeated(txn_response::RESPONSES);
        let reads = operations.map(|it| KeyValue::all_of(it.message(txn_op::RANGE)));
        Ok(TxnResult {
            succeeded: response.flag(txn_response::SUCCEEDED),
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
