//! Default labels, for the leases that no stamp leads to this client: attached ones, and all on the other stores.
//!
//! One request is in flight at a time, and a pause follows it. So labels take a small share of a store's time, and a
//! client with thousands of leases labels them gradually.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use super::{MIN_HOLD, ReporterConfig};
use crate::clock::Instant;
use crate::engine::command::HoldId;
use crate::engine::common::CommonState;
use crate::engine::entry::Lease;
use crate::engine::id::LockId;
use crate::engine::table::LockTable;
use crate::proto::{AdminOp, AdminReply, Expiry, Op, Reply, RequestId};

/// A lease that finds the queue full tries again at the next search.
const MAX_QUEUED: usize = 1024;

/// The most leases in one request. Extensions wait behind it.
const BATCH: usize = 16;

/// The pause after a request as a multiple of its duration, and the bounds of that pause.
const PAUSE_FACTOR: u32 = 20;
const PAUSE: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(2));

#[derive(Default)]
pub(super) struct Labels {
    queue: VecDeque<HoldId>,
    in_flight: Option<Batch>,
    paused_until: Option<Instant>,
}

struct Batch {
    id: RequestId,
    sent: Instant,
    holds: Vec<HoldId>,
}

impl Labels {
    pub(super) fn add(&mut self, lease: &mut Lease, now: Instant) {
        if self.queue.len() < MAX_QUEUED && lease.reporting.take_label(now) {
            self.queue.push_back(lease.hold_id());
            self.paused_until.get_or_insert(now);
        }
    }

    pub(super) fn due(&self) -> Option<Instant> {
        self.paused_until
            .filter(|_| !self.queue.is_empty() && self.in_flight.is_none())
    }

    pub(super) fn poll(
        &mut self,
        config: &ReporterConfig,
        table: &mut LockTable,
        common: &mut CommonState,
        now: Instant,
    ) {
        if self.due().is_none_or(|due| due > now) {
            return;
        }
        let (nodes, wall) = (common.nodes.usable(now), (common.config.wall_clock)(now));
        let (mut holds, mut locks, mut terms) = (Vec::new(), Vec::new(), None);
        self.queue.retain(|&hold| {
            if locks.len() == BATCH {
                return true;
            }
            let Some(lease) = lease_of(hold, table) else {
                return false;
            };
            if nodes.is_empty() {
                lease.reporting.label_again(now);
                return false;
            }
            // The leases of a request share their text and its lifetime.
            let since = wall.saturating_sub(now.since(lease.held_since())).as_secs();
            let longest = lease
                .hold()
                .spec()
                .terms
                .timing
                .ttl()
                .max(common.config.max_ttl)
                // Only a search renews the label.
                .max(2 * MIN_HOLD);
            if *terms.get_or_insert((since, longest)) != (since, longest) {
                return true;
            }
            // Only on Redis does a label expire apart from its lock.
            if config.is_redis {
                lease.reporting.label_again(now.after(longest));
            }
            holds.push(hold);
            locks.push((Arc::clone(&lease.hold().spec().key), lease.secret().owner));
            false
        });
        if let Some((since, longest)) = terms {
            let op = Op::Admin(AdminOp::Label {
                locks: locks.into(),
                text: config.identity.to_label(Duration::from_secs(since)),
                lasts: 2 * longest,
                expiry: Expiry::Keep,
            });
            let id = common.outbox.request(nodes, LockId::NONE, &op);
            self.in_flight = Some(Batch {
                id,
                sent: now,
                holds,
            });
        }
    }

    /// The first reply ends a request. After a failure, each lease tries again at the next search.
    pub(super) fn on_reply(
        &mut self,
        id: RequestId,
        reply: &Reply,
        table: &mut LockTable,
        now: Instant,
    ) {
        let Some(batch) = self.in_flight.take_if(|batch| batch.id == id) else {
            return;
        };
        let pause = now.since(batch.sent) * PAUSE_FACTOR;
        self.paused_until = Some(now.after(pause.clamp(PAUSE.0, PAUSE.1)));
        if !matches!(reply, Reply::Admin(reply) if **reply == Ok(AdminReply::Done(true))) {
            for hold in batch.holds {
                if let Some(lease) = lease_of(hold, table) {
                    lease.reporting.label_again(now);
                }
            }
        }
    }
}

/// The lease of `hold`, even if it has since passed to another caller.
fn lease_of(hold: HoldId, table: &mut LockTable) -> Option<&mut Lease> {
    table
        .lease_mut(hold.lock())
        .filter(|lease| lease.hold_id().grant == hold.grant)
}

/// If `op` removes the application's label, the next search brings the default one back.
pub(super) fn on_query(op: &AdminOp, table: &mut LockTable, now: Instant) {
    if let AdminOp::Label { locks, text, .. } = op
        && text.is_empty()
    {
        for (key, _) in locks.iter() {
            if let Some(lease) = table.find(key).and_then(|id| table.lease_mut(id)) {
                lease.reporting.label_again(now);
            }
        }
    }
}
