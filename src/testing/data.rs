//! The keys of one server.

use std::collections::{BTreeMap, VecDeque};

/// A time on a server's own clock in whole milliseconds, the unit of expiry.
pub(super) type Millis = i64;

/// What a key can hold.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Value {
    Text(Vec<u8>),
    /// A sorted set.
    Scores(BTreeMap<Vec<u8>, f64>),
}

/// The value and expiry of one key.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Entry {
    pub(super) value: Value,
    /// The last millisecond in which the key exists, or `None` if it never expires.
    pub(super) expires: Option<Millis>,
}

/// All keys of a server. Only one database is modelled.
#[derive(Clone, Debug, Default)]
pub(super) struct Data {
    keys: BTreeMap<Vec<u8>, Entry>,
    /// An undo log for restarts that lose recent writes: the command's number, the key and its previous entry.
    replaced: VecDeque<(u64, Vec<u8>, Option<Entry>)>,
    command: u64,
}

impl Data {
    /// The number of writes that can be undone.
    const UNDO_DEPTH: usize = 16;

    pub(super) fn get(&self, key: &[u8], now: Millis) -> Option<&Entry> {
        let entry = self.keys.get(key)?;
        entry.is_unexpired(now).then_some(entry)
    }

    /// Writes a key, or deletes it.
    pub(super) fn put(&mut self, key: &[u8], entry: Option<Entry>) {
        let before = match entry {
            Some(entry) => self.keys.insert(key.to_vec(), entry),
            None => self.keys.remove(key),
        };
        self.replaced
            .push_back((self.command, key.to_vec(), before));
        if self.replaced.len() > Data::UNDO_DEPTH {
            self.replaced.pop_front();
        }
    }

    /// All keys that have not expired, sorted.
    pub(super) fn unexpired(&self, now: Millis) -> impl Iterator<Item = (&Vec<u8>, &Entry)> {
        let keys = self.keys.iter();
        keys.filter(move |(_, entry)| entry.is_unexpired(now))
    }

    /// Starts a new command in the undo log.
    pub(super) fn next_command(&mut self) {
        self.command += 1;
    }

    /// Undoes the last writing command. This simulates the crash of a server that syncs to disk only once a second.
    pub(super) fn undo(&mut self) {
        let last = self.replaced.back().map(|(command, ..)| *command);
        while self.replaced.back().map(|(command, ..)| *command) == last
            && let Some((_, key, before)) = self.replaced.pop_back()
        {
            match before {
                Some(entry) => self.keys.insert(key, entry),
                None => self.keys.remove(&key),
            };
        }
    }
}

impl Entry {
    /// A key expires only after the millisecond in `expires` has fully passed.
    fn is_unexpired(&self, now: Millis) -> bool {
        self.expires.is_none_or(|expires| now <= expires)
    }
}
