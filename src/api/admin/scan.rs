//! Searches the nodes for the names of locks or of jobs.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::api::client::Client;
use crate::proto::record::lock_of_done;
use crate::proto::{AdminOp, AdminReply, Fault, FaultKind, key};

/// The most names of a search, and the time for which each node is scanned, and then read.
#[derive(Clone, Copy)]
pub(super) struct Limits {
    pub(super) names: usize,
    pub(super) time: Duration,
}

pub(super) const LISTING: Limits = Limits {
    names: 10_000,
    time: Duration::from_secs(10),
};

/// `check` must stay quick on a server with many keys, so it reads only a sample.
pub(super) const SAMPLE: Limits = Limits {
    names: 1_000,
    time: Duration::from_millis(500),
};

/// The maximum total size of the key names that are kept from one node.
const MAX_BYTES: usize = 16 << 20;

#[derive(Clone, Copy)]
pub(super) enum Scan {
    Locks,
    Marks,
}

/// Whether the scan of a node was complete, or why it failed.
type End = Result<bool, Fault>;

impl Client {
    /// Returns the resources that begin with `prefix` and have a key on any node, and how each node's scan ended.
    pub(super) async fn scan(
        &self,
        scan: Scan,
        prefix: &[u8],
        limits: Limits,
    ) -> (BTreeSet<Vec<u8>>, Vec<End>) {
        let key_prefix = &self.core().settings().prefix;
        let scan_node = |node| async move {
            let until = self.now().after(limits.time);
            let (mut names, mut from, mut bytes) = (BTreeSet::new(), None, 0);
            while names.len() <= limits.names && bytes <= MAX_BYTES && self.now() < until {
                let start = key::lock_key_start(key_prefix, prefix);
                let op = match scan {
                    Scan::Locks => AdminOp::List { start, from },
                    Scan::Marks => AdminOp::ListMarks { start, from },
                };
                let (keys, next) = match self.ask(node, op).await {
                    Ok(AdminReply::Names { names, next }) => (names, next),
                    Ok(AdminReply::MarkKeys { keys, next }) => (keys, next),
                    Ok(_) => return (names, Err(FaultKind::Protocol.into())),
                    Err(fault) => return (names, Err(fault)),
                };
                for key in &keys {
                    let lock = match scan {
                        Scan::Locks => Some(&key[..]),
                        Scan::Marks => lock_of_done(key),
                    };
                    // This skips fencing registers, labels and the restart marker.
                    if let Some(name) = lock.and_then(|lock| key::resource_of(key_prefix, lock)) {
                        bytes += key.len();
                        names.insert(name);
                    }
                }
                if next.is_none() {
                    return (names, Ok(true));
                }
                from = next;
            }
            (names, Ok(false))
        };
        let (names, ends): (Vec<_>, _) = self.all(scan_node).await.into_iter().unzip();
        (names.into_iter().flatten().collect(), ends)
    }
}
