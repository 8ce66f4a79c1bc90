//! The one report that names this client as the holder of all leases with its stamps.

use std::time::Duration;

use super::{MIN_HOLD, Writer};
use crate::clock::Instant;
use crate::engine::entry::Lease;
use crate::engine::parts::Parts;
use crate::engine::table::LockTable;
use crate::proto::reports::{Stamp, StampRange, Topic};

/// The pause after a search of the lock table, for each of its entries. Searches then take under 1 % of the thread.
const PAUSE_PER_ENTRY: Duration = Duration::from_micros(10);

#[derive(Default)]
pub(super) struct Holds {
    /// When to look for extended leases, or `None` if the last search found none.
    pub(super) due: Option<Instant>,
    paused_until: Option<Instant>,
}

impl Holds {
    pub(super) fn on_extension(&mut self, lease: &mut Lease, now: Instant) {
        lease.reporting.is_reported = true;
        if self.due.is_none() {
            self.due = self.paused_until.max(Some(now));
        }
    }

    pub(super) fn poll(
        &mut self,
        writer: &mut Writer,
        table: &mut LockTable,
        parts: &mut Parts,
        now: Instant,
    ) {
        if self.due.take_if(|due| *due <= now).is_none() {
            return;
        }
        self.paused_until = Some(now.after(PAUSE_PER_ENTRY * table.len() as u32));
        let current = Stamp::new(writer.config.client, parts.latest(now));
        let (mut reach, mut wanted_from) = (0, Instant::FAR);
        for lease in table.leases_mut().filter(|lease| !lease.is_attached()) {
            reach = reach.max(current.since(lease.secret().owner.stamp()));
            if lease.reporting.is_reported {
                wanted_from = wanted_from.min(lease.held_since().after(MIN_HOLD));
            }
        }
        if wanted_from <= now {
            let details = StampRange { current, reach }.encode();
            self.due = Some(writer.write(Topic::Holders(current.bucket()), &details, parts, now));
        } else if wanted_from < Instant::FAR {
            self.due = self.paused_until.max(Some(wanted_from));
        }
    }
}
