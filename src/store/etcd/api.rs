//! The calls of etcd's KV and Lease services that locks use.

use std::sync::OnceLock;

use super::grpc::{Channel, NOT_FOUND, Status};
use super::messages::{
    KeyValue, LeaseGrantRequest, LeaseGrantResponse, LeaseRequest, LeaseResponse, RangeRequest,
    RangeResponse, ResponseHeader, StatusResponse, TxnResponse,
};
use super::txn::{NO_LEASE, Txn, TxnResult, pairs_of, prefix_range, range};

/// The most keys in one page of a listing. A page of the longest keys must fit into one response.
const PAGE_SIZE: i64 = 256;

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

    /// Every etcd response has a header. A reply without one is rejected, or it would read as "the key is absent".
    fn accept(&self, header: Option<&ResponseHeader>) -> Result<(), Status> {
        let header = header.ok_or_else(Status::unreadable)?;
        self.first_revision.get_or_init(|| header.revision);
        Ok(())
    }

    async fn read(&self, request: RangeRequest) -> Result<RangeResponse, Status> {
        let reply: RangeResponse = self.channel.call("KV/Range", request).await?;
        self.accept(reply.header.as_ref())?;
        Ok(reply)
    }

    /// Whether `pair` was written after this connection got its first response.
    pub(super) fn is_newer_than_connection(&self, pair: &KeyValue) -> bool {
        let first = self.first_revision.get();
        first.is_some_and(|first| pair.mod_revision > *first)
    }

    /// A linearizable read: the leader confirms with a majority that it still leads.
    pub(super) async fn get(&self, key: &[u8]) -> Result<Option<KeyValue>, Status> {
        Ok(pairs_of(self.read(range(key)).await?)?.pop())
    }

    /// A read from this member's local state, without a quorum. It sees the same state as the member's watches.
    pub(super) async fn get_local(&self, key: &[u8]) -> Result<Option<KeyValue>, Status> {
        let request = RangeRequest {
            serializable: true,
            ..range(key)
        };
        Ok(pairs_of(self.read(request).await?)?.pop())
    }

    /// The number of keys with this prefix.
    pub(super) async fn count(&self, prefix: &[u8]) -> Result<usize, Status> {
        let request = RangeRequest {
            count_only: true,
            ..prefix_range(prefix)
        };
        let count = self.read(request).await?.count;
        usize::try_from(count).map_err(|_| Status::unreadable())
    }

    /// One page of the keys with this prefix, starting at `from`, and the start of the next page.
    pub(super) async fn page(
        &self,
        prefix: &[u8],
        from: &[u8],
    ) -> Result<(Vec<Vec<u8>>, Option<Vec<u8>>), Status> {
        let request = RangeRequest {
            key: from.to_vec(),
            limit: PAGE_SIZE,
            keys_only: true,
            ..prefix_range(prefix)
        };
        let reply = self.read(request).await?;
        let more = reply.more;
        let keys = Vec::from_iter(pairs_of(reply)?.into_iter().map(|pair| pair.key));
        // The next page starts at the smallest key after the last one.
        let next = keys.last().map(|last| [&last[..], b"\0"].concat());
        Ok((keys, next.filter(|_| more)))
    }

    pub(super) async fn txn(&self, txn: Txn) -> Result<TxnResult, Status> {
        let reply: TxnResponse = self.channel.call("KV/Txn", txn.into_request()).await?;
        self.accept(reply.header.as_ref())?;
        TxnResult::read(reply)
    }

    /// Runs a transaction, and returns whether its conditions held.
    pub(super) async fn commit(&self, txn: Txn) -> Result<bool, Status> {
        Ok(self.txn(txn).await?.succeeded)
    }

    /// Creates a lease and returns its id. Without an `id`, etcd chooses one.
    pub(super) async fn grant_lease(&self, id: Option<i64>, seconds: i64) -> Result<i64, Status> {
        let request = LeaseGrantRequest {
            ttl: seconds,
            id: id.unwrap_or(0),
        };
        let reply: LeaseGrantResponse = self.channel.call("Lease/LeaseGrant", request).await?;
        match reply.id {
            // A key that is written with this id would never expire.
            NO_LEASE => Err(Status::unreadable()),
            id => Ok(id),
        }
    }

    /// Restarts a lease's timer. Returns its TTL in seconds, or zero if it has expired.
    pub(super) async fn keep_alive(&self, lease: i64) -> Result<i64, Status> {
        let reply = call_lease(&self.channel, "Lease/LeaseKeepAlive", lease).await?;
        Ok(reply.ttl)
    }

    /// The seconds that a lease has left, and those that it was created with. After its expiry they are -1 and zero.
    pub(super) async fn time_to_live(&self, lease: i64) -> Result<LeaseResponse, Status> {
        call_lease(&self.channel, "Lease/LeaseTimeToLive", lease).await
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
        let reply: StatusResponse = self.channel.call("Maintenance/Status", ()).await?;
        Ok(reply.version)
    }
}

async fn call_lease(channel: &Channel, method: &str, lease: i64) -> Result<LeaseResponse, Status> {
    channel.call(method, LeaseRequest { id: lease }).await
}
