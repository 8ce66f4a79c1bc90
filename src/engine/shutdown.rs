//! Closing a client: it ends once all of its releases have been answered.

use tokio::sync::oneshot;

use super::wake::answer;

#[derive(Default)]
pub(crate) struct Shutdown {
    /// The reply channels of the callers of `close`. The client is closing if this list is not empty.
    replies: Vec<oneshot::Sender<usize>>,
    /// The number of releases that some node has yet to answer.
    pending: usize,
    /// The number of releases that have ended without a quorum since the client began to close.
    unconfirmed: usize,
    /// The callers that wait for failed releases before they close the client.
    watchers: Vec<oneshot::Sender<bool>>,
}

impl Shutdown {
    pub(super) fn begin(&mut self, reply: oneshot::Sender<usize>) {
        self.replies.push(reply);
    }

    pub(super) fn watch(&mut self, reply: oneshot::Sender<bool>) {
        self.watchers.push(reply);
    }

    pub(crate) fn is_watched(&self) -> bool {
        !self.watchers.is_empty()
    }

    pub(crate) fn answer_watchers(&mut self, are_released: bool) {
        for reply in self.watchers.drain(..) {
            answer(reply, are_released);
        }
    }

    pub(super) fn is_closing(&self) -> bool {
        !self.replies.is_empty()
    }

    pub(super) fn is_complete(&self) -> bool {
        self.is_closing() && self.pending == 0
    }

    pub(super) fn on_release_queued(&mut self) {
        self.pending += 1;
    }

    pub(super) fn on_release_complete(&mut self, confirmed: bool) {
        self.pending -= 1;
        self.unconfirmed += usize::from(self.is_closing() && !confirmed);
    }

    /// Whether a release has ended without a quorum since the client began to close.
    pub(crate) fn has_failed(&self) -> bool {
        self.unconfirmed > 0
    }

    /// Records how many releases the connections discard without a quorum. These include releases that failed before
    /// the client began to close.
    pub(crate) fn on_discarded(&mut self, releases: usize) {
        self.unconfirmed = self.unconfirmed.max(releases);
    }

    #[cfg(test)]
    pub(super) fn pending_releases(&self) -> usize {
        self.pending
    }
}

impl Drop for Shutdown {
    /// Answers the callers of `close`. The driver drops the engine only after it has sent all requests, so `close` does
    /// not return earlier.
    fn drop(&mut self) {
        for reply in self.replies.drain(..) {
            answer(reply, self.unconfirmed);
        }
    }
}
