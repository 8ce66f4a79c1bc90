//! The held locks whose latest request a node was too far behind to get (P41).
//!
//! They get the node's next free places, in the order in which they were skipped. A short hold has ended by then, so the
//! node's capacity goes to the locks that may need it as a reserve.

use std::collections::VecDeque;

use crate::clock::Instant;
use crate::proto::RequestId;

/// `prune` tolerates this many ended leases in a queue.
const PRUNE_SLACK: usize = 256;

pub(crate) struct SkippedLeases {
    nodes: Vec<Queue>,
    /// The sum of the queues' `waiting`, which each step looks at.
    waiting: usize,
}

#[derive(Clone, Default)]
struct Queue {
    /// Each lease, and when it was queued. It is named by the request that granted it, and may have ended since.
    grants: VecDeque<(RequestId, Instant)>,
    /// How many of them have not ended.
    waiting: usize,
}

impl SkippedLeases {
    pub(super) fn new(nodes: usize) -> Self {
        SkippedLeases {
            nodes: vec![Queue::default(); nodes],
            waiting: 0,
        }
    }

    pub(super) fn push(&mut self, node: usize, grant: RequestId, now: Instant) {
        self.nodes[node].grants.push_back((grant, now));
        self.nodes[node].waiting += 1;
        self.waiting += 1;
    }

    pub(super) fn pop(&mut self, node: usize) -> Option<(RequestId, Instant)> {
        self.nodes[node].grants.pop_front()
    }

    /// A lease no longer waits for `node`, because it has had its turn or has ended.
    pub(super) fn on_left(&mut self, node: usize) {
        let queue = &mut self.nodes[node];
        queue.waiting -= 1;
        self.waiting -= 1;
        if queue.waiting == 0 {
            queue.grants.clear();
        }
    }

    pub(super) fn waiting(&self, node: usize) -> usize {
        self.nodes[node].waiting
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting == 0
    }

    #[cfg(feature = "_simulation")]
    pub(super) fn len(&self) -> usize {
        self.nodes.iter().map(|queue| queue.grants.len()).sum()
    }

    /// Drops the ended leases once there are many.
    pub(super) fn prune(&mut self, is_held: impl Fn(RequestId) -> bool) {
        for queue in &mut self.nodes {
            if queue.grants.len() > PRUNE_SLACK + 2 * queue.waiting {
                queue.grants.retain(|(grant, _)| is_held(*grant));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nothing takes turns from a queue in which no lease waits, so ended leases would stay in it.
    #[test]
    fn queue_is_emptied_when_its_last_lease_ends() {
        let (mut skipped, now) = (SkippedLeases::new(1), Instant::default());
        (1..=3).for_each(|grant| skipped.push(0, grant, now));
        skipped.on_left(0);
        assert_eq!(skipped.pop(0), Some((1, now)));
        (0..2).for_each(|_| skipped.on_left(0));
        assert_eq!(skipped.pop(0), None);
    }

    /// A long hold keeps the queue from being emptied, while short ones come and go behind it.
    #[test]
    fn ended_leases_do_not_pile_up_behind_a_waiting_one() {
        let (mut skipped, now) = (SkippedLeases::new(1), Instant::default());
        skipped.push(0, 0, now);
        for grant in 1..10_000 {
            skipped.push(0, grant, now);
            skipped.on_left(0);
            skipped.prune(|grant| grant == 0);
        }
        assert_eq!(skipped.pop(0), Some((0, now)));
        assert!(std::iter::from_fn(|| skipped.pop(0)).count() < 2 * PRUNE_SLACK);
    }
}
