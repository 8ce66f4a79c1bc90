//! The expected result of each cell, derived by hand from the protocol and not from observed behaviour.
//!
//! With one or two bad nodes of five, no call fails under any fault. With three, the result depends on the fault.

use quorumlock::{FaultKind, Loss};

use super::fault::{Fault, Phase};

/// How a cell's operation ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Granted,
    /// The acquire fails as unavailable, and its error reports this fault for each bad node.
    Unavailable(FaultKind),
    Rejected(FaultKind),
    /// A quorum extended the lease after the fault began.
    Held,
    Lost(Loss),
    Extended,
    /// The first extension is not confirmed, a later one is; the lock is held throughout.
    ExtendedLater,
    /// No extension is confirmed, and the lock stays held until its old deadline.
    Unextended,
    Released,
    Unreleased,
    /// The release finds that a quorum of nodes no longer has the key, and reports this loss. A release returns after
    /// the first quorum of replies, so it sees the loss only if enough of those replies come from nodes without the
    /// key.
    FoundGone(Loss),
    /// The acquire fails with a timeout that the injected fault does not explain. No cell expects this.
    TimedOut,
}

impl Outcome {
    /// Whether a correct client may give this outcome instead of `expected` if replies come too late. That can turn a
    /// success into a timeout, but never a refusal or a loss into a success.
    pub fn is_timeout_of(self, expected: Outcome) -> bool {
        match self {
            Outcome::TimedOut
            | Outcome::Unavailable(FaultKind::Timeout)
            | Outcome::Lost(Loss::Expired)
            | Outcome::Unextended
            | Outcome::Unreleased => true,
            Outcome::ExtendedLater => expected == Outcome::Extended,
            _ => false,
        }
    }
}

/// The time limit of a cell's operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bound {
    /// Less than one node timeout: the call waits for no bad node.
    Prompt,
    /// One node timeout, plus the configured wait for an acquire.
    Budget,
    /// The validity of the lease.
    Validity,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Expected {
    pub outcome: Outcome,
    pub bound: Bound,
}

pub fn expected(fault: Fault, bad: usize, phase: Phase) -> Expected {
    let (outcome, bound) = match bad {
        1 | 2 => (with_quorum(phase), Bound::Prompt),
        _ => without_quorum(fault, phase),
    };
    let bound = match phase {
        // The cell has to wait for the next automatic extension.
        Phase::Hold => Bound::Validity,
        _ => bound,
    };
    Expected { outcome, bound }
}

/// The outcome while a quorum of nodes is healthy, which is success in every phase.
fn with_quorum(phase: Phase) -> Outcome {
    match phase {
        Phase::Acquire => Outcome::Granted,
        Phase::Hold => Outcome::Held,
        Phase::Extend => Outcome::Extended,
        Phase::Release => Outcome::Released,
    }
}

/// The outcome with three bad nodes of five. Each row lists the phases in order: acquire, hold, extend, release.
fn without_quorum(fault: Fault, phase: Phase) -> (Outcome, Bound) {
    use Bound::{Budget, Prompt};
    use Outcome::{
        Extended, ExtendedLater, FoundGone, Granted, Held, Lost, Released, Unavailable, Unextended,
        Unreleased,
    };
    let silent = |kind| {
        [
            (Unavailable(kind), Budget),
            (Lost(Loss::Expired), Budget),
            (Unextended, Budget),
            (Unreleased, Budget),
        ]
    };
    let row = match fault {
        Fault::Refused => silent(FaultKind::ConnectionRefused),
        Fault::Stopped | Fault::Blackholed => silent(FaultKind::Timeout),
        Fault::RestartedEmpty => [
            (Unavailable(FaultKind::Restarting), Budget),
            // The holder's extension restores the keys on the restarted nodes. Those keys count, because the lease is
            // still valid at that time.
            (Held, Budget),
            (Extended, Prompt),
            // The release reports no loss. The restart guard ignores the grants of the restarted nodes, so no other
            // client can have acquired the lock.
            (Released, Prompt),
        ],
        Fault::RestartedWithAof => [
            (Unavailable(FaultKind::Restarting), Budget),
            (Held, Budget),
            (Extended, Prompt),
            (Released, Prompt),
        ],
        Fault::Delayed20 | Fault::Delayed200 => [
            (Granted, Prompt),
            (Held, Prompt),
            (Extended, Prompt),
            (Released, Prompt),
        ],
        Fault::ResetLost | Fault::ResetRun => [
            (Granted, Budget),
            (Held, Budget),
            (ExtendedLater, Budget),
            // The release is not confirmed in time, and is retried on the next connection.
            (Unreleased, Budget),
        ],
        Fault::WrongPassword => [
            // The error is retryable, because a rotated password may still reach the client.
            (Unavailable(FaultKind::Auth), Budget),
            (Lost(Loss::Expired), Budget),
            (Unextended, Budget),
            (Unreleased, Budget),
        ],
        Fault::Replica => [
            (Unavailable(FaultKind::ReadOnly), Budget),
            (Lost(Loss::Expired), Budget),
            (Unextended, Budget),
            (Unreleased, Budget),
        ],
        Fault::Evicts => [
            (Unavailable(FaultKind::OutOfMemory), Budget),
            (Lost(Loss::Deleted), Budget),
            (Lost(Loss::Deleted), Prompt),
            (FoundGone(Loss::Deleted), Prompt),
        ],
        // When a quorum of the servers' clocks jumps forward, the client cannot tell that apart from having been paused
        // itself, so it reports the lock as lost.
        Fault::Forward => [
            (Granted, Prompt),
            (Lost(Loss::Frozen), Budget),
            (Lost(Loss::Frozen), Prompt),
            (FoundGone(Loss::Deleted), Prompt),
        ],
        Fault::Back => [
            (Granted, Prompt),
            (Held, Prompt),
            (Extended, Prompt),
            (Released, Prompt),
        ],
    };
    row[phase as usize]
}
