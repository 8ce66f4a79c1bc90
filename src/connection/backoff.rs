//! Decides when the next connection attempt begins, and when an attempt that gets no response is restarted.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::clock::Instant;

/// The first pause between two attempts. It doubles with each failure.
const MIN_PAUSE: Duration = Duration::from_millis(25);
const MAX_PAUSE: Duration = Duration::from_millis(500);

/// The first pause after a refused login. Providers ban addresses that fail to log in too often.
const MIN_LOGIN_PAUSE: Duration = Duration::from_millis(250);
const MAX_LOGIN_PAUSE: Duration = Duration::from_secs(30);

/// An attempt that gets no response is restarted after this time, or after `RESTART_FACTOR` times the duration of the
/// last handshake if that is longer.
const MIN_RESTART: Duration = Duration::from_millis(400);
const RESTART_FACTOR: u32 = 8;

/// How many times the time limit of an attempt may double while no attempt has succeeded.
const MAX_DOUBLINGS: u32 = 2;

/// The pacing of one node's connection attempts.
pub(super) struct Backoff {
    jitter: StdRng,
    /// How many connections in a row have failed or ended early.
    failures: u32,
    /// How many logins were refused since the last one that was accepted.
    refusals: u32,
    /// How many attempts have run out of time.
    timeouts: u32,
    /// After a refused login, the time at which an ordinary pause would end. A client that holds a lock reconnects
    /// then, and skips the rest of the longer login pause.
    urgent_until: Option<Instant>,
    /// When the present attempt began, or was last started over.
    started: Instant,
    /// How long the last successful attempt took.
    handshake: Option<Duration>,
}

impl Backoff {
    pub(super) fn new(seed: u64, now: Instant) -> Self {
        Backoff {
            jitter: StdRng::seed_from_u64(seed),
            failures: 0,
            refusals: 0,
            timeouts: 0,
            urgent_until: None,
            started: now,
            handshake: None,
        }
    }

    pub(super) fn on_attempt(&mut self, now: Instant) {
        (self.started, self.urgent_until) = (now, None);
    }

    pub(super) fn on_ready(&mut self, now: Instant) {
        (self.handshake, self.refusals) = (Some(now.since(self.started)), 0);
    }

    pub(super) fn on_timeout(&mut self) {
        self.timeouts = self.timeouts.saturating_add(1);
    }

    /// The time limit of an attempt whose login takes many round trips. Before the first success, a timeout may only
    /// mean that the server is far away, so each timeout doubles the limit, up to `MAX_DOUBLINGS` times. After a
    /// success, the limit is twice the duration of the last handshake, but at least `usual`.
    pub(super) fn time_for_login(&self, usual: Duration) -> Duration {
        match self.handshake {
            Some(handshake) => usual.max(handshake.saturating_mul(2)),
            None => usual.saturating_mul(1 << self.timeouts.min(MAX_DOUBLINGS)),
        }
    }

    /// Resets the pause to its minimum. Called when a connection ends after it had been stable.
    pub(super) fn reset(&mut self) {
        self.failures = 0;
    }

    /// Counts a failure, and returns the end of the pause that follows it.
    pub(super) fn pause(&mut self, login_refused: bool, now: Instant) -> Instant {
        let share = self.jitter.random_range(0.5..=1.0);
        let after = |min: Duration, max: Duration, count: &mut u32| {
            let pause = min.saturating_mul(1 << (*count).min(8)).min(max);
            *count = count.saturating_add(1);
            now.after(pause.mul_f64(share))
        };
        let until = after(MIN_PAUSE, MAX_PAUSE, &mut self.failures);
        if !login_refused {
            return until;
        }
        self.urgent_until = Some(until);
        after(MIN_LOGIN_PAUSE, MAX_LOGIN_PAUSE, &mut self.refusals)
    }

    /// Takes the time at which a client that holds a lock ends the pause after a refused login. Such a client retries
    /// sooner, because its lock may depend on this node.
    pub(super) fn take_urgent_end(&mut self) -> Option<Instant> {
        self.urgent_until.take()
    }

    /// When to restart the current attempt, if the server has sent nothing since the attempt began. `heard` is when the
    /// server last sent anything.
    ///
    /// An attempt that began during an outage may never complete, because a proxy accepted the connection and then lost
    /// it, while a new attempt would succeed at once. Every second attempt is not restarted and gets its full time, in
    /// case connecting has become slow.
    pub(super) fn restart_due(&self, heard: Instant) -> Option<Instant> {
        let patience = self.handshake?.saturating_mul(RESTART_FACTOR);
        let applies = heard <= self.started && self.failures.is_multiple_of(2);
        applies.then(|| self.started.after(patience.max(MIN_RESTART)))
    }
}
