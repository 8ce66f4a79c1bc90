//! When a waiter removes the entries of other clients, because they leave the lock free (P32).
//!
//! A waiter cannot tell a stopped client from one that waits for its turn. Removing one entry after each missed turn
//! keeps the order of the live clients, but takes time in proportion to the stopped ones. So after [`MAX_FREE`] the
//! waiter removes all entries ahead of its own, and the live clients among them enter the queue again.

use std::time::Duration;

use tokio::time::Instant;

/// Once a waiter has seen the lock free for this long, it removes all entries ahead of its own.
///
/// The time is long enough for two stopped clients to miss their turns, and for a live third one to take the lock in
/// order. A waiter may need one [`PEEK_INTERVAL`](crate::proto::queue::PEEK_INTERVAL) to notice the free lock, so any
/// number of stopped clients leave it unused for less than 2 s.
const MAX_FREE: Duration = Duration::from_millis(700);

/// Which entries a waiter removes.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(in crate::store) enum Eviction {
    First,
    AllAhead,
}

/// Measures how long the clients ahead of a waiter leave the lock free, and decides when the waiter removes their
/// entries. It uses only the waiter's own clock.
#[derive(Default)]
pub(in crate::store) struct EvictionTimer {
    turn: Option<Turn>,
    /// The start of the first turn that was missed since the lock was last held.
    missed_since: Option<Instant>,
}

struct Turn {
    entry: Vec<u8>,
    began: Instant,
    ends: Instant,
    if_missed: Eviction,
}

impl EvictionTimer {
    /// Records that a reply showed the lock free and `first` at the front of the queue. Returns the remaining time of
    /// that entry's turn, whose stated length is `length`.
    pub(in crate::store) fn observe(
        &mut self,
        first: &[u8],
        length: Duration,
        now: Instant,
    ) -> Duration {
        self.turn.take_if(|turn| turn.entry != first);
        let (ends, if_missed) = match self.missed_since.map(|since| since + MAX_FREE) {
            // The last entry gets at least the time for one round, which is a third of its turn.
            Some(limit) if limit < now + length => {
                (limit.max(now + length / 3), Eviction::AllAhead)
            }
            _ => (now + length, Eviction::First),
        };
        let turn = self.turn.get_or_insert_with(|| Turn {
            entry: first.to_vec(),
            began: now,
            ends,
            if_missed,
        });
        turn.ends.saturating_duration_since(now)
    }

    /// Returns the entries to remove, given that a read that began at `asked` found the lock free behind `first`.
    pub(in crate::store) fn take_eviction(
        &mut self,
        first: &[u8],
        asked: Instant,
    ) -> Option<Eviction> {
        let missed = self
            .turn
            .take_if(|turn| turn.entry == first && turn.ends <= asked)?;
        self.missed_since.get_or_insert(missed.began);
        Some(missed.if_missed)
    }

    /// Stops the timer, because the lock has been held in the meantime. The first entry then gets a full turn again.
    pub(in crate::store) fn reset(&mut self) {
        *self = EvictionTimer::default();
    }
}

#[cfg(any(feature = "etcd", feature = "zookeeper"))]
impl EvictionTimer {
    pub(super) fn is_running(&self) -> bool {
        self.turn.is_some()
    }

    /// Whether a turn was missed. From then on a new first entry does not restart the timer, so the waiter must
    /// [`reset`](Self::reset) it for each grant.
    pub(super) fn has_missed_turn(&self) -> bool {
        self.missed_since.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TURN: Duration = Duration::from_millis(300);

    #[test]
    fn each_first_entry_of_a_moving_queue_gets_a_whole_turn() {
        let (mut timer, mut now) = (EvictionTimer::default(), Instant::now());
        for entry in 0..10 {
            assert_eq!(timer.take_eviction(&[entry], now), None);
            assert_eq!(timer.observe(&[entry], TURN, now), TURN);
            assert_eq!(timer.observe(&[entry], TURN, now + TURN / 3), 2 * TURN / 3);
            assert_eq!(timer.take_eviction(&[entry], now + TURN / 2), None);
            now += TURN;
        }
    }

    #[test]
    fn third_missed_turn_evicts_all_entries_ahead() {
        let (mut timer, start) = (EvictionTimer::default(), Instant::now());
        let mut now = start;
        for (entry, eviction) in (0..).zip([Eviction::First, Eviction::First, Eviction::AllAhead]) {
            now += timer.observe(&[entry], TURN, now);
            assert_eq!(timer.take_eviction(&[entry], now), Some(eviction));
        }
        assert_eq!(now - start, MAX_FREE);
        timer.reset();
        assert_eq!(timer.observe(b"next", TURN, now), TURN);
    }
}
