//! The lists of nodes that other clients use, and whose common nodes can veto a grant (P42).

use std::collections::BTreeMap;
use std::time::Duration;

use self::seen_keys::SeenKeys;
use super::nodes::Nodes;
use crate::clock::Instant;
use crate::proto::shared_settings::DisjointList;
use crate::quorum::{NodeSet, OtherLists};

mod seen_keys;

#[derive(Default)]
pub(super) struct KnownLists {
    /// The other lists that could have a majority beside one of ours, by the fingerprint of their settings.
    lists: BTreeMap<String, KnownList>,
    pub(super) keys: SeenKeys,
    /// Whether an entry has expired, so that the nodes' records must be read again.
    needs_reading: bool,
}

#[derive(Default)]
struct KnownList {
    length: usize,
    /// Our nodes that are known to be in the list.
    common: NodeSet,
    /// When the list's entry expires, unless its clients have renewed it since it was read.
    until: Instant,
    /// Whether the entry has expired, and `until` only leaves time to read the records again.
    is_expired: bool,
}

impl KnownLists {
    /// Adds or renews the lists that the nodes' records show.
    pub(super) fn on_records(&mut self, shown: Vec<DisjointList>, nodes: &mut Nodes, now: Instant) {
        for found in shown {
            let list = self.lists.entry(found.fingerprint).or_default();
            list.length = found.length;
            list.common = list.common.or(found.common);
            list.until = list.until.max(now.after(found.expires_in));
            list.is_expired = false;
        }
        self.keys.forget_expired(now);
        self.publish(nodes);
    }

    pub(super) fn take_need_for_reading(&mut self) -> bool {
        std::mem::take(&mut self.needs_reading)
    }

    /// Forgets the lists whose entries have expired. An idle client has not seen whether they were renewed, so a list
    /// stays until the client is in use, and has had the `grace` to read the records again.
    ///
    /// Each new caller counts as use, because a try without a quorum is refused before it is a waiter.
    pub(super) fn forget_expired(&mut self, nodes: &mut Nodes, grace: Duration, now: Instant) {
        if self.lists.values().all(|list| now < list.until) {
            return;
        }
        self.lists
            .retain(|_, list| now < list.until || !list.is_expired);
        for list in self.lists.values_mut().filter(|list| list.until <= now) {
            list.until = now.after(grace);
            (list.is_expired, self.needs_reading) = (true, true);
        }
        self.publish(nodes);
    }

    /// When [`KnownLists::forget_expired`] must be called.
    pub(super) fn next_timeout(&self, is_in_use: bool) -> Option<Instant> {
        let timed = self
            .lists
            .values()
            .filter(|list| is_in_use || list.is_expired);
        timed.map(|list| list.until).min()
    }

    fn publish(&self, nodes: &mut Nodes) {
        let add = |lists: OtherLists, list: &KnownList| {
            lists.with(list.common, list.length).unwrap_or(lists)
        };
        nodes.set_other_lists(self.lists.values().fold(OtherLists::default(), add));
    }
}
