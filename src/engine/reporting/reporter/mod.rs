//! Tells operators what only this client knows. No caller waits for these writes, and their failure changes nothing.
//!
//! | module | what it publishes | writes to a node |
//! |---|---|---|
//! | [`holds`] | that the client holds the leases with its stamps | about two a minute, for any number of leases |
//! | [`labels`] | a default label for each lease without such a stamp | one for each lease, at a bounded rate |
//! | [`listed`] | that the client reads a lock, has attached it, or has long waited for it | about two a minute, for a few locks |
//! | [`missing`] | the nodes that the client does not count | about one in five seconds, and five a second for a whole fleet |
//!
//! A client with short locks and healthy nodes writes nothing.

use std::sync::Arc;
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::seq::IteratorRandom;
use rand::{RngExt, SeedableRng};

use crate::clock::Instant;
use crate::engine::command::Command;
use crate::engine::common::CommonState;
use crate::engine::id::LockId;
use crate::engine::spec::ReporterConfig;
use crate::engine::table::LockTable;
use crate::proto::reports::{Access, ClientReport, Topic};
use crate::proto::shared_settings::Announcement;
use crate::proto::{AdminOp, Event, Op, RequestId};
use crate::quorum::NodeSet;

mod dropouts;
mod holds;
mod labels;
mod listed;
mod missing;

/// A shorter hold is not reported. The leases are also searched at this interval, so each is named within twice the time.
const MIN_HOLD: Duration = Duration::from_secs(3);

/// The pause after a search of a large lock table, for each of its entries. Searches then take under 1 % of the thread,
/// unless the table was once far larger: a search also visits its vacant slots.
const PAUSE_PER_ENTRY: Duration = Duration::from_micros(10);

pub(in crate::engine) struct Reporter {
    writer: Writer,
    /// When to search the leases, or `None` while there are none.
    search_at: Option<Instant>,
    holds: holds::Holds,
    labels: labels::Labels,
    listed: listed::Listed,
    missing: missing::MissingNodes,
}

impl Reporter {
    pub(in crate::engine) fn new(config: ReporterConfig) -> Self {
        let jitter = SmallRng::seed_from_u64(config.client);
        Reporter {
            writer: Writer { config, jitter },
            search_at: None,
            holds: holds::Holds::default(),
            labels: labels::Labels::default(),
            listed: listed::Listed::default(),
            missing: missing::MissingNodes::default(),
        }
    }

    pub(in crate::engine) fn on_command(
        &mut self,
        command: &Command,
        table: &mut LockTable,
        now: Instant,
    ) {
        match command {
            Command::Query { admin_op, .. } => labels::on_query(admin_op, table, now),
            // The check for a restart prepares its client, and must not report itself.
            Command::Prepare => {}
            _ if command.takes_locks() => self.missing.on_lock_used(now),
            _ => {}
        }
    }

    pub(in crate::engine) fn on_event(
        &mut self,
        node: usize,
        event: &Event,
        table: &mut LockTable,
        common: &CommonState,
        now: Instant,
    ) {
        match event {
            // The first reply ends these requests, and it must not be that of a node which was not asked.
            Event::Reply { id, reply } if !reply.is_skipped() => {
                self.labels.on_reply(*id, reply, table, now);
                self.missing.on_reply(*id, reply, &mut self.writer, now);
            }
            // Clock readings travel with the requests for locks, so they show how long those take.
            Event::Time { sent, .. } if now.since(*sent) > common.config.node_timeout => {
                self.missing.dropouts.on_late_reply(node, *sent, now);
            }
            Event::Time { .. } => self.missing.dropouts.on_timely_reply(node),
            _ => {}
        }
    }

    /// Publishes the client's name for every lease that has lasted, however it is extended.
    fn search(&mut self, table: &mut LockTable, common: &mut CommonState, now: Instant) {
        self.search_at = Some(now.after(MIN_HOLD.max(PAUSE_PER_ENTRY * table.len() as u32)));
        let (is_redis, mut has_stamps) = (self.writer.config.is_redis, false);
        for lease in table
            .leases_mut()
            .filter(|lease| now.since(lease.held_since()) >= MIN_HOLD)
        {
            if !is_redis {
                self.labels.add(lease, now);
            } else if lease.secret().owner.is_shared() {
                self.listed.add_hold(lease, now);
            } else if lease.is_attached() {
                // The stamp is an earlier holder's, and the application's label may leave no room for a default one.
                self.labels.add(lease, now);
                self.listed.add_hold(lease, now);
            } else {
                has_stamps = true;
            }
        }
        if has_stamps {
            self.holds.refresh(&mut self.writer, table, common, now);
        }
    }

    /// Sends what is due. It runs in every step, so that no change of a node's state can be overlooked.
    pub(in crate::engine) fn poll(
        &mut self,
        table: &mut LockTable,
        common: &mut CommonState,
        now: Instant,
    ) {
        if common.leases == 0 {
            self.search_at = None;
        } else if *self.search_at.get_or_insert(now.after(MIN_HOLD)) <= now {
            self.search(table, common, now);
        }
        let writer = &mut self.writer;
        self.labels.poll(&writer.config, table, common, now);
        if writer.config.is_redis {
            self.listed.poll(writer, table, common, now);
            self.missing.poll(writer, common, now);
        }
    }

    pub(in crate::engine) fn next_timeout(&self) -> Option<Instant> {
        let times = [
            self.search_at,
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
        common: &mut CommonState,
        now: Instant,
    ) -> Instant {
        self.write_to(common.nodes.usable(now), topic, details, common, now)
    }

    fn write_to(
        &mut self,
        nodes: NodeSet,
        topic: Topic,
        details: &[String],
        common: &mut CommonState,
        now: Instant,
    ) -> Instant {
        let repeat_at = now.after(self.jittered(topic.interval()));
        let access = Access::Write(Arc::new(Announcement {
            id: format!("{:x}", self.config.client),
            text: ClientReport::encode(&self.config.identity, details),
            lifetime: topic.lifetime(),
        }));
        let op = Op::Admin(AdminOp::Reports { topic, access });
        common.outbox.request(nodes, LockId::NONE, &op);
        repeat_at
    }

    /// Asks a random one of `nodes` for its reports.
    fn glance(&mut self, nodes: NodeSet, topic: Topic, common: &mut CommonState) -> RequestId {
        let (node, access) = (nodes.iter().choose(&mut self.jitter), Access::Glance);
        let op = Op::Admin(AdminOp::Reports { topic, access });
        common
            .outbox
            .request(node.into_iter().collect(), LockId::NONE, &op)
    }

    /// Shortens `span` by up to a third, because all clients notice a fault at the same moment.
    fn jittered(&mut self, span: Duration) -> Duration {
        span.mul_f64(1.0 - self.jitter.random::<f64>() / 3.0)
    }
}
