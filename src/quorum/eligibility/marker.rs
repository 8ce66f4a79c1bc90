//! The marker, and the encoding of its kind. The stored format has no field for the kind, and released clients reject a
//! further field. So the kind is encoded in how far `since` lies after `founded`.

use std::sync::Arc;

use super::{Location, Millis};

/// A key on the server that records the time since which the server has not missed or forgotten any lease. Clients of
/// all versions read and write this key.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Marker {
    /// The `run_id` of the server when the marker was written. Empty if the writing client could not read it.
    pub(crate) run_id: Arc<str>,
    pub(crate) since: Millis,
    /// When the set of nodes was first used. The node can be one of the set's original members only if its data is at
    /// least that old, that is, if `founded` is not before `since` (P27).
    pub(crate) founded: Millis,
}

/// What the writer of a marker knew of the server's past.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MarkerKind {
    /// The server had no marker, and provably never had one, or has evicted it. `since` is before `founded`.
    Unused,
    /// The server had no marker, and may be new or emptied. The two times are equal.
    MaybeNew,
    /// The server had no marker, and must not pass for new. `since` is one millisecond later.
    AfterLoss,
    /// The marker has replaced an earlier one, whose `founded` it keeps. `since` is at least [`RENEWAL_GAP`] later.
    Renewed,
}

/// The least distance between the times of a [`MarkerKind::Renewed`].
const RENEWAL_GAP: Millis = 2;

impl Marker {
    /// The first marker of a server that has missed no lease from `since` on, written at `now`. There is nothing to
    /// renew, so [`MarkerKind::Renewed`] counts as a loss.
    pub(super) fn new(kind: MarkerKind, run_id: Arc<str>, since: Millis, now: Millis) -> Self {
        let (since, founded) = match kind {
            MarkerKind::Unused => (since.min(now.saturating_sub(1)), now),
            MarkerKind::MaybeNew => (now, now),
            MarkerKind::AfterLoss | MarkerKind::Renewed => (since, since.saturating_sub(1)),
        };
        Marker {
            run_id,
            since,
            founded,
        }
    }

    /// The marker that replaces this one at `now`, for a loss that is `dated` or has just happened.
    pub(super) fn renewed(&self, dated: Option<Millis>, location: &Location, now: Millis) -> Self {
        // The new `since` must be later than the old `since`, so that every client sees a change. It must also be later
        // than `founded`, so that the server is not taken for an original member of its set.
        let after_old = self.since.max(self.founded).saturating_add(RENEWAL_GAP);
        let gap = location.address().map_or(0, |_| RENEWAL_GAP);
        Marker {
            run_id: Arc::clone(&self.run_id),
            since: dated.map_or(now, |dated| dated.max(after_old).min(now)),
            founded: self.founded.min(now.saturating_sub(gap)),
        }
    }

    /// What `founded` would be if the marker's kind were [`MarkerKind::AfterLoss`].
    pub(crate) fn founded_after_loss(&self) -> Millis {
        self.since.saturating_sub(1)
    }

    pub(super) fn kind(&self) -> MarkerKind {
        match self.since.checked_sub(self.founded) {
            None => MarkerKind::Unused,
            Some(0) => MarkerKind::MaybeNew,
            Some(1) => MarkerKind::AfterLoss,
            Some(RENEWAL_GAP..) => MarkerKind::Renewed,
        }
    }
}
