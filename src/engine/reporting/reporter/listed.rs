//! The reports beside single locks, whose keys do not lead to this client: that it reads the lock, has attached it,
//! or waits for it.

use std::mem::discriminant;
use std::sync::Arc;
use std::time::Duration;

use super::Writer;
use crate::clock::Instant;
use crate::engine::command::{AcquireKind, HoldId};
use crate::engine::common::CommonState;
use crate::engine::entry::Lease;
use crate::engine::id::WaiterId;
use crate::engine::table::LockTable;
use crate::hash::FastMap;
use crate::proto::OwnerId;
use crate::proto::reports::Topic;

/// A wait of this length is reported.
const LONG_WAIT: Duration = Duration::from_secs(10);

/// The shortest time between two searches for long waits.
const SEARCH_PAUSE: Duration = Duration::from_secs(2);

/// The most reports of holds at a time, and of waits. Each costs its own writes.
const MAX_LISTED: usize = 8;

#[derive(Default)]
pub(super) struct Listed {
    lines: Vec<Line>,
    search_at: Option<Instant>,
}

struct Line {
    topic: Topic,
    caller: Caller,
    since: Instant,
    due: Instant,
}

enum Caller {
    /// A reader, or with its id an exclusive owner.
    Holder(HoldId, Option<OwnerId>),
    Waiter(WaiterId),
}

impl Listed {
    pub(super) fn add_hold(&mut self, lease: &Lease, now: Instant) {
        let topic = Topic::Readers(Arc::clone(&lease.hold().spec().key));
        let owner = lease.secret().owner;
        let owner = (!owner.is_shared()).then(|| OwnerId::new(owner.head()));
        self.add(
            topic,
            Caller::Holder(lease.hold_id(), owner),
            lease.held_since(),
            now,
        );
    }

    fn add(&mut self, topic: Topic, caller: Caller, since: Instant, now: Instant) {
        let alike = self
            .lines
            .iter()
            .filter(|line| discriminant(&line.topic) == discriminant(&topic));
        if alike.count() < MAX_LISTED && self.lines.iter().all(|line| line.topic != topic) {
            self.lines.push(Line {
                topic,
                caller,
                since,
                due: now,
            });
        }
    }

    pub(super) fn due(&self) -> Option<Instant> {
        self.lines
            .iter()
            .map(|line| line.due)
            .chain(self.search_at)
            .min()
    }

    pub(super) fn poll(
        &mut self,
        writer: &mut Writer,
        table: &LockTable,
        common: &mut CommonState,
        now: Instant,
    ) {
        if common.waiters.len() == 0 {
            self.search_at = None;
        } else if *self.search_at.get_or_insert(now.after(LONG_WAIT)) <= now {
            self.add_long_waits(common, now);
        }
        self.lines.retain_mut(|line| {
            let goes_on = match line.caller {
                Caller::Holder(hold, _) => table
                    .get(hold.lock())
                    .is_some_and(|entry| entry.is_held_by(hold)),
                Caller::Waiter(id) => common.waiters.get(id).is_some(),
            };
            if goes_on && line.due <= now {
                let mut details = vec![now.since(line.since).as_millis().to_string()];
                if let Caller::Holder(_, Some(owner)) = line.caller {
                    details.push(owner.to_string());
                }
                line.due = writer.write(line.topic.clone(), &details, common, now);
            } else if !goes_on {
                writer.write(line.topic.clone(), &[], common, now);
            }
            goes_on
        });
    }

    fn add_long_waits(&mut self, common: &CommonState, now: Instant) {
        let (mut long, mut next) = (Vec::new(), now.after(LONG_WAIT));
        // A wait for a pool is reported beside one lock only, that with the lowest key.
        let mut pools = FastMap::default();
        for (id, waiter) in common.waiters.firsts() {
            let wait = (waiter.entered, &waiter.spec.key, id);
            if now.since(waiter.entered) < LONG_WAIT {
                next = next.min(waiter.entered.after(LONG_WAIT));
            } else if let AcquireKind::Any(demand) = &waiter.kind {
                let lowest = pools.entry(Arc::as_ptr(demand)).or_insert(wait);
                if wait.1 < lowest.1 {
                    *lowest = wait;
                }
            } else {
                long.push(wait);
            }
        }
        long.extend(pools.into_values());
        self.search_at = Some(next.max(now.after(SEARCH_PAUSE)));
        if long.len() > MAX_LISTED {
            long.select_nth_unstable(MAX_LISTED);
            long.truncate(MAX_LISTED);
        }
        long.sort_unstable();
        for (since, key, id) in long {
            self.add(
                Topic::Waiters(Arc::clone(key)),
                Caller::Waiter(id),
                since,
                now,
            );
        }
    }
}
