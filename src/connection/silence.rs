//! A server that does not answer: how long that is borne.

use std::mem;
use std::time::Duration;

use super::Connection;
use crate::clock::Instant;
use crate::proto::{Event, Fault, FaultKind};

/// A server may talk without an answer for so many times the longest silence: a long reply on a slow network takes time.
const CHATTER: u32 = 10;

impl Connection {
    /// When [`Connection::watch`] has something to do.
    pub(super) fn silence_due(&self) -> Option<Instant> {
        let (since, _) = self.quiet()?;
        Some(since.after(match self.session.silent {
            true => self.longest_silence(),
            false => self.patience(),
        }))
    }

    /// Since when the server owes an answer and has said nothing, and when that was asked for.
    fn quiet(&self) -> Option<(Instant, Instant)> {
        let asked = self.pipeline.oldest_sent()?;
        Some((asked.max(self.heard), asked))
    }

    /// Looks after a silent server.
    pub(super) fn watch(&mut self, now: Instant, peers_heard: Instant) {
        let Some((since, asked)) = self.quiet() else {
            return;
        };
        let (silence, patience) = (now.since(since), self.patience());
        if silence >= patience && (peers_heard > asked || silence >= self.longest_silence()) {
            self.give_up(self.silence(), now);
        } else if silence >= patience && !mem::replace(&mut self.session.silent, true) {
            self.events.push_back(Event::Silent);
        }
    }

    /// Bytes have come: adds the silence before them to `chatter`, which only an answer resets.
    pub(super) fn count_chatter(&mut self, now: Instant) {
        if let Some((since, _)) = self.quiet() {
            // A long gap counts only in part: this process may have stood still.
            self.session.chatter += now.since(since).min(self.longest_silence());
        }
    }

    /// Fails for a server that talks and does not answer.
    pub(super) fn check_chatter(&self) -> Result<(), Fault> {
        match self.session.chatter / CHATTER < self.longest_silence() {
            true => Ok(()),
            false => Err(Fault::new(
                FaultKind::Timeout,
                "it sends data, and no answer",
            )),
        }
    }

    /// The silence from which on a server counts as one that does not answer.
    fn patience(&self) -> Duration {
        self.settings.node_timeout.max(self.trip.saturating_mul(2))
    }

    /// The silence that ends a connection while the other nodes are silent, too: it may be the network
    /// that is slow, or our own.
    fn longest_silence(&self) -> Duration {
        self.patience()
            .saturating_mul(2)
            .max(Duration::from_secs(1))
    }

    pub(super) fn silence(&self) -> Fault {
        let millis = self.settings.node_timeout.as_millis();
        Fault::new(FaultKind::Timeout, format!("no answer for {millis} ms"))
    }

    /// Whether the server does not answer, though it has a connection.
    pub(crate) fn is_silent(&self) -> bool {
        self.session.silent
    }

    /// When the server was last heard, be it by a single byte.
    pub(crate) fn heard(&self) -> Instant {
        self.heard
    }
}
