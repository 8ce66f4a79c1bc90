//! Decides when the next connection attempt begins, and how long an attempt may take.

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

/// While an attempt gets no response, another starts beside it after this time, or after `REDIAL_FACTOR` times the
/// duration of the last handshake if that is longer.
const MIN_REDIAL: Duration = Duration::from_millis(400);
const REDIAL_FACTOR: u32 = 8;

/// One in this many of those attempts gets the usual time limit, in case connecting has become slow.
const FULL_ATTEMPT_EVERY: u32 = 6;

/// The oldest attempt is kept for this many times the usual limit. That is at least 8 s, which outlasts the 5 s that a
/// resolver waits for a lost packet.
const PATIENCE_FACTOR: u32 = 4;

/// How many times that time may double after timeouts.
const MAX_DOUBLINGS: u32 = 2;

/// The pacing of one node's connection attempts.
pub(super) struct Backoff {
    jitter: StdRng,
    /// How many connections in a row have failed or ended early.
    failures: u32,
    /// How many logins were refused since the last one that was accepted.
    refusals: u32,
    /// How many attempts in a row have run out of time.
    timeouts: u32,
    /// How many attempts have started beside the present one.
    redials: u32,
    /// After a refused login, the time at which an ordinary pause would end. A client that holds a lock reconnects
    /// then, and skips the rest of the longer login pause.
    urgent_until: Option<Instant>,
    /// When the present attempt began.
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
            redials: 0,
            urgent_until: None,
            started: now,
            handshake: None,
        }
    }

    pub(super) fn on_attempt(&mut self, now: Instant) {
        (self.started, self.urgent_until, self.redials) = (now, None, 0);
    }

    pub(super) fn started(&self) -> Instant {
        self.started
    }

    /// Records a successful attempt, and how long it took.
    pub(super) fn on_ready(&mut self, took: Duration) {
        (self.handshake, self.refusals, self.timeouts) = (Some(took), 0, 0);
    }

    pub(super) fn handshake(&self) -> Duration {
        self.handshake.unwrap_or_default()
    }

    pub(super) fn on_timeout(&mut self) {
        self.timeouts = self.timeouts.saturating_add(1);
    }

    /// The time after which an attempt is given up. A timeout may only mean that the server is slow or far away, so
    /// each one doubles the limit.
    pub(super) fn longest_attempt(&self, usual: Duration) -> Duration {
        let limit =
            |timeouts: u32| usual.saturating_mul(PATIENCE_FACTOR << timeouts.min(MAX_DOUBLINGS));
        self.handshake()
            .saturating_mul(2)
            .clamp(limit(self.timeouts), limit(MAX_DOUBLINGS))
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

    /// How long the attempt that has just begun may go without a response before the next one starts.
    ///
    /// An attempt that began during an outage may never complete, because a proxy accepted the connection and then lost
    /// it, while a new attempt would succeed at once.
    pub(super) fn next_redial(&mut self, usual: Duration) -> Duration {
        self.redials = (self.redials + 1) % FULL_ATTEMPT_EVERY;
        match self.handshake {
            Some(took) if self.redials > 0 => took
                .saturating_mul(REDIAL_FACTOR)
                .max(MIN_REDIAL)
                .min(usual),
            _ => usual,
        }
    }
}
