//! What truly happened in a world. All times count from its start.

use std::ops::Range;
use std::time::Duration;

use quorumlock::testing::world::ProcessId;
use quorumlock::{Loss, ReleaseError};

pub type Period = Range<Duration>;

/// Later than the end of every run.
pub const NEVER: Duration = Duration::from_secs(1 << 30);

/// Whether two periods share a moment, including their ends.
pub fn overlap(one: &Period, other: &Period) -> bool {
    one.start <= other.end && other.start <= one.end
}

#[derive(Default)]
pub struct History {
    pub faults: Vec<Fault>,
    /// The single slow commands of busy nodes.
    pub stalls: Vec<(usize, Period)>,
    /// The freeze of a killed process never ends.
    pub freezes: Vec<(ProcessId, Period)>,
    pub closes: Vec<Close>,
    pub calls: Vec<Call>,
    pub holds: Vec<Hold>,
}

#[derive(Debug)]
pub struct Fault {
    pub node: usize,
    pub period: Period,
    pub effect: Effect,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Effect {
    /// The server is down, and a new process starts at the end of the period.
    Restart(Comeback),
    /// This process cannot reach the server, and its connection may be dead afterwards.
    Cut(ProcessId),
    /// The server answers everything, but takes up to this long.
    Busy(Duration),
    /// Existing connections work, and new ones are slow or fail.
    NoDial,
}

/// How a node comes back.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Comeback {
    /// With its append-only file.
    WithData,
    Empty,
    /// As an empty server on another machine, while the old server still runs.
    Replaced,
}

/// Identifies a lock.
pub type LockId = usize;

/// A call of `acquire`, or of `attach` if it has a ticket.
#[derive(Debug, Default)]
pub struct Call {
    pub process: ProcessId,
    pub lock: LockId,
    pub period: Period,
    pub wait: Duration,
    pub attempts: Option<u32>,
    pub ticket: Option<Ticket>,
    pub outcome: Outcome,
    /// The nodes that had the lock's key after they had read all that the failed call sent, and when.
    pub leftovers: Vec<(usize, Duration)>,
}

impl Call {
    pub fn has_begun(&self, hold: &Hold) -> bool {
        self.outcome == Outcome::Granted
            && (self.process, self.lock, self.period.end)
                == (hold.process, hold.lock, hold.period.start)
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub enum Outcome {
    /// The process was killed before the call returned.
    #[default]
    Unanswered,
    Granted,
    Contended,
    Unavailable,
    TooSlow,
    TicketLost,
    /// An error that no operation of these worlds can cause.
    Other,
}

#[derive(Debug)]
pub struct Ticket {
    /// The index of the hold that was detached.
    pub hold: usize,
    /// The nodes on which the key would have lasted until the ticket's deadline, when the call began.
    pub keys: Vec<usize>,
}

#[derive(Debug, Default)]
pub struct Hold {
    pub process: ProcessId,
    pub lock: LockId,
    /// From the grant until the holder has given the guard up, or has learnt of the loss.
    pub period: Period,
    pub end: End,
    /// The index of another hold of the same lock that was still valid at this grant.
    pub beside: Option<usize>,
}

#[derive(Debug, Default)]
pub enum End {
    /// The process was killed with its guard.
    #[default]
    Abandoned,
    Lost(Loss),
    Released {
        began: Duration,
        result: Result<(), ReleaseError>,
        /// How many nodes had the lock's key when `release` returned.
        keys: usize,
    },
    Detached {
        valid_until: Duration,
    },
}

/// A call of `close` by a process that has used one lock.
#[derive(Debug)]
pub struct Close {
    pub process: ProcessId,
    pub lock: LockId,
    pub period: Period,
    pub is_ok: bool,
    /// How many nodes had the lock's key when `close` returned.
    pub keys: usize,
}
