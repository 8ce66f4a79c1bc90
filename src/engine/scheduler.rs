//! Limits how much work is in flight at the nodes.
//!
//! A node answers in order, so a backlog inside a server delays every later request, including the extension of a held
//! lock. The scheduler therefore keeps only as many jobs in flight as the nodes can answer well within the node
//! timeout. It starts waiting jobs by priority: extensions, then releases, then rounds. These priorities also keep the
//! requests about one lock in order (P2), since a lock's release is sent before its next round.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::time::Duration;

use super::id::LockId;
use super::nodes::Capability;
use crate::clock::Instant;
use crate::hash::FastSet;

/// Work for one lock that waits for capacity at the nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Job {
    Extension(LockId),
    Release(LockId),
    Round(LockId),
}

#[derive(Debug)]
pub(crate) struct Scheduler {
    /// Ordered by the end of the lease, because a short lease cannot wait behind thousands of long ones.
    extensions: BinaryHeap<Reverse<(Instant, LockId)>>,
    releases: VecDeque<LockId>,
    rounds: VecDeque<LockId>,
    /// The locks in `rounds` whose caller has a ticket. Such a round may start while too few nodes have a vote.
    attachments: VecDeque<LockId>,
    /// The number of jobs in flight.
    in_flight: usize,
    /// The limit of jobs in flight. It grows while replies are quick, and shrinks while they are slow.
    window: f32,
}

const MIN_WINDOW: f32 = 32.0;
const MAX_WINDOW: f32 = 1024.0;

/// `prune` tolerates this many abandoned rounds before it sweeps the queue.
const PRUNE_SLACK: usize = 256;

impl Default for Scheduler {
    fn default() -> Self {
        Scheduler {
            extensions: BinaryHeap::new(),
            releases: VecDeque::new(),
            rounds: VecDeque::new(),
            attachments: VecDeque::new(),
            in_flight: 0,
            window: 2.0 * MIN_WINDOW,
        }
    }
}

impl Scheduler {
    /// Queues the extension of a lease that ends at `deadline`.
    pub(super) fn push_extension(&mut self, lock: LockId, deadline: Instant) {
        self.extensions.push(Reverse((deadline, lock)));
    }

    pub(super) fn push_release(&mut self, lock: LockId) {
        self.releases.push_back(lock);
    }

    pub(super) fn has_releases(&self) -> bool {
        !self.releases.is_empty()
    }

    pub(super) fn push_round(&mut self, lock: LockId) {
        self.rounds.push_back(lock);
    }

    pub(super) fn push_attachment(&mut self, lock: LockId) {
        self.attachments.push_back(lock);
    }

    /// Takes the next round, if the nodes can decide it.
    fn next_round(&mut self, can: Capability) -> Option<LockId> {
        if can.grant {
            self.attachments.clear();
            return self.rounds.pop_front();
        }
        can.attach.then(|| self.attachments.pop_front()).flatten()
    }

    /// Takes the next job. It is in flight until [`Scheduler::finished`] or [`Scheduler::skipped`] is called.
    pub(super) fn next(&mut self, can: Capability) -> Option<Job> {
        if self.in_flight as f32 >= self.window {
            return None;
        }
        // Without a quorum extensions and rounds are not worth sending.
        let extension = can.extend.then(|| self.extensions.pop()).flatten();
        let job = extension
            .map(|Reverse((_, lock))| Job::Extension(lock))
            .or_else(|| self.releases.pop_front().map(Job::Release))
            .or_else(|| self.next_round(can).map(Job::Round));
        self.in_flight += usize::from(job.is_some());
        job
    }

    /// Takes the next release even if `window` is full, as long as fewer than `MAX_WINDOW` jobs are in flight.
    pub(super) fn next_release(&mut self) -> Option<LockId> {
        if self.in_flight as f32 >= MAX_WINDOW {
            return None;
        }
        let lock = self.releases.pop_front()?;
        self.in_flight += 1;
        Some(lock)
    }

    /// Drops abandoned rounds once there are many, as happens when callers come and go during an outage.
    /// `ready` says whether a lock still waits for its round.
    pub(super) fn prune(&mut self, locks: usize, ready: impl Fn(LockId) -> bool) {
        if self.rounds.len() > PRUNE_SLACK + 2 * locks {
            let mut seen = FastSet::default();
            self.rounds.retain(|&lock| ready(lock) && seen.insert(lock));
            self.attachments.retain(|lock| seen.remove(lock));
        }
    }

    /// The locks that wait for their round.
    pub(super) fn rounds(&self) -> impl Iterator<Item = LockId> {
        self.rounds.iter().copied()
    }

    /// Ends a job and adapts the window to its latency. The job was decided after `took`, and its time limit was
    /// `budget`.
    pub(super) fn finished(&mut self, took: Duration, budget: Duration) {
        let full = self.in_flight as f32 >= self.window / 2.0;
        if took > budget / 2 {
            self.window = (self.window - 0.5).max(MIN_WINDOW);
        } else if full && took < budget / 4 {
            self.window = (self.window + 1.0).min(MAX_WINDOW);
        }
        debug_assert!(self.in_flight > 0, "a job ends once");
        self.in_flight = self.in_flight.saturating_sub(1);
    }

    #[cfg(test)]
    pub(super) fn in_flight(&self) -> usize {
        self.in_flight
    }

    /// Ends a job that turned out to be unnecessary, so that nothing was sent for it.
    pub(super) fn skipped(&mut self) {
        debug_assert!(self.in_flight > 0, "a job ends once");
        self.in_flight = self.in_flight.saturating_sub(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: Capability = Capability {
        grant: true,
        extend: true,
        attach: false,
    };

    #[test]
    fn extensions_go_before_releases_and_releases_before_grants() {
        let mut scheduler = Scheduler::default();
        let [asked, released, extended] = [0, 1, 2].map(LockId);
        scheduler.push_round(asked);
        scheduler.push_release(released);
        scheduler.push_extension(extended, Instant::FAR);
        let jobs: Vec<_> = std::iter::from_fn(|| scheduler.next(ALL)).collect();
        assert_eq!(
            jobs,
            [
                Job::Extension(extended),
                Job::Release(released),
                Job::Round(asked)
            ]
        );
    }

    #[test]
    fn limit_on_requests_in_flight_adapts_to_reply_latency() {
        let mut scheduler = Scheduler::default();
        (0..20_000).for_each(|lock| scheduler.push_round(LockId(lock)));
        let budget = Duration::from_millis(100);
        for (took, window) in [(budget / 10, MAX_WINDOW), (budget, MIN_WINDOW)] {
            for _ in 0..5_000 {
                while scheduler.next(ALL).is_some() {}
                scheduler.finished(took, budget);
            }
            while scheduler.next(ALL).is_some() {}
            assert_eq!(scheduler.in_flight(), window as usize);
        }
    }

    #[test]
    fn earliest_deadline_is_extended_first() {
        let mut scheduler = Scheduler::default();
        for lock in 0..10_000 {
            scheduler.push_extension(LockId(lock), Instant::from_nanos(10_000_000_000));
        }
        scheduler.push_extension(LockId(10_000), Instant::from_nanos(1_000_000_000));
        assert_eq!(scheduler.next(ALL), Some(Job::Extension(LockId(10_000))));
    }
}
