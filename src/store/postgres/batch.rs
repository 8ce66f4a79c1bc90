//! Batches of requests: one statement for each kind of request, all in one round trip.

use std::error::Error;
use std::time::Duration;

use bytes::BytesMut;
use tokio_postgres::types::{IsNull, ToSql, Type, to_sql_checked};

use super::errors::is_row_fault;
use super::queue::NEWCOMER;
use super::replies::{RETRY_NOW, read, row};
use super::session::{LOCK_TIMEOUT, RETRY_LOCK_TIMEOUT, Rows, Session};
use super::statements::{EXTEND, GRANT, MARK_WANTED, PEEK, Query, RELEASE, Sql};
use crate::proto::queue::QueueOp;
use crate::proto::{BatchReply, Fault, FaultKind, Op, OwnerToken, Reply};
use crate::quorum::BLOCK;
use crate::store::queue::{Grant, RESERVED, is_inbox};

/// The requests of a batch that one statement serves, as the arrays that it takes.
pub(super) struct Group<'a> {
    sql: &'static Sql,
    /// Where each request stands in the batch.
    batch_indices: Vec<usize>,
    pub(super) keys: Vec<&'a [u8]>,
    pub(super) owners: Vec<OwnerToken>,
    /// The parameters `$3` to `$5`: the TTLs in milliseconds, the least tokens, and a column that `grant.sql` reads as the
    /// client and `extend.sql` as the least growth of the token.
    numbers: [Vec<i64>; 3],
}

impl<'a> Group<'a> {
    pub(super) fn new(sql: &'static Sql) -> Self {
        Group {
            sql,
            batch_indices: Vec::new(),
            keys: Vec::new(),
            owners: Vec::new(),
            numbers: Default::default(),
        }
    }

    fn push(&mut self, batch_index: usize, key: &'a [u8], owner: &OwnerToken, numbers: [u64; 3]) {
        self.batch_indices.push(batch_index);
        self.keys.push(key);
        self.owners.push(*owner);
        for (column, number) in self.numbers.iter_mut().zip(numbers) {
            column.push(i64::try_from(number).unwrap_or(i64::MAX));
        }
    }

    pub(super) fn push_grant(&mut self, batch_index: usize, grant: Grant<'a>, client: u64) {
        let numbers = [grant.ttl_millis, grant.proposal.unwrap_or(0), client];
        self.push(batch_index, grant.key, grant.owner, numbers);
    }

    /// One group for each request.
    fn split(&self) -> impl Iterator<Item = Group<'a>> {
        (0..self.batch_indices.len()).map(|index| Group {
            sql: self.sql,
            batch_indices: vec![self.batch_indices[index]],
            keys: vec![self.keys[index]],
            owners: Vec::from_iter(self.owners.get(index).copied()),
            numbers: self
                .numbers
                .each_ref()
                .map(|column| Vec::from_iter(column.get(index).copied())),
        })
    }

    pub(super) fn query(&self) -> Query<'_> {
        let [ttls, tokens, clients_or_steps] = &self.numbers;
        let all: [&(dyn ToSql + Sync); 5] =
            [&self.keys, &self.owners, ttls, tokens, clients_or_steps];
        self.sql.with(&all[..self.sql.types.len()])
    }

    /// Writes the reply to each request into its place.
    fn reply(&self, rows: Rows, batch: &[Op], replies: &mut [Reply]) {
        for (index, &batch_index) in self.batch_indices.iter().enumerate() {
            let reply = row(&rows, index).and_then(|row| read(&batch[batch_index], row));
            replies[batch_index] = reply.unwrap_or_else(Reply::Failed);
        }
    }
}

/// tokio-postgres logs arguments with `Debug`. As text an owner token would end up in the log.
impl ToSql for OwnerToken {
    fn to_sql(
        &self,
        kind: &Type,
        out: &mut BytesMut,
    ) -> Result<IsNull, Box<dyn Error + Sync + Send>> {
        self.text().to_sql(kind, out)
    }

    fn accepts(kind: &Type) -> bool {
        <&str>::accepts(kind)
    }

