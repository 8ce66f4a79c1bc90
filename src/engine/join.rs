//! A held lock becomes a part of a complete set (P16, P17).
//!
//! All parts have one fencing token: the largest that any of them was granted. The registers of the
//! others are raised to it first, since the next holder of a part alone must have a larger one.
//!
//! ```text
//!   join ─┬─► raise the register ─► joined* ─┬─► a new claim, on the set's terms
//!         └─ the token is in its block ──────┘
//! ```

use std::sync::Arc;

use super::command::Join;
use super::record::LockId;
use super::{Engine, answer, forget};
use crate::clock::Instant;
use crate::error::Loss;
use crate::proto::{Op, Reply, RequestId};
use crate::quorum::{NodeSet, block_end};

/// A lease whose register is being raised.
pub(super) struct Joining {
    /// The raise.
    pub(super) id: RequestId,
    /// What each register must store.
    to: u64,
    /// Nodes that store it while the key there is ours, and those that have not answered.
    stored: NodeSet,
    silent: NodeSet,
    join: Join,
}

impl Engine {
    pub(super) fn join(&mut self, join: Join, now: Instant) {
        let lock = LockId::of(join.hold.grant);
        let (id, counted) = (self.new_id(lock), self.nodes.counted(now));
        let Some(lease) = self.lease_of(join.hold) else {
            return forget(join.reply);
        };
        let token = u64::from(join.token).max(lease.token);
        let (known, to) = (lease.block_end(), block_end(token));
        // From now on a key that is set again brings this number with it.
        lease.token = token;
        let mut joining = Joining {
            id,
            to,
            stored: NodeSet::EMPTY,
            silent: NodeSet::EMPTY,
            join,
        };
        if known.is_none_or(|known| known == to) {
            return self.finish_joining(lock, joining.join, now);
        }
        let raise = Op::Raise {
            key: Arc::clone(&joining.join.spec.key),
            owner: lease.owner,
            to,
            past: false,
        };
        for node in counted.iter() {
            // One far ahead of a node's clock would not outlive a loss of its data; but one that another register
            // has is no worse here. Some stores tell no time, and lose none.
            let limit = self.proposals.limit(node, now);
            if self.proposals.has_seen(to) || limit.is_none_or(|limit| to <= limit) {
                joining.silent.insert(node);
                self.request(node, id, raise.clone());
            }
        }
        if let Some(lease) = self.lease(lock) {
            lease.joining = Some(Box::new(joining));
        }
        self.judge_joining(lock, now);
    }

    /// A node has answered the raise of its register.
    pub(super) fn joined(&mut self, lock: LockId, node: usize, reply: &Reply, now: Instant) {
        let joining = self.lease(lock).and_then(|lease| lease.joining.as_mut());
        let Some(joining) = joining else {
            return;
        };
        joining.silent.remove(node);
        let register = joining.join.spec.register;
        if let Reply::Raised(Some(number)) = reply {
            if *number >= joining.to {
                joining.stored.insert(node);
            }
            self.proposals.saw(register, *number);
        }
        self.judge_joining(lock, now);
    }

    fn judge_joining(&mut self, lock: LockId, now: Instant) {
        let (quorum, counted) = (self.quorum, self.nodes.counted(now));
        let Some(lease) = self.lease(lock) else {
            return;
        };
        let open = |joining: &mut Box<Joining>| {
            let stored = joining.stored.and(counted);
            !quorum.reached_by(stored) && quorum.reached_by(stored.or(joining.silent))
        };
        let Some(joining) = lease.joining.take_if(|joining| !open(joining)) else {
            return;
        };
        match quorum.reached_by(joining.stored.and(counted)) {
            true => self.finish_joining(lock, joining.join, now),
            false => self.let_go(lock, Loss::Released, None, now),
        }
    }

    /// The set has it, on its own terms.
    fn finish_joining(&mut self, lock: LockId, join: Join, now: Instant) {
        let clock = self.clock.clone();
        if let Some(lease) = self.lease(lock) {
            lease.pass_on(join.spec, clock, now);
            // If nobody waits for it, it comes back as a release.
            if let Some(handle) = join.handle.upgrade() {
                answer(join.reply, lease.claim(handle));
            }
        }
        self.settle(lock);
    }
}
