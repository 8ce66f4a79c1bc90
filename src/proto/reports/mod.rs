//! Reports: what a running client leaves on the Redis nodes for operators. No lock depends on them.
//!
//! Each [`Topic`] is one key with an expiring line for each of its latest eight writers. The script of the shared
//! settings maintains it, so reports need no permission beyond those of a lock.
//!
//! ```text
//!   <client> <first> <last> <expires> 1 ⇥ <host> ⇥ <program> ⇥ <process> ⇥ <detail> …
//! ```
//!
//! A line without details withdraws the client's report.

use std::sync::Arc;
use std::time::Duration;

use super::register::beside_marker;
use super::shared_settings::Announcement;

mod absence;
mod identity;
mod stamp;
#[cfg(test)]
mod tests;

pub(crate) use absence::Absence;
#[cfg(any(feature = "etcd", feature = "zookeeper", feature = "test-util"))]
pub(crate) use identity::may_replace_label;
pub(crate) use identity::{Identity, MAX_NAME, is_default_label, sanitize};
pub(crate) use stamp::{Stamp, StampRange};

/// The number of lines that the script keeps.
const MAX_LINES: usize = 8;

/// The bounds of a line's details. Eight such lines fit into the 32 KiB that the script reads.
const MAX_DETAILS: usize = 12;
const MAX_DETAIL: usize = 240;

/// The subject of a report, which determines its key and its details.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Topic {
    /// The holders whose stamps have this bucket. The details are a [`StampRange`].
    Holders(u16),
    /// The readers of the lock with this key. The detail is the length of the hold so far, in milliseconds. An exclusive
    /// holder that has attached its lease appears here too, with the owner id as a second detail.
    Readers(Arc<[u8]>),
    /// The waiters for the lock with this key. The detail is the length of the wait so far, in milliseconds.
    Waiters(Arc<[u8]>),
    /// The clients that do not count some node. The details are the name and the [`Absence`] of each such node.
    MissingNodes,
}

impl Topic {
    pub(crate) fn key(&self, prefix: &[u8]) -> Vec<u8> {
        match self {
            Topic::Holders(bucket) => {
                beside_marker(prefix, format!("reports:{bucket:03x}").as_bytes())
            }
            Topic::Readers(lock) => [lock, &b":reports:reading"[..]].concat(),
            Topic::Waiters(lock) => [lock, &b":reports:waiting"[..]].concat(),
            Topic::MissingNodes => beside_marker(prefix, b"reports:nodes"),
        }
    }

    /// The longest time after which a client repeats a report that is still true.
    pub(crate) fn interval(&self) -> Duration {
        match self {
            Topic::MissingNodes => Duration::from_secs(5),
            _ => Duration::from_secs(30),
        }
    }

    /// How long a report stays. That of a frozen holder should outlast its leases. The others become false when their
    /// client dies, and so end sooner.
    pub(crate) fn lifetime(&self) -> Duration {
        match self {
            Topic::Holders(_) => 3 * self.interval(),
            _ => self.interval() + Duration::from_secs(10),
        }
    }
}

/// What a request does with the lines of a topic. Each returns them.
#[derive(Clone, Debug)]
pub(crate) enum Access {
    Read,
    /// Reads without a script, which costs the node less. The result may include expired lines.
    Glance,
    Write(Arc<Announcement>),
}

/// One client's line, as a node has returned it.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ClientReport {
    /// A random number that tells the clients of one process apart.
    pub(crate) client: u64,
    pub(crate) identity: Identity,
    /// The time since the line was written, by the node's clock.
    pub(crate) age: Duration,
    pub(crate) details: Vec<String>,
}

impl ClientReport {
    /// The part of a line that the client supplies.
    pub(crate) fn encode(identity: &Identity, details: &[String]) -> String {
        let Identity {
            host,
            program,
            process,
        } = identity;
        let mut text = format!("1\t{host}\t{program}\t{process}");
        for detail in details.iter().take(MAX_DETAILS) {
            text.extend(["\t", &sanitize(detail, MAX_DETAIL)]);
        }
        text
    }

    /// Reads a key that the node returned at its time `now`. Lines of another format are left out. So are lines from
    /// the future, which would otherwise stay for as long as the node's clock was set back.
    pub(crate) fn decode_all(stored: &[u8], now: Duration) -> Vec<Self> {
        let stored = String::from_utf8_lossy(stored);
        let lines = stored.lines().take(MAX_LINES);
        lines.filter_map(|line| Self::decode(line, now)).collect()
    }

    /// Reads a key that expires after `left`. Its first line expires with it, and so tells the node's time.
    pub(crate) fn decode_expiring(stored: &[u8], left: Duration) -> Option<Vec<Self>> {
        let expires = stored.split(|byte| *byte == b' ').nth(3)?;
        let expires = Duration::from_millis(std::str::from_utf8(expires).ok()?.parse().ok()?);
        Some(Self::decode_all(stored, expires.checked_sub(left)?))
    }

    /// Returns the age of the oldest of one node's `lines` if its key is full, and otherwise `None`. A full key drops its
    /// oldest line for each new one, so a report that is missing from `lines` is at least this old.
    pub(crate) fn displaced_age(lines: &[Self]) -> Option<Duration> {
        let oldest = lines.iter().map(|line| line.age).max();
        oldest.filter(|_| lines.len() == MAX_LINES)
    }

    fn decode(line: &str, now: Duration) -> Option<Self> {
        let mut fields = line.split('\t');
        let head: Vec<_> = fields.next()?.split(' ').collect();
        let [client, _first, last, _expires, "1"] = head[..] else {
            return None;
        };
        let identity = Identity::new(fields.next()?, fields.next()?, fields.next()?.parse().ok()?);
        let details = fields.take(MAX_DETAILS);
        Some(ClientReport {
            client: u64::from_str_radix(client, 16).ok()?,
            identity,
            age: now.checked_sub(Duration::from_millis(last.parse().ok()?))?,
            details: details.map(|detail| sanitize(detail, MAX_DETAIL)).collect(),
        })
    }

    /// Each client's latest report on any of the nodes, unless that is a withdrawal.
    pub(crate) fn current(nodes: Vec<Vec<Self>>) -> Vec<Self> {
        let mut reports: Vec<_> = nodes.into_iter().flatten().collect();
        reports.sort_by_key(|report| (report.client, report.age));
        reports.dedup_by_key(|report| report.client);
        reports.retain(|report| !report.details.is_empty());
        reports
    }
}
