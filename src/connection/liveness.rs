//! Timeouts for an unresponsive server.

use std::mem;
use std::time::Duration;

use crate::clock::Instant;
use crate::proto::{Fault, FaultKind};

/// Tells a slow server from a dead connection. Its methods take the time at which the oldest unanswered
/// request was sent, because a server that owes no reply is never late.
pub(super) struct Liveness {
    node_timeout: Duration,
    /// When the server last sent anything.
    heard: Instant,
    /// A decaying maximum of recent round trips, so that a slow network is not taken for a dead one.
    rtt: Duration,
    /// When this process last woke up late. Requests from before say nothing about the round trip.
    resumed: Instant,
    /// Whether the server was last reported as silent.
    silent: bool,
    /// Whether nothing has arrived since a request ended an idle time. A proxy may then have dropped the
    /// connection without notice. TCP keepalive does not show that, since the proxy answers it.
    after_idle: bool,
}

/// What the passing of time has changed.
pub(super) enum Verdict {
    Unchanged,
    /// The server gets no new requests until it answers.
    FellSilent,
    /// The connection should be replaced.
    Dead,
}

/// A server may send bytes without completing a reply for this many times the longest silence, since a
/// long reply takes time on a slow network.
const STALL_FACTOR: u32 = 10;

/// A connection that was unused for this long may have been dropped.
const IDLE_AFTER: Duration = Duration::from_secs(1);

impl Liveness {
    pub(super) fn new(node_timeout: Duration) -> Self {
        Liveness {
            node_timeout,
            heard: Instant::from_nanos(0),
            rtt: Duration::ZERO,
            resumed: Instant::from_nanos(0),
            silent: false,
            after_idle: false,
        }
    }

    pub(super) fn on_connected(&mut self, now: Instant) {
        self.heard = now;
    }

    pub(super) fn on_disconnected(&mut self) {
        (self.silent, self.after_idle) = (false, false);
    }

    /// A request is sent while no other is in flight.
    pub(super) fn on_request_while_idle(&mut self, now: Instant) {
        self.after_idle = now.since(self.heard) >= IDLE_AFTER;
    }

    /// Marks the fault that ends a connection if the idle time before may be its only cause.
    pub(super) fn explain(&self, why: Fault) -> Fault {
        match self.after_idle && why.is_silence() {
            true => why.after_idle(),
            false => why,
        }
    }

    /// The server has sent something, which this process has noticed `late` or in time. Returns whether the
    /// server was silent until now.
    pub(super) fn on_input(&mut self, late: bool, now: Instant) -> bool {
        if late {
            self.resumed = now;
        }
        (self.heard, self.after_idle) = (now, false);
        mem::take(&mut self.silent)
    }

    /// A request that was sent at `sent` has its reply.
    pub(super) fn on_round_trip(&mut self, sent: Instant, now: Instant) {
        if sent >= self.resumed {
            self.rtt = now.since(sent).max(self.rtt - self.rtt / 8);
        }
    }

    /// When [`Liveness::judge`] must be called.
    pub(super) fn next_timeout(&self, oldest_sent: Option<Instant>) -> Option<Instant> {
        Some(oldest_sent?.max(self.heard).after(match self.silent {
            true => self.longest_silence(),
            false => self.timeout(),
        }))
    }

    /// Judges the server's silence. `peers_heard` is when another node last sent anything.
    pub(super) fn judge(
        &mut self,
        oldest_sent: Option<Instant>,
        peers_heard: Instant,
        now: Instant,
    ) -> Verdict {
        let Some(sent) = oldest_sent else {
            return Verdict::Unchanged;
        };
        let silence = now.since(sent.max(self.heard));
        if silence < self.timeout() {
            Verdict::Unchanged
        } else if self.after_idle || peers_heard > sent || silence >= self.longest_silence() {
            Verdict::Dead
        } else if mem::replace(&mut self.silent, true) {
            Verdict::Unchanged
        } else {
            Verdict::FellSilent
        }
    }

    /// For how long the server has owed a reply and sent nothing. A long gap counts only in part, because
    /// this process may have been paused.
    pub(super) fn waited(&self, oldest_sent: Option<Instant>, now: Instant) -> Duration {
        let waited = oldest_sent.map(|sent| now.since(sent.max(self.heard)));
        waited.unwrap_or_default().min(self.longest_silence())
    }

    /// Checks for how long the server has sent bytes without completing a reply.
    ///
    /// # Errors
    /// That has gone on for too long.
    pub(super) fn check_stall(&self, stalled: Duration) -> Result<(), Fault> {
        if stalled / STALL_FACTOR < self.longest_silence() {
            return Ok(());
        }
        let detail = "it sends data, and no answer";
        Err(Fault::new(FaultKind::Timeout, detail))
    }

    /// The silence after which a server counts as unresponsive.
    fn timeout(&self) -> Duration {
        // This ends before the round does, so that the caller learns that a new connection is worth a try.
        let limit = match self.after_idle {
            true => self.node_timeout - self.node_timeout / 16,
            false => self.node_timeout,
        };
        limit.max(self.rtt.saturating_mul(2))
    }

    /// The silence that ends a connection while the other nodes are silent too. It is longer because the
    /// cause may then be this machine or its network.
    fn longest_silence(&self) -> Duration {
        self.timeout().saturating_mul(2).max(Duration::from_secs(1))
    }

    /// The fault of a silent server.
    pub(super) fn timed_out(&self) -> Fault {
        let millis = self.node_timeout.as_millis();
        Fault::new(FaultKind::Timeout, format!("no answer for {millis} ms"))
    }

    pub(super) fn is_silent(&self) -> bool {
        self.silent
    }

    pub(super) fn heard(&self) -> Instant {
        self.heard
    }
}
