//! The events from which metrics are made. No decision depends on them.
//!
//! The engine records the events, and [`driver::metrics`](crate::driver) turns them into metrics on another thread.
//! Without the feature `metrics`, and in a simulation, the events are discarded.

use std::time::Duration;

use crate::error::Loss;
use crate::proto::FaultKind;
use crate::quorum::Shortfall;

/// An event that is counted.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Meter {
    /// An acquisition has begun, and will end with [`Meter::Answered`] or [`Meter::GaveUp`]. Tickets are not counted.
    AcquireStarted,
    /// An acquisition has been granted or refused. `rounds` is zero after a handover inside the client.
    Answered {
        ended: Ended,
        rounds: u32,
        waited: Duration,
    },
    /// An acquisition has ended without a result, because it was cancelled or the client was closed.
    GaveUp(Ended),
    /// A round is decided.
    Round(Ended),
    /// All nodes have answered a successful round. The value is the number of healthy voting nodes in excess of the
    /// quorum.
    Margin(usize),
    /// A round needed a second round trip to store its fencing token on a quorum.
    SecondTrip,
    /// A node has granted after its round was over.
    LateGrant,
    /// A node has answered a round or an extension, with this latency.
    NodeAnswered { node: usize, after: Duration },
    /// A request was not sent, or has failed.
    NodeFailed { node: usize, kind: FaultKind },
    /// A node's [state](crate::NodeState) has changed.
    NodeState { node: usize, state: &'static str },
    /// A node's clock certainly uses this share of the drift allowance.
    Drift { node: usize, used: f64 },
    /// A hold has begun.
    Held,
    /// A hold has ended after this time. `lost` is the reason if the holder did not end it.
    Released { held: Duration, lost: Option<Loss> },
    /// A lock was handed over inside the client. `Released` and `Held` are counted as well.
    HandedOver,
    /// Work has begun without its lock, during an outage.
    UnlockedRun,
    /// An extension begins, `late` after its scheduled time.
    Extending { late: Duration },
    /// An extension has reached its quorum, with `left` of the old validity remaining.
    Renewed { left: Duration },
    /// An extension did not reach a quorum in time.
    Unconfirmed,
    /// An extension has found the lock to be lost.
    ExtensionLost,
    /// The number of requests and bytes that one write sent to a node.
    #[cfg(feature = "metrics")]
    Sent { requests: usize, bytes: usize },
    /// Events were dropped because the recorder was slow. The fields are the net changes that the dropped events would
    /// have made to the two gauges.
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
    /// The caller has stopped waiting.
    Cancelled,
    /// The client was closed.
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

/// A buffer of the events that the driver has not collected yet.
#[derive(Debug, Default)]
pub(crate) struct Meters {
    kept: Option<Vec<Meter>>,
}

impl Meters {
    #[inline]
    pub(crate) fn count(&mut self, what: Meter) {
        if cfg!(feature = "metrics")
            && let Some(kept) = &mut self.kept
        {
            kept.push(what);
        }
    }

    /// Returns the buffered events. The first call turns recording on, and from then on the driver must drain the
    /// buffer in every turn.
    #[cfg(feature = "metrics")]
    pub(crate) fn kept(&mut self) -> &mut Vec<Meter> {
        self.kept.get_or_insert_default()
    }
}