    to_sql_checked!();
}

impl Session {
    /// Carries out a batch.
    ///
    /// # Errors
    /// The connection is unusable.
    pub(super) async fn serve_batch(&mut self, batch: &[Op]) -> Result<BatchReply, Fault> {
        let mut groups = [&RELEASE, &EXTEND, &GRANT, &PEEK].map(Group::new);
        let [releases, extensions, grants, peeks] = &mut groups;
        let mut wanted = Group::new(&MARK_WANTED);
        let mut replies = vec![Reply::Done; batch.len()];
        // The requests that go through the queues, and the locks whose waiters are to be notified.
        let (mut queued, mut leaving, mut awaited) = (Vec::new(), Vec::new(), Vec::new());
        for (batch_index, op) in batch.iter().enumerate() {
            match op {
                Op::Grant {
                    key,
                    owner,
                    ttl_millis,
                    proposal,
                    contended: by_others,
                    yields,
                    ..
                } => {
                    let client = if *yields && self.can_queue(key) {
                        NEWCOMER
                    } else {
                        0
                    };
                    grants.push_grant(
                        batch_index,
                        Grant::new(key, owner, *ttl_millis, *proposal),
                        client,
                    );
                    if *by_others {
                        wanted.push(batch_index, key, owner, [0; 3]);
                    }
                }
                Op::Queue { key, op } => match op {
                    QueueOp::Grant {
                        owner,
                        ttl_millis,
                        proposal,
                        place,
                        ..
                    } => {
                        let grant = Grant::new(key, owner, *ttl_millis, *proposal);
                        if self.can_queue(key) {
                            queued.push((batch_index, (grant, *place)));
                        } else {
                            // The plain refusal makes the client wait without the queue.
                            grants.push_grant(batch_index, grant, 0);
                            wanted.push(batch_index, key, owner, [0; 3]);
                        }
                    }
                    QueueOp::Leave { client } => {
                        leaving.extend(client.map(|client| (&key[..], client)));
                        awaited.push(&key[..]);
                    }
                    QueueOp::Peek(_) => {
                        peeks.batch_indices.push(batch_index);
                        peeks.keys.push(key);
                    }
                    // A single node has no split vote to undo.
                    QueueOp::Requeue { .. } => {}
                },
                Op::Extend {
                    key,
                    owner,
                    ttl_millis,
                    ..
                } => extensions.push(batch_index, key, owner, [*ttl_millis, 0, 0]),
                Op::Raise {
                    key,
                    owner,
                    to,
                    past,
                } => {
                    let numbers = [0, *to, u64::from(*past) * BLOCK];
                    extensions.push(batch_index, key, owner, numbers);
                }
                Op::Release { key, owner, .. } => releases.push(batch_index, key, owner, [0; 3]),
                // These are served together below.
                Op::Admin(_) => {}
                // The client listens on its own channel when it first enters a queue.
                Op::Subscribe { key } if is_inbox(key) && !self.is_pooled() => {}
                Op::Subscribe { .. } => {
                    if !self.listen() {
                        replies[batch_index] = Reply::Failed(FaultKind::NotServing.into());
                    }
                }
                // One `LISTEN` serves all locks. Shared locks and sets of nodes exist only on Redis.
                Op::Unsubscribe { .. }
                | Op::SetWriterIntent { .. }
                | Op::ClearWriterIntent { .. }
                | Op::RecordFounders { .. } => {}
            }
        }
        let admin_time = self.serve_admin(batch, &mut replies, &mut awaited).await?;
        // A client with a queue itself asks for the notification of a new expiry.
        awaited.sort_unstable();
        awaited.dedup();
        let mut time = None;
        // Every batch needs one round trip, which reads the time and sends a pending `LISTEN`.
        let has_other_trip = admin_time.is_some() || !queued.is_empty();
        if groups.iter().any(|group| !group.batch_indices.is_empty()) || !has_other_trip {
            time = Some(
                self.run_groups(&groups, &wanted, batch, &mut replies)
                    .await?,
            );
        }
        if let Some(&(_, client)) = leaving.first() {
            let keys = Vec::from_iter(leaving.iter().map(|(key, _)| *key));
            self.leave_queues(&keys, client).await?;
        }
        self.notify_after(batch, awaited, &mut replies).await?;
        if !queued.is_empty() {
            // All clients lock rows in the same order.
            queued.sort_unstable_by_key(|(_, (grant, _))| grant.key);
            let (batch_indices, grants): (Vec<_>, Vec<_>) = queued.into_iter().unzip();
            let (answers, at) = self.serve_queued(&grants).await?;
            time.get_or_insert(at);
            for (batch_index, reply) in batch_indices.into_iter().zip(answers) {
                replies[batch_index] = reply;
            }
        }
        let time = time.or(admin_time);
        Ok(BatchReply { time, replies })
    }

