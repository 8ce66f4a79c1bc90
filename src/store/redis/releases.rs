//! How one connection sends several releases in one script call.
//!
//! The overhead of a script call costs the server about as much as the release itself. So consecutive releases are
//! collected, and written as one call before the next other request. The order of requests on the connection is
//! preserved (P2).

use redis::Value;

use super::errors::code;
use super::pipeline::{Pipeline, Purpose};
use super::{Keyspace, Script, requests};
use crate::clock::Instant;
use crate::proto::side_keys::QUEUE_SUFFIX;
use crate::proto::{PendingRelease, Reply, Work};

/// The maximum number of releases in one call. A larger batch would be no cheaper per release, and would keep the
/// server's other clients waiting.
const MAX_BATCH: usize = 32;

/// Whether the server runs a script whose keys belong to several locks. A cluster or a sharding proxy may not.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Batching {
    #[default]
    Unknown,
    Probing,
    Accepted,
    Refused,
}

#[derive(Default)]
pub(super) struct Releases {
    /// The releases that are not written yet, and the time when the first of them was collected.
    collected: Vec<PendingRelease>,
    collected_at: Option<Instant>,
    batching: Batching,
}

impl Releases {
    /// Writes `release`, or collects it until [`Releases::flush`]. `is_direct` is true if the server speaks RESP3.
    /// Otherwise it may be a proxy, which routes a script by its first key only, and so must not get a batch.
    pub(super) fn send(
        &mut self,
        release: PendingRelease,
        is_direct: bool,
        keyspace: &Keyspace,
        to: &mut Pipeline,
        now: Instant,
    ) {
        // A release that found no key is repeated outside a batch, in case a proxy routed its batch to the wrong
        // server.
        let fits_batch = is_direct
            && !keyspace.is_plain()
            && release.owner.wakes_queue()
            && !release.owner.is_shared()
            && !release.found_nothing;
        if !fits_batch || self.batching == Batching::Refused {
            self.flush(keyspace, to);
            return write_single(release, keyspace, to, now);
        }
        self.collected.push(release);
        self.collected_at.get_or_insert(now);
        if self.collected.len() == MAX_BATCH {
            self.flush(keyspace, to);
        }
    }

    /// Writes the collected releases. This must come before any other request is written.
    #[inline]
    pub(super) fn flush(&mut self, keyspace: &Keyspace, to: &mut Pipeline) {
        let Some(now) = self.collected_at.take() else {
            return;
        };
        let is_several = self.collected.len() > 1;
        if is_several && self.batching == Batching::Accepted {
            return self.write_batch(keyspace, to, now);
        }
        let mut collected = std::mem::take(&mut self.collected);
        for release in collected.drain(..) {
            write_single(release, keyspace, to, now);
        }
        self.collected = collected;
        if is_several && self.batching == Batching::Unknown {
            self.write_probe(keyspace, to, now);
        }
    }

    fn write_batch(&mut self, keyspace: &Keyspace, to: &mut Pipeline, now: Instant) {
        let count = self.collected.len();
        let mut words = to.begin_call(Script::ReleaseBatch, 2 * count, count);
        for suffix in [b"", QUEUE_SUFFIX] {
            for release in &self.collected {
                let (prefix, rest) = keyspace.stored_parts(&release.key);
                words = words.joined([prefix, rest, suffix]);
            }
        }
        for release in &self.collected {
            words = words.word(&release.owner.hex());
        }
        to.expect_batch(self.collected.drain(..).map(Purpose::ReleaseInBatch), now);
    }

    /// Tests whether the server accepts batches, by calling the batch script with the keys of two locks and nothing to
    /// release. If the server refuses this probe, no real release is delayed.
    fn write_probe(&mut self, keyspace: &Keyspace, to: &mut Pipeline, now: Instant) {
        let words = to.begin_call(Script::ReleaseBatch, 2, 0);
        let words = words.joined([keyspace.prefix(), b"{a}"]);
        words.joined([keyspace.prefix(), b"{b}"]);
        to.expect(1, Purpose::BatchProbe, now);
        self.batching = Batching::Probing;
    }

    pub(super) fn on_probe_reply(&mut self, reply: &Value) {
        self.batching = match reply {
            Value::Array(_) => Batching::Accepted,
            _ => Batching::Refused,
        };
    }

    /// Reads the reply to one release of a batch. Returns `None` if the release must be resent on its own, because the
    /// server's refusal may concern the key of another release in the batch.
    pub(super) fn on_batch_reply(&mut self, reply: &Value) -> Option<Reply> {
        if matches!(code(reply), "CROSSSLOT" | "NOPERM" | "ERR") {
            self.batching = Batching::Refused;
            return None;
        }
        Some(requests::read_release(reply))
    }

    /// The releases that are not written yet.
    pub(super) fn collected(&self) -> &[PendingRelease] {
        &self.collected
    }

    pub(super) fn collected_at(&self) -> Option<Instant> {
        self.collected_at
    }
}

fn write_single(release: PendingRelease, keyspace: &Keyspace, to: &mut Pipeline, now: Instant) {
    let stored = keyspace.stored(&release.key);
    let key = stored.as_deref().unwrap_or(&release.key);
    requests::write_release(key, &release.owner, to);
    to.expect(1, Purpose::Work(Work::Release(release)), now);
}
