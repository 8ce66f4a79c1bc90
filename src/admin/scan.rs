//! Searches the nodes for the names of locks or of jobs.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::api::client::Client;
use crate::proto::record::lock_of_done;
use crate::proto::{AdminOp, AdminReply, Fault, FaultKind, key};

/// The limits of one search.
#[derive(Clone, Copy)]
pub(super) struct Limits {
    /// The most names that the search returns.
    pub(super) names: usize,
    /// How long a node is scanned for names. Reading the keys of those names may take as long again.
    pub(super) time: Duration,
}

pub(super) const LISTING: Limits = Limits {
    names: 10_000,
    time: Duration::from_secs(10),
};

/// `check` and `status` must stay quick on a server with many keys, so they read only a sample.
pub(super) const SAMPLE: Limits = Limits {
    names: 1_000,
    time: Duration::from_millis(500),
};

/// The maximum total size of the names that are kept from one node.
const MAX_BYTES: usize = 16 << 20;

/// The maximum total size of the names that one request reads, because extensions on the same connection wait behind it.
const BATCH_BYTES: usize = 64 << 10;

#[derive(Clone, Copy)]
pub(super) enum Scan {
    Locks,
    Marks,
}

/// A part of one node's resources.
pub(super) struct Page {
    pub(super) names: Vec<Vec<u8>>,
    /// The cursor for the next page, or `None` after the last one.
    pub(super) next: Option<Vec<u8>>,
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
        let nodes = &self.broadcaster();
        let scan_node = |node| async move {
            let until = nodes.now().after(limits.time);
            let (mut names, mut from, mut bytes) = (BTreeSet::new(), None, 0);
            while names.len() <= limits.names && bytes <= MAX_BYTES && nodes.now() < until {
                let Page { names: found, next } = match self.page(node, scan, prefix, from).await {
                    Ok(page) => page,
                    Err(fault) => return (names, Err(fault)),
                };
                bytes += found.iter().map(Vec::len).sum::<usize>();
                names.extend(found);
                if next.is_none() {
                    return (names, Ok(true));
                }
                from = next;
            }
            (names, Ok(false))
        };
        let (names, ends): (Vec<_>, _) = nodes.on_each(scan_node).await.into_iter().unzip();
        (names.into_iter().flatten().collect(), ends)
    }

    /// Reads one page of the resources on `node` that begin with `prefix`. `from` is the cursor of the previous page.
    pub(super) async fn page(
        &self,
        node: usize,
        scan: Scan,
        prefix: &[u8],
        from: Option<Vec<u8>>,
    ) -> Result<Page, Fault> {
        let key_prefix = &self.core().settings().prefix;
        let start = key::lock_key_start(key_prefix, prefix);
        let op = match scan {
            Scan::Locks => AdminOp::List { start, from },
            Scan::Marks => AdminOp::ListMarks { start, from },
        };
        let (keys, next) = match self.broadcaster().send(node, op).await? {
            AdminReply::Names { names, next } => (names, next),
            AdminReply::MarkKeys { keys, next } => (keys, next),
            _ => return Err(FaultKind::Protocol.into()),
        };
        let locks = keys.iter().filter_map(|key| match scan {
            Scan::Locks => Some(&key[..]),
            Scan::Marks => lock_of_done(key),
        });
        // This skips fencing registers, labels and the restart marker.
        let names = locks.filter_map(|lock| key::resource_of(key_prefix, lock));
        Ok(Page {
            names: names.collect(),
            next,
        })
    }
}

/// Splits `names` into requests of at most `most` names. Each has at least one name.
pub(super) fn batches(mut names: &[Vec<u8>], most: usize) -> impl Iterator<Item = &[Vec<u8>]> {
    std::iter::from_fn(move || {
        let mut bytes = 0;
        let fits = |name: &&Vec<u8>| {
            bytes += name.len();
            bytes <= BATCH_BYTES
        };
        let count = names.iter().take(most).take_while(fits).count();
        let batch;
        (batch, names) = names.split_at_checked(count.max(1))?;
        Some(batch)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_are_bounded_in_count_and_bytes() {
        let names = [vec![vec![0; 8]; 130], vec![vec![0; 40 << 10]; 2]].concat();
        let sizes: Vec<_> = batches(&names, 128).map(<[_]>::len).collect();
        assert_eq!(sizes, [128, 3, 1]);
    }
}
