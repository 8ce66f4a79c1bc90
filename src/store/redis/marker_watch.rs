//! Holds a connection's replies back until the server's marker is known to be unchanged (P10).
//!
//! ```text
//!   Identifying ─► Trusted ─► the marker changes ─► Identifying, after `Event::Wiped`
//!                     ▲                      └────► AwaitingCause, on a cache
//!                     └─────────────────────────────────┘ after `Event::Wiped`, unless the marker was evicted
//! ```

use std::collections::VecDeque;
use std::mem;

use crate::proto::{Event, Fault, Reply};
use crate::quorum::eligibility::{Observer, Past};

type Events = VecDeque<Event>;

#[derive(Default)]
pub(crate) struct MarkerWatch {
    state: State,
    /// The replies that are held back until the marker has been checked, and all events that arrived after them.
    held_back: Vec<Event>,
}

#[derive(Default)]
enum State {
    /// The server is being identified. Its marker is not checked meanwhile, so its grants must not count.
    #[default]
    Identifying,
    /// As `Identifying`, after the marker of a cache has changed. The events that are held back wait for the identity,
    /// which tells an eviction from a loss of data.
    AwaitingCause,
    Trusted(Trusted),
}

/// The marker of a server that has been identified.
pub(super) struct Trusted {
    /// The value of the marker's key, byte for byte. Any other value later means that the data has changed.
    pub(super) value: Vec<u8>,
    /// Whether the server's vote is based on a marker that has not been written, because this client has taken no locks.
    pub(super) is_provisional: bool,
    /// Whether the marker or the origin needs a write, which this client has skipped for the same reason.
    pub(super) owes_a_write: bool,
}

impl MarkerWatch {
    /// Whether the server has been identified, and its marker meets the `condition`.
    pub(super) fn trusts(&self, condition: impl FnOnce(&Trusted) -> bool) -> bool {
        matches!(&self.state, State::Trusted(marker) if condition(marker))
    }

    /// Records that the channel identifies a trusted server again.
    pub(super) fn distrust(&mut self) {
        self.state = State::Identifying;
    }

    pub(super) fn on_identified(&mut self, marker: Trusted, past: Past, events: &mut Events) {
        if let State::AwaitingCause = mem::replace(&mut self.state, State::Trusted(marker)) {
            events.extend((past != Past::Evicted).then_some(Event::Wiped));
            self.release(None, events);
        }
    }

    /// Handles a reading of the marker. Returns whether it has changed, so that the server must be identified again.
    pub(super) fn on_read(&mut self, value: &[u8], client: &Observer, events: &mut Events) -> bool {
        // A marker that is not trusted cannot change, so a loss of data is not reported twice.
        let has_changed = self.trusts(|marker| marker.value != value);
        // If the marker was provisional, the server had none, and another client has written the first one.
        let may_be_lost = has_changed && self.trusts(|marker| !marker.is_provisional);
        if may_be_lost && client.last_cache().is_some() {
            self.state = State::AwaitingCause;
        } else if has_changed {
            self.distrust();
            events.extend(may_be_lost.then_some(Event::Wiped));
        }
        if !matches!(self.state, State::AwaitingCause) {
            self.release(None, events);
        }
        has_changed
    }

    /// Passes an event on, preserving the server's order. An event that depends on the server's data is held back until
    /// the marker has been checked, and so is every later event.
    pub(crate) fn emit(&mut self, event: Event, depends_on_data: bool, events: &mut Events) {
        if depends_on_data || !self.held_back.is_empty() {
            return self.held_back.push(event);
        }
        events.push_back(event);
    }

    /// Passes on the events that were held back. If the marker could not be read, `doubt` is the reason. Successes then
    /// become failures, because they may come from a server that has lost its data.
    pub(super) fn release(&mut self, doubt: Option<&Fault>, events: &mut Events) {
        use Reply::{Failed, Held, Queued, Released, Superseded};
        for mut event in self.held_back.drain(..) {
            if let (Some(why), Event::Reply { reply, .. }) = (doubt, &mut event)
                && !matches!(
                    reply,
                    Held { .. } | Queued { .. } | Released { .. } | Superseded | Failed(_)
                )
            {
                *reply = Failed(why.clone());
            }
            events.push_back(event);
        }
    }
}
