//! The calls of etcd's KV and Lease services that locks use.

use std::sync::OnceLock;

use bytes::Bytes;

use super::fields::{
    key_value, lease_grant_request, lease_request, lease_response, range_request, range_response,
    response, response_header, status_response,
};
use super::grpc::{Channel, NOT_FOUND, Status};
use super::protobuf::{Message, Reader};
use super::txn::{KeyValue, NO_LEASE, Txn, TxnResult, pairs_of, prefix_end, prefix_range, range};

/// Typed calls over one connection.
pub(super) struct Api {
    pub(super) channel: Channel,
    /// The store's revision in the first KV response on this connection.
    first_revision: OnceLock<i64>,
}

impl Api {
    pub(super) fn new(channel: Channel) -> Self {
        Api {
            channel,
            first_revision: OnceLock::new(),
        }
    }

    async fn call_kv(&self, method: &str, request: Message) -> Result<Bytes, Status> {
        let reply = self.channel.call(method, request).await?;
        // Every etcd response has a header. A reply without one is rejected, or it would read as "the key is absent".
        let header = Reader(&reply).repeated(response::HEADER).next();
        let header = header.ok_or_else(Status::unreadable)?;
        let revision = || header.number(response_header::REVISION);
        self.first_revision.get_or_init(revision);
        Ok(reply)
    }

    /// Whether `pair` was written after this connection got its first response.
    pub(super) fn is_newer_than_connection(&self, pair: &KeyValue) -> bool {
        let first = self.first_revision.get();
        first.is_some_and(|first| pair.mod_revision > *first)
    }

    /// A linearizable read: the leader confirms with a majority that it still leads.
    pub(super) async fn get(&self, key: &[u8]) -> Result<Option<KeyValue>, Status> {
        let reply = self.call_kv("KV/Range", range(key)).await?;
        KeyValue::first_of(Reader(&reply))
    }

    /// A read from this member's local state, without a quorum. It sees the same state as the member's watches.
    pub(super) async fn get_local(&self, key: &[u8]) -> Result<Option<KeyValue>, Status> {
        let request = range(key).number(range_request::SERIALIZABLE, 1);
        KeyValue::first_of(Reader(&self.call_kv("KV/Range", request).await?))
    }

    /// The number of keys with this prefix.
    pub(super) async fn count(&self, prefix: &[u8]) -> Result<usize, Status> {
        let request = prefix_range(prefix).number(range_request::COUNT_ONLY, 1);
        let reply = self.call_kv("KV/Range", request).await?;
        let count = Reader(&reply).number(range_response::COUNT);
        usize::try_from(count).map_err(|_| Status::unreadable())
    }

    /// Up to `limit` keys with this prefix, starting at `from`, and whether there are more.
    pub(super) async fn keys(
        &self,
        prefix: &[u8],
        from: &[u8],
        limit: i64,
    ) -> Result<(Vec<Vec<u8>>, bool), Status> {
        let request = range(from)
            .bytes(range_request::RANGE_END, &prefix_end(prefix))
            .number(range_request::LIMIT, limit)
            .number(range_request::KEYS_ONLY, 1);
        let reply = self.call_kv("KV/Range", request).await?;
        let pairs = pairs_of(Reader(&reply))?.into_iter();
        let keys = pairs.map(|pair| pair.bytes(key_value::KEY).to_vec());
        Ok((keys.collect(), Reader(&reply).flag(range_response::MORE)))
    }

    pub(super) async fn txn(&self, txn: Txn) -> Result<TxnResult, Status> {
        let reply = self.call_kv("KV/Txn", txn.into_request()).await?;
        TxnResult::read(Reader(&reply))
    }

    /// Runs a transaction, and returns whether its conditions held.
    pub(super) async fn commit(&self, txn: Txn) -> Result<bool, Status> {
        Ok(self.txn(txn).await?.succeeded)
    }

    /// Creates a lease and returns its id. Without an `id`, etcd chooses one.
    pub(super) async fn grant_lease(&self, id: Option<i64>, seconds: i64) -> Result<i64, Status> {
        let request = Message::new()
            .number(lease_grant_request::TTL, seconds)
            .number(lease_grant_request::ID, id.unwrap_or(0));
        let reply = self.channel.call("Lease/LeaseGrant", request).await?;
        match Reader(&reply).number(lease_response::ID) {
            // A key that is written with this id would never expire.
            NO_LEASE => Err(Status::unreadable()),
            id => Ok(id),
        }
    }

    /// Restarts a lease's timer. Returns its TTL in seconds, or zero if it has expired.
    pub(super) async fn keep_alive(&self, lease: i64) -> Result<i64, Status> {
        let reply = call_lease(&self.channel, "Lease/LeaseKeepAlive", lease).await?;
        Ok(Reader(&reply).number(lease_response::TTL))
    }

    /// The seconds that a lease has left, or -1 if it has expired.
    pub(super) async fn time_to_live(&self, lease: i64) -> Result<i64, Status> {
        let reply = call_lease(&self.channel, "Lease/LeaseTimeToLive", lease).await?;
        Ok(Reader(&reply).number(lease_response::TTL))
    }

    /// The TTL in seconds that a lease was created with, or zero if it has expired.
    pub(super) async fn granted_ttl(&self, lease: i64) -> Result<i64, Status> {
        let reply = call_lease(&self.channel, "Lease/LeaseTimeToLive", lease).await?;
        Ok(Reader(&reply).number(lease_response::GRANTED_TTL))
    }

    /// Ends a lease and deletes its keys. A lease that does not exist is no error.
    pub(super) fn revoke(&self, lease: i64) -> impl Future<Output = Result<(), Status>> + use<> {
        let channel = self.channel.clone();
        async move {
            match call_lease(&channel, "Lease/LeaseRevoke", lease).await {
                Err(status) if status.code == NOT_FOUND => Ok(()),
                revoked => revoked.map(drop),
            }
        }
    }

    /// Revokes a lease that no lock needs any more. If that fails, the lease expires by itself.
    pub(super) fn revoke_in_background(&self, lease: i64) {
        tokio::spawn(self.revoke(lease));
    }

    /// The member's version.
    pub(super) async fn version(&self) -> Result<String, Status> {
        let reply = self.channel.call("Maintenance/Status", Message::new());
        let reply = reply.await?;
        let version = Reader(&reply).bytes(status_response::VERSION);
        Ok(String::from_utf8_lossy(version).into_owned())
    }
}

async fn call_lease(channel: &Channel, method: &str, lease: i64) -> Result<Bytes, Status> {
    let request = Message::new().number(lease_request::ID, lease);
    channel.call(method, request).await
}
