//! Whose vote counts: the restart guard (P10) and independence (P11).
//!
//! A node that came back without its data may grant what is still held. So it has no vote until every
//! lease that it may have forgotten has ended: `restart_delay` after its data began. Two addresses of
//! one server have one vote.
//!
//! ```text
//!  read(node, Reading) ─┐                       ┌─► counted(now): the set with a vote
//!  suspend(node) ───────┴─► one entry a node ───┴─► standing(node, now): why not
//! ```

use std::sync::Arc;
use std::time::Duration;

use super::{NodeSet, Quorum};
use crate::clock::Instant;

/// Whether a node that has just started has a vote: the setting `restart_guard`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(test, derive(Hash))]
#[non_exhaustive]
pub enum RestartGuard {
    /// Not before `restart_delay` has passed, unless all nodes are new. With a single node it
    /// has its vote at once: a server that lost its data has lost its locks, and waiting would
    /// not bring them back.
    #[default]
    Auto,
    /// Never before `restart_delay` has passed.
    Strict,
    /// At once. A node that came back empty may then grant what it has granted before.
    Off,
}

/// What a node says of itself on a new connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Reading {
    /// Random for each process of a server; `None` where `INFO` is forbidden.
    pub(crate) run_id: Option<Arc<str>>,
    /// When its data began, by its own clock. Another value than before means that data was lost
    /// or exchanged meanwhile.
    pub(crate) since: Duration,
    /// How long ago that was, at least.
    pub(crate) data_age: Duration,
    /// How long ago the set of nodes was founded, as far as this node's data tells.
    pub(crate) founded: Duration,
}

/// Whether a node has a vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    /// Nothing has been read of it yet.
    Unread,
    /// It has one.
    Counts,
    /// Its data is younger than `restart_delay`, or its clock was set.
    Young { until: Instant },
    /// It is the same server as an earlier node of the list.
    Twin { of: usize },
}

/// What is known of one node.
#[derive(Clone, Debug)]
#[cfg_attr(test, derive(Hash))]
struct Entry {
    run_id: Option<Arc<str>>,
    since: Duration,
    /// When every lease that it may have forgotten has ended.
    safe_from: Instant,
    /// Since when it counts all the same, as a node of a new set.
    new_from: Option<Instant>,
    /// The set was founded `restart_delay` before this, as far as this node's data tells.
    new_until: Instant,
    /// It was seen to restart, or to lose or exchange its data.
    changed: bool,
    /// Its data is as old as its set: it has forgotten nothing.
    whole: bool,
}

impl Entry {
    fn counts_from(&self) -> Instant {
        self.new_from
            .map_or(self.safe_from, |new| new.min(self.safe_from))
    }
}

/// A node has its vote after `restart_delay`, which is so much longer than the longest lease.
const SPARE: Duration = Duration::from_secs(1);

/// The nodes of a new set are started, and found, one after another: no more than this apart, or a
/// sixth of `restart_delay` where that is longer.
const FOUNDING: Duration = Duration::from_secs(2);

/// The vote rules over all nodes of one client.
#[derive(Clone, Debug)]
#[cfg_attr(test, derive(Hash))]
pub(crate) struct Roster {
    quorum: Quorum,
    mode: RestartGuard,
    delay: Duration,
    entries: Vec<Option<Entry>>,
    counted: NodeSet,
    /// When `counted` changes by the passing of time.
    next_change: Instant,
}

impl Roster {
    pub(crate) fn new(quorum: Quorum, mode: RestartGuard, delay: Duration) -> Self {
        let alone = quorum.nodes() == 1 && mode == RestartGuard::Auto;
        Roster {
            quorum,
            // A single server that loses its data has lost its locks: to wait buys nothing.
            mode: if alone { RestartGuard::Off } else { mode },
            delay,
            entries: vec![None; quorum.nodes()],
            counted: NodeSet::EMPTY,
            next_change: Instant::FAR,
        }
    }

    /// A new connection to `node` has brought `reading`. Whether it is another process or other data
    /// than before.
    pub(crate) fn read(&mut self, node: usize, reading: Reading, now: Instant) -> bool {
        let known = self.entries.get(node).and_then(Option::as_ref);
        let same = |entry: &&Entry| entry.run_id == reading.run_id && entry.since == reading.since;
        let changed = known.is_some_and(|entry| !same(&entry));
        let age = match changed {
            true => Duration::ZERO,
            false => reading.data_age,
        };
        let young_until = now.after(self.delay.saturating_sub(age));
        let entry = Entry {
            // What was decided of this process and this data stands, whatever its clock says now.
            safe_from: known
                .filter(same)
                .map_or(young_until, |entry| entry.safe_from),
            new_from: known.filter(same).and_then(|entry| entry.new_from),
            new_until: now.after(self.delay.saturating_sub(reading.founded)),
            changed: changed || known.is_some_and(|entry| entry.changed),
            whole: reading.data_age >= reading.founded,
            run_id: reading.run_id,
            since: reading.since,
        };
        let met_late = known.is_none().then_some(entry.new_until);
        if let Some(slot) = self.entries.get_mut(node) {
            *slot = Some(entry);
        }
        if let Some(founded) = met_late {
            // Younger ones were taken for a new set while this node was silent. They have forgotten the old one.
            let latest = if founded <= now {
                now
            } else {
                self.founding(founded)
            };
            let others = self.entries.iter_mut().flatten();
            let younger = others.filter(|entry| entry.new_until > latest);
            younger.for_each(|entry| entry.new_from = None);
        }
        self.accept_new_set(now);
        self.recount(now);
        changed
    }

