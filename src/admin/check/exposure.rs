//! Finds the leases that the restart of one node would leave without a quorum.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use super::gate::Obstacle;
use super::report::Finding;
use crate::admin::text::short;
use crate::admin::{Listed, OwnerId};
use crate::error::Printable;
use crate::proto::shared_settings::{Entry, SharedSettings};
use crate::quorum::Quorum;

/// Leases, each as its resource and its exclusive owner.
pub(super) type Leases = HashMap<(Vec<u8>, Option<OwnerId>), Sighting>;

/// What the listings so far have shown of a lease.
pub(super) struct Sighting {
    left: Option<Duration>,
    /// Whether its time has grown from one listing to the next. Waiting for an extension is then of no use.
    was_extended: bool,
}

const RESTORE: &str = "renewing a ticket restores no keys: attach it, extend its guard and detach it, or release it. Any other \
     holder does not reach all nodes, has an older node list, or still uses a replaced server: `quorumlock status` names it";

/// The most long leases that get a note of their own.
const MAX_NOTES: usize = 5;

/// The settings under which the leases on the nodes may have been granted.
pub(super) struct Exposure {
    nodes: usize,
    /// The lengths of the node lists in use. While a node is being added, holders still count by their shorter list.
    lists: BTreeSet<usize>,
    /// A lease with more time left must have `long_leases`. Without the restart guard, any lease may be long.
    max_ttl: Duration,
}

impl Exposure {
    pub(super) fn new(ours: &SharedSettings, entries: &[&Entry]) -> Self {
        let nodes = ours.nodes.len();
        let theirs = || entries.iter().map(|entry| entry.settings());
        let limit = |settings: &SharedSettings| {
            if settings.has_restart_guard() {
                settings.max_ttl
            } else {
                Duration::MAX
            }
        };
        Exposure {
            nodes,
            lists: theirs()
                .map(|settings| settings.nodes.len().min(nodes))
                .collect(),
            max_ttl: theirs().map(limit).fold(limit(ours), Duration::max),
        }
    }

    /// Whether the lock's keys are a bare quorum of a list that its holder may have.
    fn is_bare(&self, lock: &Listed) -> bool {
        // Too few keys for our quorum may be enough for that of a shorter list.
        let copies = lock.most_copies;
        let is_quorum_of = |list: &usize| copies == Quorum::of(*list).needed();
        let mut lists = self.lists.range(copies..).peekable();
        if lists.peek().is_none() {
            return is_quorum_of(&self.nodes);
        }
        lists.any(is_quorum_of)
    }

    /// Narrows `exposed` to the leases that are still on a bare quorum. Returns the notes about long leases, unless
    /// another lease remains.
    pub(super) fn judge(
        &self,
        locks: &[Listed],
        exposed: &mut Option<Leases>,
    ) -> Result<Vec<Finding>, Obstacle> {
        let lease = |lock: &Listed| (lock.resource.clone(), lock.state.owner());
        let bare = locks.iter().filter(|lock| self.is_bare(lock));
        let (long, mut usual): (Vec<_>, Vec<_>) =
            bare.partition(|lock| lock.left > Some(self.max_ttl));
        if let Some(earlier) = exposed {
            usual.retain(|lock| earlier.contains_key(&lease(lock)));
        }
        let earlier = exposed.take().unwrap_or_default();
        let sight = |lock: &&Listed| {
            let (lease, left) = (lease(lock), lock.left);
            let was_extended = earlier
                .get(&lease)
                .is_some_and(|seen| seen.was_extended || seen.left < left);
            (lease, Sighting { left, was_extended })
        };
        let exposed = exposed.insert(usual.iter().map(sight).collect());
        if let Some(lock) = usual.iter().find(|lock| {
            exposed
                .get(&lease(lock))
                .is_some_and(|seen| seen.was_extended)
        }) {
            let measured = format!("{}, even after a renewal", describe(lock));
            return Err(Finding::warning(measured, RESTORE).into());
        }
        if let Some(lock) = usual.iter().max_by_key(|lock| lock.left) {
            let wait = lock.left.map_or("wait".to_owned(), |left| {
                format!("wait up to {}", short(left))
            });
            let remedy = format!("{wait}, until it is extended or ends. But {RESTORE}");
            let finding = Finding::warning(describe(lock), remedy);
            return Err(Obstacle {
                finding,
                left: lock.left,
            });
        }
        let remedy = "none: long_leases accepts that a lease can be lost with a node. Keep the nodes' data to avoid that";
        let note = |lock: &&Listed| {
            let left = short(lock.left.unwrap_or_default());
            Finding::note(format!("{}, for another {left}", describe(lock)), remedy)
        };
        let mut notes: Vec<_> = long.iter().take(MAX_NOTES).map(note).collect();
        if long.len() > MAX_NOTES {
            let measured = format!("{} long leases in all are on a bare quorum", long.len());
            notes.push(Finding::note(measured, "`quorumlock list` shows them"));
        }
        Ok(notes)
    }
}

fn describe(lock: &Listed) -> String {
    format!(
        "lock {} needs every node that has its key",
        Printable(&lock.resource)
    )
}
