//! The keys that this client has seen on the nodes of another list (P42).
//!
//! A node that fails or stays silent is no evidence against a grant. But if it has just shown the key of a holder that
//! uses the other list, that holder relies on its lease whatever happens to the node. So the key counts until it expires.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::clock::Instant;
use crate::engine::spec::Spec;
use crate::proto::{Owner, Reply};
use crate::quorum::NodeSet;

/// For each lock, the key that each node has last shown. It stays empty unless another list is in use, and each reading of
/// that list's record drops the expired keys.
#[derive(Default)]
pub(in crate::engine) struct SeenKeys(BTreeMap<Arc<[u8]>, Vec<SeenKey>>);

struct SeenKey {
    node: usize,
    owner: Owner,
    /// If the node has not said when, the holder is taken to use the same TTL as this client.
    expires: Instant,
    /// Whether the owner was also seen outside the common nodes. It then uses this client's list, and can release the lock
    /// while the common nodes are down.
    uses_our_list: bool,
}

impl SeenKeys {
    /// Records the `reply` of `node` to a request for the lock of `spec`. The other lists have our nodes `common`.
    pub(in crate::engine) fn on_vote(
        &mut self,
        spec: &Spec,
        node: usize,
        reply: &Reply,
        common: NodeSet,
        now: Instant,
    ) {
        let (owner, left) = match *reply {
            _ if common.is_empty() => return,
            Reply::Held {
                contender: owner @ Some(_),
                left,
            } => (owner, left),
            // A client behind others is told when to ask again, and not when the key expires.
            Reply::Queued {
                contender,
                left,
                ahead,
                ..
            } => (contender, left.filter(|_| ahead == 0)),
            Reply::Granted { .. } => (None, None),
            _ => return,
        };
        let Some(owner @ (Owner::Holder(_) | Owner::Readers)) = owner else {
            if let Some(keys) = self.0.get_mut(&spec.key) {
                keys.retain(|key| key.node != node);
            }
            return;
        };
        let keys = self.0.entry(Arc::clone(&spec.key)).or_default();
        let uses_our_list = !common.contains(node)
            || keys
                .iter()
                .any(|key| key.owner == owner && key.uses_our_list);
        keys.retain(|key| key.node != node);
        keys.push(SeenKey {
            node,
            owner,
            expires: now.after(left.unwrap_or(spec.terms.timing.ttl())),
            uses_our_list,
        });
        for key in keys.iter_mut().filter(|key| key.owner == owner) {
            key.uses_our_list = uses_our_list;
        }
    }

    /// The nodes on which a holder of another list may still have its key of `lock`.
    pub(in crate::engine) fn occupied(&self, lock: &[u8], now: Instant) -> NodeSet {
        let keys = self.0.get(lock).into_iter().flatten();
        let vetoes = keys.filter(|key| !key.uses_our_list && now < key.expires);
        vetoes.map(|key| key.node).collect()
    }

    pub(super) fn forget_expired(&mut self, now: Instant) {
        self.0
            .retain(|_, keys| keys.iter().any(|key| now < key.expires));
    }
}
