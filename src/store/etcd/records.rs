//! Records that are stored next to a lock: a job's done mark, a leader's announcement (P35, P36) and a ticket's token.

use futures::future::try_join_all;

use super::EtcdStore;
use super::format::seconds;
use super::grpc::Status;
use super::locks::MAX_ATTEMPTS;
use super::messages::KeyValue;
use super::txn::{NO_LEASE, Txn};
use crate::proto::record::{Record, RecordWrite, lock_of_done};

/// The most reads in one transaction: half of etcd's default for `--max-txn-ops`.
const READS_PER_TXN: usize = 64;

impl EtcdStore {
    pub(super) async fn read_record(&self, key: &[u8]) -> Result<Option<Record>, Status> {
        let stored = self.api.get(key).await?;
        Ok(stored.and_then(|stored| Record::decode(&stored.value)))
    }

    /// Reads many records in one round trip. They share transactions, because a call costs far more than a read.
    pub(super) async fn read_records(
        &self,
        keys: &[Vec<u8>],
    ) -> Result<Vec<Option<Record>>, Status> {
        let read = async |keys: &[Vec<u8>]| {
            let txn = keys.iter().fold(Txn::new(), |txn, key| txn.get(key));
            let result = self.api.txn(txn).await?;
            let record = |index| Record::decode(&result.found(index)?.value);
            Ok::<_, Status>(Vec::from_iter((0..keys.len()).map(record)))
        };
        Ok(try_join_all(keys.chunks(READS_PER_TXN).map(read))
            .await?
            .concat())
    }

    /// Writes a record, provided that its writer holds the lock. A record that is not permanent shares the lock's
    /// lease. So etcd deletes it with the lock, which notifies its watchers even if the leader has died. The exception
    /// is a job's done mark, which must outlast the lock and gets its own lease.
    pub(super) async fn write_record(&self, write: &RecordWrite) -> Result<bool, Status> {
        let (owner, is_mark) = (write.owner.hex(), lock_of_done(&write.key).is_some());
        for _ in 0..MAX_ATTEMPTS {
            let (lock, stored) =
                tokio::try_join!(self.api.get(&write.lock), self.api.get(&write.key))?;
            let Some(lock) = lock.filter(|lock| lock.value == owner) else {
                return Ok(false);
            };
            let old = stored.as_ref().and_then(|it| Record::decode(&it.value));
            if old.is_some_and(|old| old.version > write.record.version) {
                return Ok(true);
            }
            let own_lease = match write.lasts.filter(|_| is_mark) {
                Some(lasts) => {
                    let seconds = seconds(lasts.as_millis() as u64);
                    Some(self.api.grant_lease(None, seconds).await?)
                }
                None => None,
            };
            let lease = own_lease.or(write.lasts.map(|_| lock.lease));
            let value = write.record.encode();
            let txn = Txn::new()
                .if_unchanged(&write.lock, Some(&lock))
                .if_unchanged(&write.key, stored.as_ref())
                .put(&write.key, value.as_bytes(), lease.unwrap_or(NO_LEASE));
            if self.api.commit(txn).await? {
                self.revoke_lease_of(stored.filter(|_| is_mark));
                return Ok(true);
            }
            if let Some(unused) = own_lease {
                self.api.revoke_in_background(unused);
            }
        }
        Ok(false)
    }

    /// Deletes a done mark. Returns whether there was one.
    pub(super) async fn delete_record(&self, key: &[u8]) -> Result<bool, Status> {
        let deleted = self.api.txn(Txn::new().get(key).delete(key)).await?;
        self.revoke_lease_of(deleted.found(0).cloned());
        Ok(deleted.found(0).is_some())
    }

    /// Revokes the lease of a job's done mark that was replaced or deleted. The unused lease would otherwise remain
    /// until its TTL ends.
    fn revoke_lease_of(&self, mark: Option<KeyValue>) {
        if let Some(mark) = mark.filter(|mark| mark.lease != NO_LEASE) {
            self.api.revoke_in_background(mark.lease);
        }
    }
}
