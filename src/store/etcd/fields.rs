//! Field numbers and enum values of etcd's `rpc.proto` and `kv.proto`, one module for each message.

/// Every response begins with a `ResponseHeader`.
pub(super) mod response {
    pub(crate) const HEADER: u8 = 1;
}

pub(super) mod response_header {
    pub(crate) const CLUSTER_ID: u8 = 1;
    pub(crate) const REVISION: u8 = 3;
}

pub(super) mod key_value {
    pub(crate) const KEY: u8 = 1;
    pub(crate) const CREATE_REVISION: u8 = 2;
    pub(crate) const MOD_REVISION: u8 = 3;
    pub(crate) const VALUE: u8 = 5;
    pub(crate) const LEASE: u8 = 6;
}

pub(super) mod range_request {
    pub(crate) const KEY: u8 = 1;
    pub(crate) const RANGE_END: u8 = 2;
    pub(crate) const LIMIT: u8 = 3;
    pub(crate) const SERIALIZABLE: u8 = 7;
    pub(crate) const KEYS_ONLY: u8 = 8;
    pub(crate) const COUNT_ONLY: u8 = 9;
}

pub(super) mod range_response {
    pub(crate) const KVS: u8 = 2;
    pub(crate) const MORE: u8 = 3;
    pub(crate) const COUNT: u8 = 4;
}

pub(super) mod put_request {
    pub(crate) const KEY: u8 = 1;
    pub(crate) const VALUE: u8 = 2;
    pub(crate) const LEASE: u8 = 3;
}

pub(super) mod delete_range_request {
    pub(crate) const KEY: u8 = 1;
}

pub(super) mod compare {
    pub(crate) const RESULT: u8 = 1;
    pub(crate) const TARGET: u8 = 2;
    pub(crate) const KEY: u8 = 3;
    pub(crate) const CREATE_REVISION: u8 = 5;
    pub(crate) const MOD_REVISION: u8 = 6;
    pub(crate) const VALUE: u8 = 7;
    pub(crate) const LEASE: u8 = 8;
    pub(crate) const RANGE_END: u8 = 64;

    pub(crate) const RESULT_EQUAL: i64 = 0;
    pub(crate) const RESULT_LESS: i64 = 2;

    pub(crate) const TARGET_CREATE: i64 = 1;
    pub(crate) const TARGET_MOD: i64 = 2;
    pub(crate) const TARGET_VALUE: i64 = 3;
    pub(crate) const TARGET_LEASE: i64 = 4;
}

/// `RequestOp` and `ResponseOp` have the same numbers.
pub(super) mod txn_op {
    pub(crate) const RANGE: u8 = 1;
    pub(crate) const PUT: u8 = 2;
    pub(crate) const DELETE_RANGE: u8 = 3;
}

pub(super) mod txn_request {
    pub(crate) const COMPARE: u8 = 1;
    pub(crate) const SUCCESS: u8 = 2;
    pub(crate) const FAILURE: u8 = 3;
}

pub(super) mod txn_response {
    pub(crate) const SUCCEEDED: u8 = 2;
    pub(crate) const RESPONSES: u8 = 3;
}

pub(super) mod lease_grant_request {
    pub(crate) const TTL: u8 = 1;
    pub(crate) const ID: u8 = 2;
}

/// The requests of `LeaseRevoke`, `LeaseKeepAlive` and `LeaseTimeToLive`.
pub(super) mod lease_request {
    pub(crate) const ID: u8 = 1;
}

/// The responses of `LeaseGrant`, `LeaseKeepAlive` and `LeaseTimeToLive`.
pub(super) mod lease_response {
    pub(crate) const ID: u8 = 2;
    pub(crate) const TTL: u8 = 3;
    /// Present only in the response of `LeaseTimeToLive`.
    pub(crate) const GRANTED_TTL: u8 = 4;
}

pub(super) mod watch_request {
    pub(crate) const CREATE: u8 = 1;
    pub(crate) const CANCEL: u8 = 2;
}

pub(super) mod watch_create_request {
    pub(crate) const KEY: u8 = 1;
    pub(crate) const FILTERS: u8 = 5;
    pub(crate) const WATCH_ID: u8 = 7;

    pub(crate) const FILTER_NO_PUT: i64 = 0;
}

pub(super) mod watch_cancel_request {
    pub(crate) const WATCH_ID: u8 = 1;
}

pub(super) mod watch_response {
    pub(crate) const CREATED: u8 = 3;
    pub(crate) const CANCELED: u8 = 4;
    pub(crate) const COMPACT_REVISION: u8 = 5;
    pub(crate) const EVENTS: u8 = 11;
}

pub(super) mod event {
    pub(crate) const TYPE: u8 = 1;
    pub(crate) const KV: u8 = 2;

    pub(crate) const TYPE_DELETE: i64 = 1;
}

pub(super) mod member_list_response {
    pub(crate) const MEMBERS: u8 = 2;
}

pub(super) mod member {
    pub(crate) const ID: u8 = 1;
}

pub(super) mod status_response {
    pub(crate) const VERSION: u8 = 2;
}

pub(super) mod authenticate_request {
    pub(crate) const NAME: u8 = 1;
    pub(crate) const PASSWORD: u8 = 2;
}

pub(super) mod authenticate_response {
    pub(crate) const TOKEN: u8 = 2;
}
