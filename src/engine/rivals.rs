//! What is known of others who want a lock, and how much time they are left (P12).

use std::time::Duration;

use super::Engine;
use super::record::LockId;
use crate::clock::Instant;
use crate::proto::{ContenderId, RequestId};
use crate::quorum::backoff::part;
use crate::quorum::{Notes, Quorum};

/// How long what is known of a lock's rivals is of use, and subscriptions last that nobody needs.
const LINGER: Duration = Duration::from_millis(250);

/// What is known of others who want a lock.
pub(super) struct Rivals {
    pub(super) notes: Notes,
    /// The nodes were asked to tell.
    pub(super) subscribed: bool,
    /// How many others wait, as far as the nodes said lately, and in answer to which release.
    pub(super) others: u32,
    told: RequestId,
    /// How the notes call the last grant that this client has asked for.
    pub(super) mine: ContenderId,
    /// How long the lock was last left to others, and until when.
    pub(super) gap: Duration,
    gap_end: Instant,
    /// How often somebody else was faster since this client last had the lock.
    pub(super) missed: u32,
    /// Nodes let nobody new share the lock, for the sake of a caller of ours (P20).
    pub(super) wished: bool,
    /// When a caller of ours last joined those who share the lock.
    pub(super) joined: Instant,
    /// Since when no caller needs this. [`Instant::FAR`] keeps it.
    pub(super) unneeded_since: Instant,
}

impl Rivals {
    /// When this may be forgotten.
    pub(super) fn forget_at(&self) -> Instant {
        self.unneeded_since.after(LINGER)
    }
}

impl Engine {
    pub(super) fn rivals(&mut self, lock: LockId) -> Option<&mut Rivals> {
        let lock = self.locks.named(lock)?;
        self.locks.get_mut(lock)?.rivals.as_deref_mut()
    }

    /// Whether others are known to wait for it.
    pub(super) fn is_wanted(&mut self, lock: LockId) -> bool {
        self.rivals(lock).is_some_and(|rivals| rivals.others > 0)
    }

    /// A round begins, and uses up the notes before it. Says whether others may want the lock, too.
    pub(super) fn begin_attempt(&mut self, lock: LockId, name: ContenderId) -> bool {
        let Some(rivals) = self.rivals(lock) else {
            return false;
        };
        rivals.notes.begin();
        rivals.mine = name;
        rivals.subscribed || rivals.others > 0
    }

    /// A node has carried out the release `id`, while so many listened. Not every node knows all of them.
    pub(super) fn heard_by(
        &mut self,
        lock: LockId,
        id: RequestId,
        node: usize,
        listeners: u32,
        now: Instant,
    ) {
        let quorum = self.quorum;
        let lock = self.locks.named(lock);
        let Some(record) = lock.and_then(|lock| self.locks.get_mut(lock)) else {
            return;
        };
        if listeners == 0 && record.rivals.is_none() {
            return;
        }
        let rivals = record.rivals.get_or_insert_with(|| Rivals::new(quorum));
        let others = listeners.saturating_sub(rivals.notes.hears(node).into());
        rivals.others = match std::mem::replace(&mut rivals.told, id) == id {
            true => rivals.others.max(others),
            false => others,
        };
        if rivals.unneeded_since < Instant::FAR {
            rivals.unneeded_since = now;
        }
    }

    /// The connection of `node` has ended: it tells nothing before the next one.
    pub(super) fn deafen(&mut self, node: usize) {
        for (_, record) in self.locks.iter_mut() {
            if let Some(rivals) = &mut record.rivals {
                rivals.notes.cut(node);
            }
        }
    }
}

impl Rivals {
    pub(super) fn new(quorum: Quorum) -> Box<Self> {
        Box::new(Rivals {
            notes: Notes::new(quorum),
            subscribed: false,
            others: 0,
            told: 0,
            mine: 0,
            gap: Duration::ZERO,
            gap_end: Instant::from_nanos(0),
            missed: 0,
            wished: false,
            joined: Instant::from_nanos(0),
            unneeded_since: Instant::from_nanos(0),
        })
    }

    /// A delay after which a try may be the first, whoever else tries.
    pub(super) fn delay(&self, trip: Duration, chance: u64) -> Duration {
        part(span(self.others, self.missed, trip), chance)
    }

    /// For how long the lock is left to others, who need `usual` as a rule. Who is further away from the nodes than
    /// we are would never be in time: so while nobody else gets the lock, the gap doubles now and then, and
    /// takes a fifth of the time at most. The lock may have been free for some time.
    pub(super) fn pause(&mut self, usual: Duration, longest: Duration, now: Instant) -> Duration {
        let gap = (self.gap * 2).min(longest).max(usual);
        let free = now.since(self.unneeded_since);
        if free >= gap || now.since(self.gap_end) < gap * 4 {
            return usual;
        }
        (self.gap, self.gap_end) = (gap, now.after(gap));
        usual.max(gap - free)
    }
}

/// The span over which contenders spread their tries: a turn of one round for each of them, and two at
/// least. Whoever has waited for long takes an earlier part of it, and is served in the end.
///
/// How many there are is what somebody said. Those who listen and never ask would keep the others from
/// a free lock, so there is a bound, above what crowds need.
fn span(others: u32, missed: u32, trip: Duration) -> Duration {
    let all = others.saturating_add(1).max(2);
    let aged = u64::from(all) * u64::from(all) / (u64::from(all) + u64::from(missed));
    let whole = trip * u32::try_from(aged.max(1)).unwrap_or(u32::MAX);
    whole.min(LONGEST.max(trip * MOST_TURNS))
}

/// No span is longer than this, the time after which notes are taken for lost; unless so many rounds
/// take longer.
const LONGEST: Duration = Duration::from_secs(2);
const MOST_TURNS: u32 = 64;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_span_has_room_for_all_and_shrinks_for_those_who_wait_long() {
        let trip = Duration::from_millis(1);
        let turns = |others, missed| span(others, missed, trip).as_millis();
        assert_eq!((turns(0, 0), turns(1, 0), turns(7, 0)), (2, 2, 8));
        assert_eq!((turns(7, 8), turns(7, 24), turns(7, u32::MAX)), (4, 2, 1));
    }

    #[test]
    fn however_many_listen_a_free_lock_is_looked_at_within_seconds() {
        let trip = Duration::from_millis(1);
        assert_eq!(span(u32::MAX, 0, trip), Duration::from_secs(2));
        // Where rounds are slow, a crowd needs its turns all the same.
        assert_eq!(span(u32::MAX, 0, trip * 200), trip * 200 * 64);
        assert_eq!(span(29, 0, trip * 200), trip * 200 * 30);
    }
}
