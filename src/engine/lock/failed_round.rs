//! What follows a failed round (P12, P34). The first row that applies decides.
//!
//! | the round | the callers | action |
//! |---|---|---|
//! | was to attach a ticket | | [`Action::RefuseTicket`] |
//! | says nothing about the first caller's chances | | [`Action::Retry`] |
//! | was a try that slow nodes kept split | the first has time for another round | [`Action::Rematch`] |
//! | was split, and was not a try | any is overdue | [`Action::LastTry`] |
//! | found no holder, and respected the nodes' queue | the first is overdue | [`Action::BypassQueue`] |
//! | found no holder, and bypassed the nodes' queue | the first is overdue, and it is the client's turn | [`Action::TakeTurn`] |
//! | any other | | [`Action::WaitOrGiveUp`] |
//!
//! A caller is *overdue* if its wait is over, but it has time for a last try. The three rows for such a caller ensure that
//! it does no worse than a single try, which resolves a split vote and does not wait for the nodes' queue.
//! [`contest`](crate::quorum::contest) lists all rules for split votes, with their tests.

use crate::quorum::Rematch;

/// The facts about a failed round and its callers, read after the rollback.
pub(super) struct FailedRound {
    pub(super) was_for_ticket: bool,
    /// Whether the refusal does not apply to the first caller. Either that caller has arrived with a ticket during the
    /// round, or it is a reader, and another reader of this client has been granted the lock since the round began.
    pub(super) is_outdated: bool,
    /// The round's rematch, if the first caller has time for it.
    pub(super) rematch: Option<Rematch>,
    pub(super) was_split: bool,
    pub(super) was_try: bool,
    /// Whether only the nodes' queue or other contenders were in the way.
    pub(super) found_no_holder: bool,
    pub(super) respected_queue: bool,
    pub(super) any_is_overdue: bool,
    /// This is false once the caller has had [`Action::TakeTurn`], which ends its last tries.
    pub(super) first_is_overdue: bool,
    /// Whether a node has announced this client's turn.
    pub(super) has_turn: bool,
}

pub(super) enum Action {
    /// Answer the caller that brought the ticket.
    RefuseTicket,
    /// Start a round at once, and discard the refusal.
    Retry,
    /// Repeat the try after a pause, without the silent nodes.
    Rematch(Rematch),
    /// Start a round that resolves a split vote.
    LastTry,
    /// Start a round that does not wait for the nodes' queue.
    BypassQueue,
    /// Start a round through the queue, because the nodes may just have reserved the lock for this very client.
    TakeTurn,
    /// Let each caller wait or give up, as its settings say.
    WaitOrGiveUp,
}

impl FailedRound {
    pub(super) fn action(self) -> Action {
        let deserves_last_try = self.found_no_holder && self.first_is_overdue;
        if self.was_for_ticket {
            Action::RefuseTicket
        } else if self.is_outdated {
            Action::Retry
        } else if let Some(rematch) = self.rematch {
            Action::Rematch(rematch)
        } else if self.was_split && !self.was_try && self.any_is_overdue {
            Action::LastTry
        } else if deserves_last_try && self.respected_queue {
            Action::BypassQueue
        } else if deserves_last_try && self.has_turn {
            Action::TakeTurn
        } else {
            Action::WaitOrGiveUp
        }
    }
}
