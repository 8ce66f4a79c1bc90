//! The one report that names this client as the holder of all leases with its stamps.

use super::Writer;
use crate::clock::Instant;
use crate::engine::common::CommonState;
use crate::engine::table::LockTable;
use crate::proto::reports::{Stamp, StampRange, Topic};

#[derive(Default)]
pub(super) struct Holds {
    repeat_at: Option<Instant>,
}

impl Holds {
    /// Writes the report, unless the last one is recent. That one covers all later leases too.
    pub(super) fn refresh(
        &mut self,
        writer: &mut Writer,
        table: &mut LockTable,
        common: &mut CommonState,
        now: Instant,
    ) {
        if self.repeat_at > Some(now) || !common.nodes.quorum_answers() {
            return;
        }
        let current = Stamp::new(writer.config.client, common.latest(now));
        let own = table.leases_mut().filter(|lease| !lease.is_attached());
        let reach = own
            .map(|lease| current.since(lease.secret().owner.stamp()))
            .fold(0, u64::max);
        let details = StampRange { current, reach }.encode();
        self.repeat_at =
            Some(writer.write(Topic::Holders(current.bucket()), &details, common, now));
    }
}
