//! Timers for callers. A caller may run on any executor, so the client's thread runs the timers and wakes the caller.

use std::collections::BTreeMap;

use tokio::sync::oneshot;

use super::wake::answer;
use crate::clock::Instant;

#[derive(Default)]
pub(super) struct Alarms {
    /// Ordered by time, and then by the order in which they were set.
    pending: BTreeMap<(Instant, u64), oneshot::Sender<()>>,
    count: u64,
    /// When `pending` reaches this size, the alarms whose callers have stopped waiting are removed.
    prune_at: usize,
}

impl Alarms {
    pub(super) fn set(&mut self, at: Instant, reply: oneshot::Sender<()>) {
        if self.pending.len() >= self.prune_at {
            self.pending.retain(|_, reply| !reply.is_closed());
            self.prune_at = 64 + 2 * self.pending.len();
        }
        self.count += 1;
        self.pending.insert((at, self.count), reply);
    }

    pub(super) fn next(&self) -> Option<Instant> {
        self.pending.first_key_value().map(|((at, _), _)| *at)
    }

    /// Wakes the callers whose alarms are set for `now` or earlier.
    pub(super) fn fire(&mut self, now: Instant) {
        while let Some(due) = self.pending.first_entry().filter(|it| it.key().0 <= now) {
            answer(due.remove(), ());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn abandoned_alarms_do_not_pile_up() {
        let (mut alarms, at) = (Alarms::default(), Instant::from_nanos(1));
        let (reply, mut awaited) = oneshot::channel();
        alarms.set(at, reply);
        (0..1000).for_each(|_| alarms.set(at, oneshot::channel().0));
        assert!(alarms.pending.len() < 100);
        alarms.fire(at);
        assert_eq!(awaited.try_recv(), Ok(()));
    }
}
