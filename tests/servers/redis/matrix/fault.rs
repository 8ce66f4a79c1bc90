//! The faults and phases of the matrix.

use std::time::Duration;

/// A fault that is injected into a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    Refused,
    Stopped,
    RestartedEmpty,
    RestartedWithAof,
    Blackholed,
    Delayed20,
    Delayed200,
    /// The connection is reset at the next request, which the server never sees.
    ResetLost,
    /// The server has run the next request, and the connection is reset before its reply.
    ResetRun,
    WrongPassword,
    Replica,
    Evicts,
    Forward,
    Back,
}

pub const FAULTS: [Fault; 14] = [
    Fault::Refused,
    Fault::Stopped,
    Fault::RestartedEmpty,
    Fault::RestartedWithAof,
    Fault::Blackholed,
    Fault::Delayed20,
    Fault::Delayed200,
    Fault::ResetLost,
    Fault::ResetRun,
    Fault::WrongPassword,
    Fault::Replica,
    Fault::Evicts,
    Fault::Forward,
    Fault::Back,
];

impl Fault {
    /// The latency that the fault adds to a round trip.
    pub fn delay(self) -> Option<Duration> {
        match self {
            Fault::Delayed20 => Some(Duration::from_millis(20)),
            Fault::Delayed200 => Some(Duration::from_millis(200)),
            _ => None,
        }
    }

    pub fn restarts(self) -> bool {
        matches!(self, Fault::RestartedEmpty | Fault::RestartedWithAof)
    }

    /// The clock step that the fault causes, in seconds.
    pub fn step(self) -> Option<i64> {
        match self {
            Fault::Forward => Some(3600),
            Fault::Back => Some(-3600),
            _ => None,
        }
    }

    /// Whether the fault involves the restart guard. If so, all nodes must be old enough for the guard to count their
    /// grants before the cell starts.
    pub fn is_guarded(self) -> bool {
        self.restarts() || self.step().is_some()
    }
}

/// The phase of the lock in which the fault is injected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    Acquire,
    Hold,
    Extend,
    Release,
}

pub const PHASES: [Phase; 4] = [Phase::Acquire, Phase::Hold, Phase::Extend, Phase::Release];
