//! How much is asked of the nodes at once.
//!
//! Nodes answer in order, so whatever waits inside a server delays all that comes later: also the
//! extension of a lock that is held. So no more is under way than the nodes answer well within the
//! node timeout, and what waits is sent by rank: extensions, then releases, then grants. Requests about
//! one lock keep their order (P2): its next grant waits here, and its release goes first. What a failed round
//! takes back does not wait.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::time::Duration;

use super::nodes::Able;
use super::record::LockId;
use crate::clock::Instant;
use crate::hash::FastSet;

/// What a lock may have to send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Job {
    Extend(LockId),
    Release(LockId),
    Ask(LockId),
}

#[derive(Debug)]
pub(super) struct Admission {
    /// Those whose leases end first come first: a short lease cannot wait for thousands of long ones.
    extensions: BinaryHeap<Reverse<(Instant, LockId)>>,
    releases: VecDeque<LockId>,
    rounds: VecDeque<LockId>,
    /// How many jobs are under way.
    open: usize,
    /// How many may be. It grows while answers come soon, and shrinks while they are late.
    window: f32,
}

const LEAST: f32 = 32.0;
const MOST: f32 = 1024.0;

/// So many rounds that nobody waits for are not worth looking for.
const IDLE: usize = 256;

impl Default for Admission {
    fn default() -> Self {
        Admission {
            extensions: BinaryHeap::new(),
            releases: VecDeque::new(),
            rounds: VecDeque::new(),
            open: 0,
            window: 2.0 * LEAST,
        }
    }
}

impl Admission {
    /// The lease of `lock`, which ends at `deadline`, is to be extended.
    pub(super) fn extend(&mut self, lock: LockId, deadline: Instant) {
        self.extensions.push(Reverse((deadline, lock)));
    }

    pub(super) fn release(&mut self, lock: LockId) {
        self.releases.push_back(lock);
    }

    pub(super) fn has_sent_releases(&self) -> bool {
        self.releases.is_empty()
    }

    pub(super) fn ask(&mut self, lock: LockId) {
        self.rounds.push_back(lock);
    }

    /// The next job, which is under way from now on: [`Admission::ended`] must follow.
    pub(super) fn next(&mut self, able: Able) -> Option<Job> {
        if self.open as f32 >= self.window {
            return None;
        }
        // Without a quorum extensions and rounds are not worth sending.
        let extension = able.extend.then(|| self.extensions.pop()).flatten();
        let round = |rounds: &mut VecDeque<LockId>| able.grant.then(|| rounds.pop_front());
        let job = extension
            .map(|Reverse((_, lock))| Job::Extend(lock))
            .or_else(|| self.releases.pop_front().map(Job::Release))
            .or_else(|| round(&mut self.rounds).flatten().map(Job::Ask));
        self.open += usize::from(job.is_some());
        job
    }

    /// The next release, also where others would wait for room.
    pub(super) fn next_release(&mut self) -> Option<LockId> {
        if self.open as f32 >= MOST {
            return None;
        }
        let lock = self.releases.pop_front()?;
        self.open += 1;
        Some(lock)
    }

    /// Drops rounds that nobody waits for any more, once they are many: while the nodes are away,
    /// callers come and go. `ready` tells the locks that wait for theirs.
    pub(super) fn tidy(&mut self, locks: usize, ready: impl Fn(LockId) -> bool) {
        if self.rounds.len() > IDLE + 2 * locks {
            let mut seen = FastSet::default();
            self.rounds.retain(|&lock| ready(lock) && seen.insert(lock));
        }
    }

    /// The locks that wait for their round.
    pub(super) fn asking(&self) -> impl Iterator<Item = LockId> {
        self.rounds.iter().copied()
    }

    /// A job is decided after `took`, of `budget` at most.
    pub(super) fn ended(&mut self, took: Duration, budget: Duration) {
        let full = self.open as f32 >= self.window / 2.0;
        if took > budget / 2 {
            self.window = (self.window - 0.5).max(LEAST);
        } else if full && took < budget / 4 {
            self.window = (self.window + 1.0).min(MOST);
        }
        self.open = self.open.saturating_sub(1);
    }

    #[cfg(test)]
    pub(super) fn open(&self) -> usize {
        self.open
    }

    /// A job came to nothing before anything was sent.
    pub(super) fn dropped(&mut self) {
        self.open = self.open.saturating_sub(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ABLE: Able = Able {
        grant: true,
        extend: true,
    };

    #[test]
    fn extensions_go_before_releases_and_releases_before_grants() {
        let mut admission = Admission::default();
        let [asked, released, extended] = [0, 1, 2].map(LockId);
        admission.ask(asked);
        admission.release(released);
        admission.extend(extended, Instant::FAR);
        let jobs: Vec<_> = std::iter::from_fn(|| admission.next(ABLE)).collect();
        assert_eq!(
            jobs,
            [
                Job::Extend(extended),
                Job::Release(released),
                Job::Ask(asked)
            ]
        );
    }

    #[test]
    fn the_window_follows_the_answers() {
        let mut admission = Admission::default();
        (0..20_000).for_each(|lock| admission.ask(LockId(lock)));
        let budget = Duration::from_millis(100);
        for (took, window) in [(budget / 10, MOST), (budget, LEAST)] {
            for _ in 0..5_000 {
                admission.ended(took, budget);
                while admission.next(ABLE).is_some() {}
            }
            assert_eq!(admission.open(), window as usize);
        }
    }

    #[test]
    fn a_short_lease_is_extended_before_thousands_of_long_ones() {
        let mut admission = Admission::default();
        for lock in 0..10_000 {
            admission.extend(LockId(lock), Instant::from_nanos(10_000_000_000));
        }
        admission.extend(LockId(10_000), Instant::from_nanos(1_000_000_000));
        assert_eq!(admission.next(ABLE), Some(Job::Extend(LockId(10_000))));
    }
}
