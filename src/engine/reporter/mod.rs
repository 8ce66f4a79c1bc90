//! Tells operators what only this client knows. No caller waits for these writes, and their failure changes nothing.
//!
//! | module | what it publishes | writes to a node |
//! |---|---|---|
//! | [`holds`] | that the client holds the leases with its stamps | about two a minute, for any number of leases |
//! | [`labels`] | a default label for each lease without such a stamp | one for each lease, at a bounded rate |
//! | [`listed`] | that the client reads a lock, or has long waited for it | about two a minute, for a few locks |
//! | [`missing`] | the nodes that the client does not count | one at a change, and about one in five seconds |
//!
//! A client with short locks and healthy nodes writes nothing.

use std::sync::Arc;
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::command::Command;
use super::id::LockId;
use super::parts::Parts;
use super::spec::ReporterConfig;
use super::table::LockTable;
use crate::clock::Instant;
use crate::proto::reports::{ClientReport, Topic};
use crate::proto::shared_settings::Announcement;
use crate::proto::{AdminOp, Event, Op};
use crate::quorum::NodeSet;

mod holds;
mod labels;
mod listed;
mod missing;

/// A shorter hold is not reported even if it is extended, as for a cooldown or the renewal of a ticket.
const MIN_HOLD: Duration = Duration::from_millis(100);

pub(super) struct Reporter {
    writer: Writer,
    holds: holds::Holds,
    labels: labels::Labels,
    listed: listed::Listed,
    missing: missing::MissingNodes,
}

impl Reporter {
    pub(super) fn new(config: ReporterConfig) -> Self {
        let jitter = SmallRng::seed_from_u64(config.client);
        Reporter {
            writer: Writer { config, jitter },
            holds: holds::Holds::default(),
            labels: labels::Labels::default(),
            listed: listed::Listed::default(),
            missing: missing::MissingNodes::default(),
        }
    }

    pub(super) fn on_command(&mut self, command: &Command, table: &mut LockTable, now: Instant) {
        match command {
            Command::Query { admin_op, .. } => labels::on_query(admin_op, table, now),
            // The check for a restart prepares its client, and must not report itself.
            Command::Prepare => {}
            _ if command.takes_locks() => self.missing.on_lock_used(now),
            _ => {}
        }
    }

    pub(super) fn on_event(
        &mut self,
        node: usize,
        event: &Event,
        table: &mut LockTable,
        parts: &Parts,
        now: Instant,
    ) {
        match event {
            Event::Reply { id, reply } => self.labels.on_reply(*id, reply, table, now),
            // Clock readings travel with the requests for locks, so they show how long those take.
            Event::Time { sent, .. } if now.since(*sent) > parts.config.node_timeout => {
                self.missing.on_late_reply(node, *sent, now);
            }
            Event::Time { .. } => self.missing.on_timely_reply(node),
            _ => {}
        }
    }

    pub(super) fn on_extension(&mut self, id: LockId, table: &mut LockTable, now: Instant) {
        let Some(lease) = table.lease_mut(id) else {
            return;
        };
        if lease.secret().owner.is_shared() {
            self.listed.on_read_extended(lease, now);
        } else if self.writer.config.is_redis && !lease.is_attached() {
            self.holds.on_extension(lease, now);
        } else {
            self.labels.on_extension(lease, now);
        }
    }

    /// Sends what is due. It runs in every step, so that no change of a node's state can be overlooked.
    pub(super) fn poll(&mut self, table: &mut LockTable, parts: &mut Parts, now: Instant) {
        let writer = &mut self.writer;
        self.labels.poll(&writer.config, table, parts, now);
        if writer.config.is_redis {
            self.holds.poll(writer, table, parts, now);
            self.listed.poll(writer, table, parts, now);
            self.missing.poll(writer, parts, now);
        }
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        let times = [
            self.holds.due,
            self.labels.due(),
            self.listed.due(),
            self.missing.due(),
        ];
        times.into_iter().flatten().min()
    }
}

struct Writer {
    config: ReporterConfig,
    jitter: SmallRng,
}

impl Writer {
    /// Sends a report to the nodes that answer, and returns when to repeat it. Empty `details` withdraw it.
    fn write(
        &mut self,
        topic: Topic,
        details: &[String],
        parts: &mut Parts,
        now: Instant,
    ) -> Instant {
        self.write_to(parts.nodes.usable(now), topic, details, parts, now)
    }

    fn write_to(
        &mut self,
        nodes: NodeSet,
        topic: Topic,
        details: &[String],
        parts: &mut Parts,
        now: Instant,
    ) -> Instant {
        let repeat_at = now.after(self.jittered(topic.interval()));
        let line = Some(Arc::new(Announcement {
            id: format!("{:x}", self.config.client),
            text: ClientReport::encode(&self.config.identity, details),
            lifetime: topic.lifetime(),
        }));
        let op = Op::Admin(AdminOp::Reports { topic, line });
        parts.outbox.request(nodes, LockId::NONE, &op);
        repeat_at
    }

    /// Shortens `span` by up to a third, because all clients notice a fault at the same moment.
    fn jittered(&mut self, span: Duration) -> Duration {
        span.mul_f64(1.0 - self.jitter.random::<f64>() / 3.0)
    }
}
