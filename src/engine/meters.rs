//! What the engine counts, for people to look at. Nothing decides by it.
//!
//! The engine says what has happened, and [`driver::metrics`](crate::driver) makes metrics of
//! it on another thread. Without the feature `metrics`, and in a simulation, nothing is kept.

use std::time::Duration;

use crate::error::Loss;
use crate::proto::FaultKind;
use crate::quorum::Shortfall;

/// Something that is counted.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Meter {
    /// An acquisition has begun; [`Meter::Answered`] or [`Meter::GaveUp`] ends it. Not for
    /// attached leases.
    AcquireStarted,
    /// An acquisition has its answer. No rounds where the lock was handed on inside the client.
    Answered {
        ended: Ended,
        rounds: u32,
        waited: Duration,
    },
    /// An acquisition has ended without an answer of the nodes: cancelled, or closed.
    GaveUp(Ended),
    /// A round is decided.
    Round(Ended),
    /// Each node has had its say on a round that was granted: so many healthy nodes beyond the quorum have a vote.
    Margin(usize),
    /// A round had to raise registers in a second trip.
    SecondTrip,
    /// A node has granted after its round was over.
    LateGrant,
    /// A node has answered what was asked so long ago, for a round or an extension.
    NodeAnswered { node: usize, after: Duration },
    /// A request was not sent, or has failed.
    NodeFailed { node: usize, kind: FaultKind },
    /// A node stands elsewhere than before: a [word](crate::NodeState) for it.
    NodeState { node: usize, state: &'static str },
    /// Somebody holds a lock from now on.
    Held,
    /// A holder has had its lock for so long. Why, where it was lost.
    Released { held: Duration, lost: Option<Loss> },
    /// A lock was handed on inside the client. Comes beside `Released` and `Held`.
    HandedOver,
    /// An extension begins, so long after it was due.
    Extending { late: Duration },
    /// An extension has its quorum, with so much of the old validity left.
    Renewed { left: Duration },
    /// An extension had no quorum in time, and is tried again.
    Unconfirmed,
    /// An extension has found the lock to be lost.
    ExtensionLost,
    /// So much went to a node in one piece.
    #[cfg(feature = "metrics")]
    Sent { requests: usize, bytes: usize },
    /// Stands for what was dropped while the recorder was slow: it would have moved the gauges by so much.
    #[cfg(feature = "metrics")]
    Dropped { waiters: i32, held: i32 },
}

/// How a round or an acquisition has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Ended {
    Granted,
    Contended,
    Unavailable,
    Rejected,
    TooSlow,
    /// Its caller is gone.
    Cancelled,
    /// The client is.
    Closed,
}

impl From<Shortfall> for Ended {
    fn from(why: Shortfall) -> Self {
        match why {
            Shortfall::Contended => Ended::Contended,
            Shortfall::Unavailable => Ended::Unavailable,
            Shortfall::Rejected => Ended::Rejected,
            Shortfall::TooSlow => Ended::TooSlow,
        }
    }
}

/// What was counted since it was last taken.
#[derive(Debug, Default)]
pub(crate) struct Meters {
    kept: Option<Vec<Meter>>,
}

impl Meters {
    /// It has happened once more.
    #[inline]
    pub(crate) fn count(&mut self, what: Meter) {
        if cfg!(feature = "metrics")
            && let Some(kept) = &mut self.kept
        {
            kept.push(what);
        }
    }

    /// What has happened, for whoever passes it on. From the first call on it is kept, and must be taken at each turn.
    #[cfg(feature = "metrics")]
    pub(crate) fn kept(&mut self) -> &mut Vec<Meter> {
        self.kept.get_or_insert_default()
    }
}
