//! The part of a round that only a new lease needs: its rivals (P12, P34), its fencing token (P9) and its place in the
//! nodes' queue (P32).

use std::sync::Arc;

use crate::engine::spec::Spec;
use crate::engine::waiting::Queued;
use crate::proto::queue::{Place, QueueOp};
use crate::proto::{Op, OwnerToken, Reply};
use crate::quorum::{Contest, Contested, Fence, NodeSet};

pub(super) struct GrantState {
    /// The other contenders that the nodes have named in their refusals.
    pub(super) contest: Contest,
    /// The state of the agreement on a fencing token. `None` without fencing.
    pub(super) fence: Option<Fence>,
    /// Whether the store should refuse this round while other clients wait in its queue. It applies only if `place` is
    /// `None`.
    pub(super) yields: bool,
    /// The place that the round requests in the nodes' queue.
    pub(super) place: Option<Place>,
    /// The nodes that refused the round and queued the client.
    pub(super) queued_on: NodeSet,
    /// Whether a node that queued the client has reported that the holder's release will not notify the queue.
    must_watch: bool,
    /// The smallest number of clients ahead of this client that any node has reported.
    ahead: u32,
}

impl GrantState {
    pub(super) fn new(contest: Contest, fence: Option<Fence>) -> Self {
        GrantState {
            contest,
            fence,
            yields: false,
            place: None,
            queued_on: NodeSet::EMPTY,
            must_watch: false,
            ahead: u32::MAX,
        }
    }

    /// The request for one node.
    pub(super) fn request(
        &self,
        spec: &Spec,
        owner: OwnerToken,
        proposal: u64,
        contended: bool,
    ) -> Op {
        let (key, ttl_millis) = (Arc::clone(&spec.key), spec.terms.timing.ttl_millis());
        let (slot, proposal) = (spec.register, self.fence.is_some().then_some(proposal));
        match self.place {
            None => Op::Grant {
                key,
                owner,
                ttl_millis,
                slot,
                proposal,
                contended,
                yields: self.yields,
            },
            Some(place) => Op::Queue {
                key,
                op: QueueOp::Grant {
                    owner,
                    ttl_millis,
                    slot,
                    proposal,
                    place,
                },
            },
        }
    }

    pub(super) fn on_reply(&mut self, node: usize, reply: &Reply) {
        if let Reply::Queued { watch, ahead, .. } = *reply {
            self.ahead = self.ahead.min(ahead);
            self.queued_on.insert(node);
            self.must_watch |= watch;
        } else {
            self.queued_on.remove(node);
        }
        match (reply, &mut self.fence) {
            (Reply::Granted { stored }, Some(fence)) => fence.granted(node, *stored),
            (
                Reply::Held {
                    contender: Some(rival),
                    left,
                }
                | Reply::Queued {
                    contender: Some(rival),
                    left,
                    ..
                },
                _,
            ) => {
                self.contest.refused(node, rival.contender(), *left);
            }
            _ => {}
        }
    }

    pub(super) fn queued(&self) -> Queued {
        if self.queued_on.is_empty() {
            Queued::No
        } else if self.must_watch {
            Queued::Watching
        } else {
            Queued::Behind(self.ahead)
        }
    }

    /// Classifies a contended round: either another client has a quorum, or the vote is split.
    pub(super) fn standing(&self, granted: NodeSet) -> Contested {
        match self.contest.standing(granted) {
            // A round that overlaps a handover can see the last holder, the reservation and the next holder on
            // different nodes. That is not a split vote which a client further back in the queue has to resolve.
            Contested::Split { .. }
                if granted.is_empty() && !self.queued_on.is_empty() && !self.must_watch =>
            {
                Contested::Held {
                    free: self.contest.earliest_expiry(),
                }
            }
            standing => standing,
        }
    }
}