    /// Runs the statements of `groups` and then `wanted`, writes their replies, and returns the server's time.
    async fn run_groups(
        &self,
        groups: &[Group<'_>],
        wanted: &Group<'_>,
        batch: &[Op],
        replies: &mut [Reply],
    ) -> Result<Duration, Fault> {
        let groups = groups.iter().chain([wanted]);
        let groups: Vec<_> = groups
            .filter(|group| !group.batch_indices.is_empty())
            .collect();
        let queries: Vec<_> = groups.iter().map(|group| group.query()).collect();
        let committed = self.run(&queries, LOCK_TIMEOUT).await?;
        let (mut singles, mut marks) = (Vec::new(), Vec::new());
        for (group, rows) in groups.into_iter().zip(committed.results) {
            match rows {
                // Where marking has failed, the waiter polls.
                rows if std::ptr::eq(group, wanted) => marks = rows.unwrap_or_default(),
                Err(why) if group.batch_indices.len() > 1 && is_row_fault(&why) => {
                    singles.extend(group.split());
                }
                rows => group.reply(rows, batch, replies),
            }
        }
        if !singles.is_empty() {
            let queries: Vec<_> = singles.iter().map(Group::query).collect();
            let retried = self.run(&queries, RETRY_LOCK_TIMEOUT).await?;
            for (single, rows) in singles.iter().zip(retried.results) {
                single.reply(rows, batch, replies);
            }
        }
        for (&batch_index, mark) in wanted.batch_indices.iter().zip(marks) {
            let is_free = matches!(mark.try_get(0), Ok(false));
            if is_free
                && matches!(replies[batch_index], Reply::Held { .. })
                && replies[batch_index] != RESERVED
            {
                // It was released since the refusal.
                replies[batch_index] = RETRY_NOW;
            } else if let Ok(Some(millis)) = mark.try_get::<_, Option<i64>>(1)
                && let Reply::Held {
                    left: Some(left), ..
                } = &mut replies[batch_index]
            {
                // The holder may have shortened it since the refusal.
                *left = Duration::from_millis(millis.max(0).unsigned_abs()).min(*left);
            }
        }
        Ok(committed.time)
    }

    /// Notifies the waiters of the locks in `awaited`, and of those that the batch has released.
    async fn notify_after<'a>(
        &self,
        batch: &'a [Op],
        mut awaited: Vec<&'a [u8]>,
        replies: &mut [Reply],
    ) -> Result<(), Fault> {
        let mut releases = Vec::new();
        for (op, reply) in batch.iter().zip(replies) {
            if let Op::Release { key, owner, .. } = op
                && let Reply::Released { listeners, .. } = reply
                && *listeners > 0
            {
                // A client that goes to the back of the queue need not yield to it.
                if owner.wakes_queue() && self.can_queue(key) {
                    releases.push((awaited.len(), listeners));
                }
                awaited.push(key);
            }
        }
        // `lock_timeout` limits how long the replies wait for this.
        let is_passed_on = self.notify(&awaited).await?;
        for (index, listeners) in releases {
            if is_passed_on.get(index) == Some(&true) {
                *listeners = 0;
            }
        }
        Ok(())
    }
}
