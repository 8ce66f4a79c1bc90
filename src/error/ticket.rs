//! The errors of the calls that use a ticket without a guard.

use super::{AcquireError, AttachError, Attempt, confirmations};
use crate::proto::{Fault, NodeStatus};

/// Why [`Client::renew_ticket`](crate::Client::renew_ticket) failed.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RenewTicketError {
    /// The lease has expired or was released. Another client may hold the lock.
    #[error("{0}")]
    Lost(Box<Attempt>),
    /// Too few nodes could confirm the lease. It lasts at least as long as before, and the call can be repeated.
    #[error("{0}")]
    Unavailable(Box<Attempt>),
    /// Any other reason for which a lock cannot be acquired.
    #[error(transparent)]
    Other(AcquireError),
}

impl From<AcquireError> for RenewTicketError {
    fn from(error: AcquireError) -> Self {
        match error.into() {
            AttachError::Lost(attempt) => RenewTicketError::Lost(attempt),
            AttachError::Unavailable(attempt) => RenewTicketError::Unavailable(attempt),
            AttachError::Other(error) => RenewTicketError::Other(error),
        }
    }
}

/// Why [`Client::release_ticket`](crate::Client::release_ticket) failed.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReleaseTicketError {
    /// No quorum confirmed the release. The client keeps trying for as long as it lives, and the call can be repeated.
    #[error("the release is not confirmed: {}{}", confirmations(*confirmed, *needed, nodes.len()), failing(nodes))]
    #[non_exhaustive]
    Unconfirmed {
        /// How many nodes confirmed the release.
        confirmed: usize,
        /// The size of a quorum.
        needed: usize,
        /// Every node, in the order of the configuration.
        nodes: Vec<NodeStatus>,
    },
    /// The ticket does not suit this client's store, the client is closed, or its thread could not be started.
    #[error(transparent)]
    Other(#[from] AcquireError),
}

fn failing(nodes: &[NodeStatus]) -> String {
    let faults = nodes
        .iter()
        .filter_map(|node| Some((node.name(), node.state.why()?)));
    let causes = Fault::describe_alike(faults);
    causes.iter().flat_map(|cause| ["; ", cause]).collect()
}
