//! The lock table: the records of a client, by id and by key.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use hashbrown::HashTable;
use slab::Slab;

use super::command::HoldId;
use super::id::LockId;
use super::record::{Lease, LockRecord};
use super::waiters::Waiters;
use crate::clock::Instant;
use crate::proto::OwnerToken;

#[derive(Default)]
pub(super) struct LockTable {
    records: Slab<LockRecord>,
    /// The main record of each key. Lock names may come from untrusted input, so the hash is keyed.
    by_key: HashTable<LockId>,
    hasher: RandomState,
}

/// A record that is borrowed for one state transition. A reader's record comes with its lock's main record, if there is one.
pub(super) type Lent<'a> = (&'a mut LockRecord, Option<&'a mut LockRecord>);

impl LockTable {
    pub(super) fn len(&self) -> usize {
        self.records.len()
    }

    pub(super) fn get(&self, id: LockId) -> Option<&LockRecord> {
        self.records.get(id.0 as usize)
    }

    pub(super) fn lend(&mut self, id: LockId) -> Option<Lent<'_>> {
        let record = self.get(id)?;
        let main = record.is_reader.then(|| self.find(&record.key)).flatten();
        let Some(main) = main else {
            return Some((self.records.get_mut(id.0 as usize)?, None));
        };
        let (record, main) = self.records.get2_mut(id.0 as usize, main.0 as usize)?;
        Some((record, Some(main)))
    }

    /// The main record of the lock with this key.
    pub(super) fn find(&self, key: &[u8]) -> Option<LockId> {
        let has_key = |id: &LockId| self.get(*id).is_some_and(|record| *record.key == *key);
        let found = self.by_key.find(self.hasher.hash_one(key), has_key);
        found.copied()
    }

    pub(super) fn find_or_insert(&mut self, key: &Arc<[u8]>) -> LockId {
        if let Some(id) = self.find(key) {
            return id;
        }
        let id = self.insert(LockRecord::new(Arc::clone(key)));
        let (records, hasher) = (&self.records, &self.hasher);
        let hash = |id: &LockId| hasher.hash_one(&records[id.0 as usize].key);
        self.by_key.insert_unique(hash(&id), id, hash);
        id
    }

    /// Adds a record for one reader. A reader's record can be found by its id, but not by its key.
    pub(super) fn insert_reader(&mut self, key: Arc<[u8]>) -> LockId {
        let mut record = LockRecord::new(key);
        record.is_reader = true;
        self.insert(record)
    }

    fn insert(&mut self, record: LockRecord) -> LockId {
        // A record takes hundreds of bytes, so a client has fewer than 2^32 of them.
        LockId(self.records.insert(record) as u32)
    }

    /// Turns the main record that has the lease of `hold` into a reader's record. The waiters move to a new main
    /// record, whose id is returned. Moving the lease instead is not possible, because the guard stores the id of the
    /// lease's record.
    ///
    /// Returns `None` if the hold has ended or is already shared.
    pub(super) fn split_off_reader(
        &mut self,
        hold: HoldId,
        waiters: &mut Waiters,
    ) -> Option<LockId> {
        let id = hold.lock();
        let main_id = LockId(self.records.vacant_key() as u32);
        let record = self.records.get_mut(id.0 as usize)?;
        if record.is_reader || !record.is_held_by(hold) {
            return None;
        }
        record.is_reader = true;
        let mut main = LockRecord::new(Arc::clone(&record.key));
        main.queue = std::mem::take(&mut record.queue);
        main.overdue = std::mem::take(&mut record.overdue);
        main.waiting = record.waiting.take();
        main.queue.move_to(main_id, waiters);
        let hash = self.hasher.hash_one(&main.key);
        self.insert(main);
        *self.by_key.find_mut(hash, |&it| it == id)? = main_id;
        Some(main_id)
    }

    pub(super) fn remove(&mut self, id: LockId) {
        let Some(record) = self.records.try_remove(id.0 as usize) else {
            return super::broken("a record is removed once");
        };
        let hash = self.hasher.hash_one(&record.key);
        if let Ok(entry) = self.by_key.find_entry(hash, |&it| it == id) {
            entry.remove();
        }
    }

    /// Whether the record's current timer is set for `at`. A timer for any other time is obsolete.
    pub(super) fn has_timer(&self, id: LockId, at: Instant) -> bool {
        self.get(id).is_some_and(|record| record.timer == at)
    }

    /// Whether this client already holds, or is attaching, a lease with this owner token. The record that is about to
    /// attach the lease is not counted.
    pub(super) fn has_owner(&self, owner: OwnerToken) -> bool {
        // An exclusive ticket is attached in the main record, so its lease can only be in a reader's record. That
        // happens if the holder downgraded after it issued the ticket.
        let candidates = self.records.iter().map(|(_, record)| record);
        let mut candidates = candidates.filter(|record| owner.is_shared() || record.is_reader);
        candidates.any(|record| record.has_owner(owner))
    }

    pub(super) fn ids_where(&self, filter: impl Fn(&LockRecord) -> bool) -> Vec<LockId> {
        let records = self.records.iter().filter(|(_, record)| filter(record));
        records.map(|(index, _)| LockId(index as u32)).collect()
    }

    pub(super) fn records_mut(&mut self) -> impl Iterator<Item = &mut LockRecord> {
        self.records.iter_mut().map(|(_, record)| record)
    }

    pub(super) fn leases_mut(&mut self) -> impl Iterator<Item = &mut Lease> {
        self.records_mut().filter_map(LockRecord::lease_mut)
    }
}
