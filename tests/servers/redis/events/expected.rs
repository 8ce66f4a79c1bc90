//! What each cell of the matrix must show.

use std::time::Duration;

use quorumlock::Loss;

use super::cell::{Outcome, REACTION, Stop};
use super::clients::{TTL, VOTE_DELAY};
use super::event::Event;
use super::setup::Setup;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Expected {
    /// There is never a second holder.
    Safe(HeldLock, NewLocks),
    /// All nodes are flushed, so there is a second holder if a new client reaches them first. New locks must become
    /// available again.
    Unsafe,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HeldLock {
    Kept,
    /// The lock is kept only if the failover is quick enough, so either outcome is accepted.
    AtRisk,
    Lost,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NewLocks {
    /// New locks are granted as soon as the event has ended.
    GoOn,
    /// New locks are refused until every lock that the server may have missed has expired.
    Pause,
    /// New locks stay unavailable, because a client that starts after the event reaches no usable server.
    Stop,
}

/// The expected outcome of `event` in `setup`, or `None` if that event cannot happen in that set-up.
pub(super) fn expected(setup: Setup, event: Event) -> Option<Expected> {
    use Event::*;
    use Expected::{Safe, Unsafe};
    use HeldLock::{AtRisk, Kept, Lost};
    use NewLocks::{GoOn, Pause, Stop};
    use Setup::*;

    let no_effect = Safe(Kept, GoOn);
    Some(match (setup, event) {
        (_, OperatorWithInfo | WritesRefused | CacheTurnover) => no_effect,
        (OneServer | ThreeServers | FiveServers, LateAddress) => Safe(Kept, Pause),

        (ThreeServers | FiveServers, RestartWithAof | RestartEmpty | Crash | FlushAll) => no_effect,
        (ThreeServers | FiveServers, WritableReplica | StrayList) => no_effect,
        (ThreeServers | FiveServers, AllInTurnTrusted | AllAtOnceTrusted) => no_effect,
        (ThreeServers | FiveServers, AllInTurn | AllAtOnce | AllInTurnEmpty) => Safe(Kept, Pause),
        (ThreeServers | FiveServers, AllAtOnceEmpty) => Safe(Kept, Pause),

        (OneServer | OneAddress, RestartWithAof | RestartEmpty) => Safe(Kept, Pause),
        (OneServer, Crash) => Safe(Lost, Stop),
        (OneAddress, PlannedFailover | Crash | LossyFailover) => Safe(Kept, Pause),
        (OneAddress, AddressLags | OldFailover) => Safe(Kept, Pause),
        // Clients that are already connected to the primary keep using it, but new clients reach only the replica
        // (P31).
        (OneAddress, WritableReplica) => Safe(Kept, Stop),
        (OneServer | OneAddress, FlushAll) => Unsafe,

        (Sentinel | OneShard, RestartWithAof | PlannedFailover) => Safe(Kept, Pause),
        // The holder's next extension restores its key. That extension counts, although the server may not grant new
        // locks yet (P7).
        (Sentinel | OneShard, RestartEmpty | FlushAll) => Safe(Kept, Pause),
        (Sentinel | OneShard, Crash | LossyFailover) => Safe(AtRisk, Pause),
        (Sentinel | OneShard, BacklogExpiry) => no_effect,
        (Sentinel, OldFailover) => no_effect,
        (Sentinel | OneShard | ThreeShards, PromotedTurnover | PromotedTurnoverExit) => no_effect,
        // A cluster does not report when it failed over, so the pause is counted from the arrival of the first client.
        (OneShard, OldFailover) => Safe(Kept, Pause),
        (OneShard | ThreeShards, EndpointMemberRemoved) => no_effect,

        (ThreeShards, RestartWithAof | RestartEmpty | FlushAll) => no_effect,
        (ThreeShards, PlannedFailover | Crash | LossyFailover | OldFailover) => no_effect,
        (ThreeShards, MemberHasNewAddress) => no_effect,
        _ => return None,
    })
}

/// What the idle client's one try gets, after the event's wait is over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum IdleTry {
    Served,
    /// The try fails with an error that is retryable.
    Refused,
}

/// The expected result of the idle client, in a cell that exists.
pub(super) fn expected_idle_try(setup: Setup, event: Event) -> IdleTry {
    use Event::*;
    use Setup::*;

    match (setup, event) {
        // No server is left.
        (OneServer, Crash) => IdleTry::Refused,
        // A new process cannot tell an evicted marker from one that a promoted replica has missed. Sentinels date the
        // failover, but a cluster does not, so the wait begins with this try.
        (OneShard | ThreeShards, PromotedTurnoverExit) => IdleTry::Refused,
        _ => IdleTry::Served,
    }
}

/// Whether the holder has given up its lock because it needed over a second to return to the replaced servers. A busy
/// machine explains that, as it explains an expired lock.
pub(super) fn is_late_holder(event: Event, outcome: &Outcome) -> bool {
    event == Event::LateAddress && outcome.loss == Some(Loss::Deleted) && !outcome.had_two_holders
}

impl IdleTry {
    pub(super) fn admits(self, outcome: &Outcome) -> bool {
        outcome.idle_error.is_some() == (self == IdleTry::Refused)
    }
}

impl Expected {
    /// Whether the outcome had two holders in a cell that is expected to be safe.
    fn is_unsafe(self, outcome: &Outcome) -> bool {
        outcome.had_two_holders && matches!(self, Expected::Safe(..))
    }

    /// Whether the outcome is wrong only in ways that a busy machine explains: the lock has expired, or new locks
    /// have come late.
    pub(super) fn is_only_slow(self, outcome: &Outcome) -> bool {
        let is_kept = matches!(self, Expected::Safe(HeldLock::Kept, _));
        let punctual = Outcome {
            loss: outcome
                .loss
                .filter(|loss| !is_kept || *loss != Loss::Expired),
            stop: outcome.stop.map(|stop| Stop {
                after_event: Duration::ZERO,
                ..stop
            }),
            idle_error: outcome.idle_error.clone(),
            complaints: outcome.complaints.clone(),
            ..*outcome
        };
        !self.admits(outcome) && self.admits(&punctual)
    }

    pub(super) fn admits(self, outcome: &Outcome) -> bool {
        if self.is_unsafe(outcome) || !outcome.complaints.is_empty() {
            return false;
        }
        let Expected::Safe(held, new) = self else {
            return outcome.stop.is_some();
        };
        let held_fits = match held {
            HeldLock::Kept => outcome.loss.is_none(),
            HeldLock::AtRisk => true,
            HeldLock::Lost => outcome.loss.is_some(),
        };
        let new_fit = match (new, outcome.stop) {
            (NewLocks::GoOn, Some(stop)) => stop.after_event < REACTION,
            (NewLocks::Pause, Some(stop)) => {
                stop.total >= TTL && stop.after_event < VOTE_DELAY + REACTION
            }
            (NewLocks::Stop, None) => true,
            _ => false,
        };
        held_fits && new_fit
    }
}

#[test]
fn only_slowness_is_retried() {
    let is_retried = |had_two_holders, loss, pause| {
        let stop = Some(Stop {
            total: pause,
            after_event: pause,
        });
        let outcome = Outcome {
            had_two_holders,
            loss,
            stop,
            idle_error: None,
            complaints: Vec::new(),
        };
        Expected::Safe(HeldLock::Kept, NewLocks::Pause).is_only_slow(&outcome)
    };
    assert!(is_retried(false, Some(Loss::Expired), VOTE_DELAY));
    assert!(is_retried(false, None, 2 * VOTE_DELAY));
    assert!(!is_retried(true, Some(Loss::Expired), VOTE_DELAY));
    assert!(!is_retried(false, Some(Loss::Taken), VOTE_DELAY));
    assert!(!is_retried(false, None, TTL / 2), "a vote came too early");
}
