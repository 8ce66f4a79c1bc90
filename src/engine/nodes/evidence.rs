//! What the nodes have shown that explains a lost lock.

use std::sync::Arc;

use super::Nodes;
use crate::clock::Instant;
use crate::error::Observed;
use crate::proto::Fault;

/// The past of one node, as far as it can explain a loss. No decision depends on it.
#[derive(Default)]
pub(super) struct Evidence {
    /// The latest fault that has ended, and when it did.
    pub(super) past_fault: Option<(Fault, Instant)>,
    /// When the node was last found to have restarted or lost its data.
    pub(super) lost_data_at: Option<Instant>,
    pub(super) eviction_policy: Option<Arc<str>>,
    /// Whether the server had evicted keys when the latest connection was made.
    pub(super) has_evicted_keys: bool,
    /// Whether the latest connection led through a connection pooler.
    pub(super) is_pooled: bool,
}

impl Nodes {
    /// Adds to `fault` that a connection pooler is between the client and `node`, if that is so.
    pub(in crate::engine) fn name_pooler(&self, node: usize, fault: &mut Fault) {
        if self.nodes[node].evidence.is_pooled {
            fault.mark_pooled();
        }
    }

    /// Why `node` extends no lease at present.
    pub(in crate::engine) fn present_fault(&self, node: usize, now: Instant) -> Option<Fault> {
        let state = &self.nodes[node];
        // A full server refuses grants, and still extends keys.
        let error = state
            .error
            .as_ref()
            .filter(|_| !state.is_out_of_memory(now));
        self.skip_reason(node, now)
            .or(error.map(|(fault, _)| fault.clone()))
    }

    /// A fault of `node` that has ended after `since`.
    pub(in crate::engine) fn fault_since(&self, node: usize, since: Instant) -> Option<Fault> {
        let (fault, ended) = self.nodes[node].evidence.past_fault.as_ref()?;
        (*ended > since).then(|| fault.clone())
    }

    /// Describes the nodes that have a fault, if they leave no quorum. `faults` has an entry for each node.
    pub(in crate::engine) fn blame(&self, faults: &[Option<Fault>]) -> Option<Observed> {
        let describe = |(node, fault): (usize, &Option<Fault>)| {
            let mut fault = fault.clone()?;
            self.explain_timeout(node, &mut fault, self.node_timeout);
            self.name_pooler(node, &mut fault);
            Some((Arc::clone(&self.names[node]), fault))
        };
        let failed: Vec<_> = faults.iter().enumerate().filter_map(describe).collect();
        (failed.len() > self.quorum.spare()).then(|| Observed::Nodes {
            failed,
            nodes: self.quorum.nodes(),
            needed: self.quorum.needed(),
        })
    }

    /// Explains why a key that was last set at `since` is missing on too many nodes.
    pub(in crate::engine) fn explain_missing_key(&self, since: Instant) -> Observed {
        let emptied = self.select(|node| node.evidence.lost_data_at >= Some(since));
        let mut nodes = self.names.iter().zip(&self.nodes);
        let cache = nodes.find_map(|(name, node)| {
            Some(Observed::Eviction {
                node: Arc::clone(name),
                policy: node.evidence.eviction_policy.clone()?,
                has_evicted: node.evidence.has_evicted_keys,
            })
        });
        let caches = self.select(|node| node.evidence.eviction_policy.is_some());
        let spare = self.quorum.spare();
        match cache {
            Some(eviction) if emptied.len() <= spare && emptied.or(caches).len() > spare => {
                eviction
            }
            _ if emptied.is_empty() => Observed::Deleted,
            _ => {
                let names = emptied.iter().map(|node| Arc::clone(&self.names[node]));
                Observed::DataLoss(names.collect())
            }
        }
    }
}
