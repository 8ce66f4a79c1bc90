//! A restarted node has no vote for a while: its grants do not count, because it may have forgotten a lock (P10). This
//! module waits for that period to end, in addition to the caller's own `wait`.

use std::sync::Arc;
use std::time::Duration;

use super::Lock;
use crate::api::broadcast::Broadcaster;
use crate::error::Attempt;
use crate::proto::{NodeState, NodeStatus};
use crate::quorum::Quorum;

/// Extra time to sleep after a node's restart delay, so that its vote is back before the next attempt.
const MARGIN: Duration = Duration::from_millis(50);

impl Lock {
    /// Lets the acquisition wait up to `limit` for recently restarted nodes, whose grants do not count yet (they have
    /// no vote). If the acquisition fails for that reason, and enough nodes regain their votes within `limit`, it waits
    /// until then and starts once more. This is independent of [`Lock::wait`], and also applies to a single try.
    ///
    /// The option is meant for callers that lock rarely. An empty node's restart delay may begin only when a client next
    /// asks for a lock, so the first job after a restart or flush would otherwise fail although all nodes are healthy. The
    /// call does not wait if another client could have had a quorum without the restarted nodes.
    pub fn wait_for_votes(mut self, limit: Duration) -> Self {
        Arc::make_mut(self.options.get_or_insert_default()).wait_for_votes = limit;
        self
    }

    /// After a failed `attempt`, sleeps until enough restarted nodes have regained their votes to form a quorum.
    /// Returns `false` at once if `wait_for_votes` is not set, or if waiting within its limit would not help.
    pub(super) async fn await_votes(&self, attempt: &Attempt) -> bool {
        let limit = self.options.as_ref().map(|it| it.wait_for_votes);
        let Some(limit) = limit.filter(|limit| !limit.is_zero()) else {
            return false;
        };
        let mut parts = self.parts().iter();
        let part = parts.find(|part| part.resource == attempt.resource);
        let Some(Ok(nodes)) = part.map(|part| Broadcaster::start(&part.core)) else {
            return false;
        };
        let statuses = nodes.statuses().await;
        match time_to_quorum(&statuses, nodes.quorum()) {
            Some(left) if left <= limit => {
                tracing::warn!(left = %format!("{left:.1?}"), "trying again when enough nodes count");
                nodes.sleep(left + MARGIN).await.is_ok()
            }
            _ => false,
        }
    }
}

/// Returns the time until a quorum of nodes has a vote, or `None` if the caller should not wait.
///
/// The result is `None` if too few nodes are reachable to form a quorum even then. It is also `None` if a quorum is
/// possible without the restarted nodes: another client may reach that quorum, and may already have done the work.
fn time_to_quorum(nodes: &[NodeStatus], quorum: Quorum) -> Option<Duration> {
    let left = |node: &NodeStatus| match node.state {
        NodeState::Ready => Some(Duration::ZERO),
        NodeState::Restarting { left } => Some(left),
        _ => None,
    };
    let mut known: Vec<_> = nodes.iter().filter_map(left).collect();
    known.sort_unstable();
    let waiting = known.iter().filter(|left| !left.is_zero()).count();
    let left = known.get(quorum.needed() - 1).copied();
    left.filter(|_| waiting > quorum.spare())
}
