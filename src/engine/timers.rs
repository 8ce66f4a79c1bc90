//! The timers of the engine, earliest first.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use crate::clock::Instant;

/// A heap of timers. A timer cannot be cancelled. Instead its handler checks whether there is still work to do, which
/// the handler must do anyway, and [`Timers::prune`] drops obsolete timers.
#[derive(Debug)]
pub(crate) struct Timers<K> {
    heap: BinaryHeap<Reverse<(Instant, K)>>,
    /// The number of timers that the last sweep kept.
    kept: usize,
}

impl<K: Ord> Default for Timers<K> {
    fn default() -> Self {
        Timers {
            heap: BinaryHeap::new(),
            kept: 0,
        }
    }
}

impl<K: Ord> Timers<K> {
    pub(super) fn set(&mut self, moment: Instant, key: K) {
        if moment < Instant::FAR {
            self.heap.push(Reverse((moment, key)));
        }
    }

    /// When the earliest timer fires.
    pub(super) fn next(&self) -> Option<Instant> {
        self.heap.peek().map(|Reverse((moment, _))| *moment)
    }

    /// Whether a timer for `key` fires at `moment` or earlier. This takes linear time.
    #[cfg(all(debug_assertions, feature = "test-util"))]
    pub(super) fn fires_by(&self, moment: Instant, key: &K) -> bool {
        let mut timers = self.heap.iter();
        timers.any(|Reverse((at, other))| other == key && *at <= moment)
    }

    /// Takes the earliest timer if it has expired.
    pub(super) fn due(&mut self, now: Instant) -> Option<(Instant, K)> {
        if self.next()? > now {
            return None;
        }
        self.heap.pop().map(|Reverse(entry)| entry)
    }

    /// Drops the timers that are not `alive`. `keys` is the number of keys that can have a timer.
    ///
    /// Obsolete timers at the head of the heap are always dropped, so that the thread is not woken needlessly. The
    /// whole heap is swept only when it is a quarter larger than both the number of keys and the number of timers that
    /// the last sweep kept. This makes the amortised cost per timer constant.
    pub(super) fn prune(&mut self, keys: usize, alive: impl Fn(Instant, &K) -> bool) {
        self.kept = self.kept.min(self.heap.len());
        let expected = keys.max(self.kept);
        if self.heap.len() > PRUNE_SLACK + expected + expected / 4 {
            self.heap
                .retain(|Reverse((moment, key))| alive(*moment, key));
            self.kept = self.heap.len();
        }
        while let Some(Reverse((moment, key))) = self.heap.peek()
            && !alive(*moment, key)
        {
            self.heap.pop();
        }
    }
}

/// `prune` tolerates this many obsolete timers before it sweeps the heap.
const PRUNE_SLACK: usize = 256;

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> Instant {
        Instant::from_nanos(millis * 1_000_000)
    }

    #[test]
    fn obsolete_timer_at_the_head_is_dropped() {
        let mut timers = Timers::default();
        (1..=4).for_each(|key| timers.set(at(key), key));
        timers.prune(4, |_, &key| key > 2);
        assert_eq!(timers.next(), Some(at(3)));
        let due: Vec<_> = std::iter::from_fn(|| timers.due(at(9))).collect();
        assert_eq!(due, [(at(3), 3), (at(4), 4)]);
    }

    #[test]
    fn pruning_timers_takes_amortized_constant_time() {
        let mut timers = Timers::default();
        let looks = std::cell::Cell::new(0);
        for moment in 0..30_000 {
            timers.set(at(moment), moment);
            timers.prune(10_000, |_, _| {
                looks.set(looks.get() + 1);
                true
            });
        }
        assert!(looks.get() < 10 * 30_000, "{}", looks.get());
    }

    #[test]
    fn heap_size_is_bounded_by_live_timers() {
        let mut timers = Timers::default();
        timers.set(at(0), 0);
        for key in 1..100_000 {
            timers.set(at(key), key);
            timers.prune(2, |_, &other| other == 0 || other == key);
            assert!(timers.heap.len() <= PRUNE_SLACK + 9);
        }
        assert_eq!(timers.next(), Some(at(0)));
    }
}
