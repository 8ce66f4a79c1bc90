//! Watches a server at a fixed address for the sign of a failover: a promoted replica leaves its old primary, or stops
//! acknowledging it (P31). Asking for that on the open connection costs the server far less than a probe.

use std::time::Duration;

use redis::Value;

use super::identity::Info;
use crate::clock::Instant;
use crate::proto::Op;

/// A replica acknowledges once a second. After this many seconds without that, it counts as gone.
const MAX_LAG: u64 = 3;

/// How many of the replicas in a primary's `INFO` could take over.
///
/// `state=online` only means that the primary has sent its data. While the replica loads that, it keeps its lag low, but
/// acknowledges no offset.
pub(super) fn count_in_sync(info: &str) -> usize {
    let is_in_sync = |line: &&str| {
        let number = |name| {
            line.split(',')
                .find_map(|field| field.strip_prefix(name)?.parse::<u64>().ok())
        };
        line.contains(",state=online")
            && number("offset=") != Some(0)
            && number("lag=").is_none_or(|lag| lag <= MAX_LAG)
    };
    info.lines().filter(is_in_sync).count()
}

pub(super) struct Replicas {
    /// How many replicas followed the server at the last check.
    pub(super) count: u64,
    /// How many followed it before it last lost one.
    pub(super) count_before_loss: u64,
    /// Whether the server is known to have taken part in replication.
    pub(super) is_replicated: bool,
    pub(super) asked: Instant,
}

impl Replicas {
    /// Whether to send `INFO replication` ahead of `op`. The intervals are longer for grants, because they are far more
    /// frequent than extensions and a caller waits for each.
    pub(super) fn ask_before(&mut self, op: &Op, now: Instant) -> bool {
        let seconds = match (op, self.count) {
            (Op::Extend { .. }, 1..) => 0,
            (Op::Extend { .. }, 0) => 1,
            _ if op.grant_ttl_millis().is_none() => return false,
            (_, 1..) => 1,
            (_, 0) => 10,
        };
        let is_due = now.since(self.asked) > Duration::from_secs(seconds);
        if is_due {
            self.asked = now;
        }
        is_due
    }

    /// Reads the reply to `INFO replication`, and returns whether a replica has gone since the last check.
    pub(super) fn has_lost_one(&mut self, reply: &Value) -> bool {
        let text = redis::from_redis_value_ref::<String>(reply).unwrap_or_default();
        if text.is_empty() {
            return false;
        }
        let lags = text
            .split([',', '\r'])
            .filter_map(|field| field.strip_prefix("lag=")?.parse::<u64>().ok());
        let count = Info(&text)
            .replicas()
            .saturating_sub(lags.filter(|lag| *lag > MAX_LAG).count() as u64);
        // The backlog reveals a replica that came and went between two checks: the server keeps it for another hour.
        let has_backlog = Info(&text).number("repl_backlog_active") == Some(1);
        let expected = self
            .count
            .max(u64::from(has_backlog && !self.is_replicated));
        (self.count, self.is_replicated) = (count, has_backlog);
        if count < expected {
            self.count_before_loss = expected;
        }
        count < expected
    }
}
