//! When the next attempt to connect to a server may start.
//!
//! All clients of a service react to a fault at the same moment, so each pause has jitter, and follows from what the
//! attempt has cost the server:
//!
//! | the attempt | costs the server | the next one starts |
//! |---|---|---|
//! | is refused, or does not arrive | nothing | soon |
//! | is accepted, and not answered | a handshake, even if the client has left | late, and later each time |
//! | is rejected | a handshake and a log line | after a quarter of the time that the rejections have lasted |

use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::clock::Instant;
use crate::proto::{Fault, FaultKind};

/// The first and the longest pause after a failure that costs the server nothing.
const RETRY: (Duration, Duration) = (Duration::from_millis(25), Duration::from_millis(500));

/// The longest pause after a refused login. Providers ban addresses that fail to log in too often.
const MAX_LOGIN_PAUSE: Duration = Duration::from_secs(30);

pub(crate) struct Budget {
    jitter: StdRng,
    /// The time within which an attempt should succeed.
    timeout: Duration,
    /// The first pause after a refused login.
    login_pause: Duration,
    pauses: Pauses,
}

#[derive(Default)]
struct Pauses {
    until: Option<Instant>,
    /// The end of the longer pause after a refused login.
    login_until: Option<Instant>,
    /// The kind of the latest rejections, and when they began.
    rejected: Option<(FaultKind, Instant)>,
    failures: u32,
    refused_logins: u32,
    /// How many attempts the server has accepted since it was last known to have time for them.
    accepted: u32,
}

impl Budget {
    pub(crate) fn new(timeout: Duration, login_pause: Duration, seed: u64) -> Self {
        Budget {
            jitter: StdRng::seed_from_u64(seed),
            timeout,
            login_pause,
            pauses: Pauses::default(),
        }
    }

    /// The earliest start of an attempt that is wanted from `wanted` on. A client that holds a lock may depend on this
    /// server, and so treats a refused login like any other rejection.
    pub(crate) fn next_attempt(&self, wanted: Instant, holds_a_lock: bool) -> Instant {
        let login = self.pauses.login_until.filter(|_| !holds_a_lock);
        wanted.max(self.pauses.until.max(login).unwrap_or(wanted))
    }

    /// A random number from 0 to 1.
    pub(crate) fn draw(&mut self) -> f64 {
        self.jitter.random()
    }

    fn after(&mut self, start: Instant, pause: Duration) -> Option<Instant> {
        Some(start.after(pause.mul_f64(0.5 + self.draw() / 2.0)))
    }

    /// An attempt starts. If it has not reached the server after about `expected`, it may have been lost in an outage
    /// that has since ended.
    pub(super) fn on_start(&mut self, expected: Duration, now: Instant) {
        self.pauses.until = self.after(now, expected.clamp(RETRY.1, self.timeout));
    }

    /// The server has accepted an attempt. A further one helps only if a proxy has lost this one, and otherwise adds to
    /// the queue of a server that is already slow.
    pub(crate) fn on_accepted(&mut self, now: Instant) {
        let first = self.timeout.saturating_mul(2);
        let pause = doubling((first, first.saturating_mul(3)), &mut self.pauses.accepted);
        self.pauses.until = self.after(now, pause);
    }

    /// An attempt has failed, or a connection has ended right after it was made.
    pub(crate) fn on_failure(&mut self, why: &Fault, was_accepted: bool, now: Instant) {
        let mut pause = doubling(RETRY, &mut self.pauses.failures);
        self.pauses
            .rejected
            .take_if(|(kind, _)| *kind != why.kind());
        if was_accepted {
            let longest = match why.kind() {
                // This is how a proxy refuses a port, so the server itself may be down.
                FaultKind::ConnectionLost => self.timeout,
                // These end by themselves, and a rolling restart or a failover waits for the clients.
                FaultKind::Loading | FaultKind::ReadOnly => self.timeout.saturating_mul(2),
                _ => self.timeout.saturating_mul(4),
            };
            let lasted = now.since(self.pauses.rejected.get_or_insert((why.kind(), now)).1);
            pause = pause.max(longest.min(lasted / 4));
            self.pauses.accepted = 0;
        }
        self.pauses.until = self.after(now, pause);
        // A holder's attempts within the pause do not lengthen it, or its release would wait for the longest one.
        if why.kind() == FaultKind::Auth
            && why.is_permanent()
            && self.pauses.login_until <= Some(now)
        {
            let pause = doubling(
                (self.login_pause, MAX_LOGIN_PAUSE),
                &mut self.pauses.refused_logins,
            );
            self.pauses.login_until = self.after(now, pause);
        }
    }

    /// The server has answered an attempt at once. Its failures still count, since it may drop the connection again.
    pub(super) fn on_prompt_answer(&mut self) {
        self.pauses.accepted = 0;
        self.skip_pause();
    }

    pub(super) fn skip_pause(&mut self) {
        (self.pauses.until, self.pauses.login_until) = (None, None);
    }

    /// Forgets the past, because the server has been healthy for a while, or has been replaced.
    pub(crate) fn reset(&mut self) {
        self.pauses = Pauses::default();
    }
}

/// Counts an event, and returns a pause that doubles with each.
fn doubling((first, longest): (Duration, Duration), count: &mut u32) -> Duration {
    let pause = first.saturating_mul(1 << *count).min(longest);
    *count += u32::from(pause < longest);
    pause
}
