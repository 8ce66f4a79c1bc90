//! Paces the attempts of a call that the caller's future repeats. The engine paces the rounds of an acquisition by the
//! same rules (P12).

use std::mem;
use std::pin::pin;
use std::time::Duration;

use rand::Rng;

use super::broadcast::Broadcaster;
use super::core::Core;
use crate::clock::Instant;
use crate::error::{AcquireError, Attempt, Vote, WaitLimit};
use crate::proto::FaultKind;
use crate::quorum::backoff::TimeoutBackoff;
use crate::quorum::{Jitter, Retry};

/// The pauses of a timer or campaign, which never gives up. The engine waits through outages itself, so these pauses
/// follow refusals such as a wrong password. In the end, 1,000 clients together make about 70 attempts a second.
pub(super) const STANDING_RETRY: Retry = Retry::doubling(
    Duration::from_millis(250),
    Duration::from_secs(30),
    Jitter::Full,
);

/// The state of a call between its attempts.
pub(crate) struct Retries<'a> {
    core: &'a Core,
    retry: Retry,
    started: Instant,
    wait: Duration,
    failures: u32,
    timeouts: TimeoutBackoff,
    has_timed_out: bool,
}

impl<'a> Retries<'a> {
    /// Starts a call whose last attempt begins after `wait`, or sooner if `retry` limits their number.
    pub(crate) fn new(core: &'a Core, retry: Retry, wait: Duration) -> Self {
        Retries {
            core,
            retry,
            started: core.source().clock.now(),
            wait,
            failures: 0,
            timeouts: TimeoutBackoff::default(),
            has_timed_out: false,
        }
    }

    pub(crate) fn waited(&self) -> Duration {
        self.core.source().clock.now().since(self.started)
    }

    pub(crate) fn left(&self) -> Duration {
        self.wait.saturating_sub(self.waited())
    }

    /// Counts a failed attempt, and sleeps until the next one. Returns `false` at once if that attempt was the last.
    ///
    /// # Errors
    /// The client is closed.
    pub(crate) async fn pause(&mut self) -> Result<bool, AcquireError> {
        let earlier = self.failures;
        self.failures = earlier.saturating_add(1);
        if self.limit().is_some() {
            return Ok(false);
        }
        let (nodes, random) = (Broadcaster::start(self.core)?, self.core.rng().next_u64());
        // A caller that counts its attempts has chosen their delays too.
        let timeout = if mem::take(&mut self.has_timed_out) && self.retry.attempts.is_none() {
            nodes.node_timeout
        } else {
            Duration::ZERO
        };
        let delay = self.retry.backoff(earlier, random);
        let delay = delay.max(self.timeouts.delay(timeout, random));
        nodes.sleep(delay.min(self.left())).await?;
        Ok(true)
    }

    /// Notes why an attempt has failed, so that the next pause is longer if nodes keep timing out.
    pub(crate) fn note(&mut self, error: &AcquireError) {
        let is_timeout =
            |vote: &Vote| matches!(vote, Vote::Failed(fault) if fault.kind() == FaultKind::Timeout);
        if let AcquireError::Unavailable(attempt) = error {
            self.has_timed_out = attempt.votes.iter().any(|node| is_timeout(&node.vote));
        }
    }

    /// Repeats `attempt` on a lease while it fails with [`AcquireError::Unavailable`]. The last error describes the
    /// whole call.
    ///
    /// The caller may be working under that lease, so a repeat is abandoned one `ttl` after the start.
    pub(crate) async fn for_lease<T, F>(
        mut self,
        ttl: Duration,
        mut attempt: impl FnMut() -> F,
    ) -> Result<T, AcquireError>
    where
        F: Future<Output = Result<T, AcquireError>>,
    {
        let mut outcome = attempt().await;
        loop {
            let mut last = match outcome.inspect_err(|error| self.note(error)) {
                Err(AcquireError::Unavailable(last)) => last,
                outcome => return outcome,
            };
            let nodes = Broadcaster::start(self.core)?;
            let left = ttl.saturating_sub(self.waited());
            let repeat = async {
                if self.was_premature(&last, nodes.node_timeout) {
                    nodes.sleep(nodes.node_timeout / 8).await?;
                } else if !self.pause().await? {
                    return Ok(None);
                }
                attempt().await.map(Some)
            };
            let repeated = nodes.timeout(left, pin!(repeat)).await;
            let repeated = repeated.and_then(|in_time| in_time.unwrap_or(Ok(None)));
            let Some(repeated) = repeated.transpose() else {
                (last.rounds, last.waited) = (self.failures.max(1), self.waited());
                let limit = self.limit().unwrap_or(WaitLimit::Lease(ttl));
                last.limit = (!self.wait.is_zero()).then_some(limit);
                return Err(AcquireError::Unavailable(last));
            };
            outcome = repeated;
        }
    }

    /// Whether a new client has not yet reached a node, which may have the lease's key. Such a round is no attempt.
    fn was_premature(&self, round: &Attempt, node_timeout: Duration) -> bool {
        self.waited() < node_timeout * 2
            && round.votes.iter().any(|node| node.vote.is_unconnected())
    }

    /// Makes the error of one attempt describe the whole call.
    pub(crate) fn explain(&self, error: AcquireError) -> AcquireError {
        let limit = self.limit().filter(|_| !self.wait.is_zero());
        error.ended_by(limit, self.waited())
    }

    /// The limit that the call has reached, if any.
    fn limit(&self) -> Option<WaitLimit> {
        match self.retry.attempts {
            Some(most) if self.failures >= most.get() => Some(WaitLimit::Attempts(self.failures)),
            _ => self.left().is_zero().then_some(WaitLimit::Time(self.wait)),
        }
    }
}
