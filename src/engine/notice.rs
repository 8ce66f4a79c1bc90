//! What the engine has to say to people. The driver hands it to a thread that writes logs: nothing
//! here waits for one.

use std::sync::Arc;
use std::time::Duration;

use crate::error::Loss;
use crate::proto::Fault;

/// Something worth a line in the log. Nodes are given by their place in the list.
#[derive(Clone, Debug)]
pub(crate) enum Notice {
    /// A warning. Not repeated while the node keeps coming and going.
    NodeDown { node: usize, why: Fault },
    /// It serves us again.
    NodeBack { node: usize },
    /// Under a live connection.
    NodeLostData { node: usize },
    /// Its clock was set forward: it has no vote for now.
    ClockSet { node: usize },
    /// Two configured nodes are one server, and have one vote.
    SameServer { node: usize, other: usize },
    /// The node's age cannot be read, since `INFO` is forbidden.
    NoInfo { node: usize },
    /// A lock was lost before its holder let go.
    Lost { resource: Arc<[u8]>, loss: Loss },
    /// A detail: how an extension went.
    Extended {
        resource: Arc<[u8]>,
        renewed: bool,
        votes: usize,
        took: Duration,
        validity: Duration,
    },
}
