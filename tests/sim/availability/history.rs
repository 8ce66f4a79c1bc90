//! What truly happened in a world. All times count from its start.

use std::ops::Range;
use std::time::Duration;

use quorumlock::testing::world::ProcessId;
use quorumlock::{Held, Loss};

pub type Period = Range<Duration>;

/// Whether two periods share a moment, including their ends.
pub fn overlap(one: &Period, other: &Period) -> bool {
    one.start <= other.end && other.start <= one.end
}

#[derive(Default)]
pub struct History {
    pub faults: Vec<Fault>,
    pub freezes: Vec<(ProcessId, Period)>,
    /// When each job began to close its client.
    pub exits: Vec<(ProcessId, Duration)>,
    pub calls: Vec<Call>,
    pub holds: Vec<Hold>,
    /// How many lock names have been used.
    pub names: usize,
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

#[derive(Debug)]
pub struct Call {
    pub process: ProcessId,
    pub name: String,
    pub period: Period,
    pub wait: Duration,
    pub error: Option<String>,
    /// The nodes that had the lock's key some time after the call failed, and that time.
    pub leftovers: Option<(Vec<usize>, Duration)>,
}

pub struct Hold {
    pub process: ProcessId,
    pub name: String,
    pub held: Held,
    /// From the grant to the loss, or to the end of the release.
    pub period: Period,
    pub loss: Option<Loss>,
    /// The start of another hold of the same lock that was still valid at this grant.
    pub beside: Option<Duration>,
}
