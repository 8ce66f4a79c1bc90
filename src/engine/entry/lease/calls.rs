//! The holder's calls that wait for its lease: requested extensions, and warnings of its expiry.

use std::collections::VecDeque;
use std::time::Duration;

use thin_vec::ThinVec;
use tokio::sync::oneshot;

use crate::clock::Instant;
use crate::engine::command::ExtendReply;
use crate::engine::wake::answer;
use crate::error::ExtendError;
use crate::quorum::Timing;

type RequestedExtensions = VecDeque<(Option<Timing>, ExtendReply)>;

#[derive(Default)]
pub(crate) struct HolderCalls {
    /// The extensions that have not started, each with an optional TTL. The queue is boxed because most leases have none.
    requested: Option<Box<RequestedExtensions>>,
    /// Callers to wake when the validity falls to a threshold, sorted by threshold.
    warnings: ThinVec<(Duration, oneshot::Sender<()>)>,
}

impl HolderCalls {
    /// Queues an extension that the holder has requested. Requested extensions run one after another.
    pub(crate) fn request_extension(&mut self, timing: Option<Timing>, reply: ExtendReply) {
        (self.requested.get_or_insert_default()).push_back((timing, reply));
    }

    pub(super) fn has_requested(&self) -> bool {
        self.requested
            .as_ref()
            .is_some_and(|queue| !queue.is_empty())
    }

    pub(super) fn next_requested(&mut self) -> Option<(Option<Timing>, ExtendReply)> {
        self.requested.as_mut()?.pop_front()
    }

    pub(super) fn fail_requested(&mut self, error: ExtendError) {
        for (_, reply) in self.requested.take().into_iter().flat_map(|queue| *queue) {
            answer(reply, Err(error.clone()));
        }
    }

    /// Wakes the receiver of `reply` once the remaining validity has fallen to `before`, or the lease has ended.
    pub(crate) fn add_warning(&mut self, before: Duration, reply: oneshot::Sender<()>) {
        if self.warnings.len() == self.warnings.capacity() {
            // Drop the warnings of callers who have left. Doubling the capacity keeps this amortised.
            self.warnings.retain(|(_, reply)| !reply.is_closed());
            self.warnings.reserve(self.warnings.len() + 4);
        }
        let index = self.warnings.partition_point(|(other, _)| *other <= before);
        self.warnings.insert(index, (before, reply));
    }

    pub(super) fn next_warning(&self, deadline: Instant) -> Option<Instant> {
        self.warnings
            .last()
            .map(|(before, _)| deadline.before(*before))
    }

    /// Wakes the callers whose threshold the validity `left` has reached.
    pub(super) fn warn(&mut self, left: Duration) {
        while self
            .warnings
            .last()
            .is_some_and(|(before, _)| *before >= left)
            && let Some((_, reply)) = self.warnings.pop()
        {
            answer(reply, ());
        }
    }

    pub(super) fn warn_all(&mut self) {
        for (_, reply) in std::mem::take(&mut self.warnings) {
            answer(reply, ());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A holder that selects on `expiring` in a loop abandons a warning in each iteration.
    #[test]
    fn abandoned_warnings_do_not_pile_up() {
        let (mut calls, before) = (HolderCalls::default(), Duration::from_secs(1));
        let (reply, mut awaited) = oneshot::channel();
        calls.add_warning(before, reply);
        (0..1000).for_each(|_| calls.add_warning(before, oneshot::channel().0));
        assert!(calls.warnings.len() < 100);
        calls.warn(before);
        assert_eq!(awaited.try_recv(), Ok(()));
    }
}
