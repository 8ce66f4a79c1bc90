//! Checks the fencing token of a ticket that is being attached.
//!
//! The token is plain text in the ticket. If it were larger than any that was granted, a fenced resource
//! would accept it and then refuse every later holder. A granted token is stored on a quorum (P9), so among
//! any quorum of nodes that have the lease, at least one register has reached it.
//!
//! This check is only an upper bound, and is used for tickets whose token is not stored in a ticket record on the
//! nodes. Where such a record exists, `api/ticket/record.rs` compares the token with it exactly.

use crate::proto::Reply;
use crate::quorum::{NodeSet, Quorum};

#[derive(Default)]
pub(super) struct TicketCheck {
    is_confirmed: bool,
    /// The nodes that have the lease, but whose register is below the ticket's token.
    below: NodeSet,
}

impl TicketCheck {
    /// Records the value of a node's register. The value comes in the reply to a raise to zero, which changes nothing.
    pub(super) fn on_register(&mut self, node: usize, reply: &Reply, token: u64) {
        match reply {
            Reply::Raised(Some(register)) if *register >= token => self.is_confirmed = true,
            Reply::Raised(Some(_)) => self.below.insert(node),
            _ => {}
        }
    }

    /// Whether the token can have been granted, or `None` if more replies are needed to decide.
    pub(super) fn verdict(&self, quorum: Quorum) -> Option<bool> {
        (self.is_confirmed || quorum.reached_by(self.below)).then_some(self.is_confirmed)
    }
}