    /// Takes the vote from `node` for `restart_delay`. It has lost its data under a live connection, or its clock was set
    /// forward, so it might grant a lock that is held.
    pub(crate) fn suspend(&mut self, node: usize, now: Instant) {
        if let Some(Some(entry)) = self.entries.get_mut(node) {
            entry.safe_from = entry.safe_from.max(now.after(self.delay));
            (entry.new_from, entry.changed) = (None, true);
        }
        self.recount(now);
    }

    /// The nodes that have a vote at `now`.
    pub(crate) fn counted(&mut self, now: Instant) -> NodeSet {
        if now >= self.next_change {
            self.recount(now);
        }
        self.counted
    }

    /// Those of them whose word on what was asked at `asked` counts. Where a vote has begun long after that, the
    /// node may have lost its data once more since it gave that word.
    pub(crate) fn counted_for(&mut self, asked: Instant, now: Instant) -> NodeSet {
        let latest = Some(asked.after(SPARE));
        let counted = self.counted(now).iter();
        let began =
            |node: &usize| self.mode == RestartGuard::Off || self.counts_from(*node) <= latest;
        counted.filter(began).collect()
    }

    /// When a node gains its vote by the passing of time.
    pub(crate) fn next_change(&self) -> Instant {
        self.next_change
    }

    /// Why `node` has a vote or none.
    pub(crate) fn standing(&self, node: usize, now: Instant) -> Standing {
        let Some(Some(entry)) = self.entries.get(node) else {
            return Standing::Unread;
        };
        if let Some(of) = self.twin(node, entry) {
            return Standing::Twin { of };
        }
        let until = entry.counts_from();
        if self.mode == RestartGuard::Off || now >= until {
            return Standing::Counts;
        }
        Standing::Young { until }
    }

    /// When the vote of `node` began to count, or will begin.
    pub(crate) fn counts_from(&self, node: usize) -> Option<Instant> {
        Some(self.entries.get(node)?.as_ref()?.counts_from())
    }

    /// The earlier node that is the same server.
    fn twin(&self, node: usize, entry: &Entry) -> Option<usize> {
        let run_id = entry.run_id.as_ref()?;
        let same = |other: &Option<Entry>| {
            let other = other.as_ref().and_then(|other| other.run_id.as_ref());
            other == Some(run_id)
        };
        self.entries[..node].iter().position(same)
    }

    /// `auto`: a set that is new as a whole counts at once, so that a newcomer does not wait. All its
    /// nodes were founded at about one time, and none was known as anything else before. Of five or
    /// more nodes one may be silent, if it has never said anything.
    fn accept_new_set(&mut self, now: Instant) {
        let unread = self.entries.iter().filter(|entry| entry.is_none()).count();
        let spare = usize::from(self.quorum.nodes() >= 5);
        let young = |entry: &Entry| now < entry.new_until && !entry.changed;
        let new = unread <= spare && self.entries.iter().flatten().all(young);
        if self.mode != RestartGuard::Auto || !new {
            return;
        }
        let new_until = self.entries.iter().flatten().map(|entry| entry.new_until);
        let founding = self.founding(new_until.min().unwrap_or(now));
        for entry in self.entries.iter_mut().flatten() {
            // One that was founded later may have come back empty to a set that was in use by then; one whose
            // data is younger than its set, without what was written last.
            if entry.whole && entry.new_until <= founding {
                entry.new_from.get_or_insert(now);
            }
        }
    }

    /// Until when nodes may be founded to be of one set with one that was founded at `first`.
    fn founding(&self, first: Instant) -> Instant {
        first.after(FOUNDING.max(self.delay / 6))
    }

    fn recount(&mut self, now: Instant) {
        self.counted = NodeSet::EMPTY;
        self.next_change = Instant::FAR;
        for node in 0..self.quorum.nodes() {
            match self.standing(node, now) {
                Standing::Counts => self.counted.insert(node),
                Standing::Young { until } => self.next_change = self.next_change.min(until),
                Standing::Unread | Standing::Twin { .. } => {}
            }
        }
    }
}

#[cfg(test)]
mod tests;
