//! The operations behind `status`, `list`, `check`, labels and forced releases.

use std::time::Duration;

use tokio_postgres::types::Type;
use tokio_postgres::{Error, Row};

use super::errors::{self, fault};
use super::inspect::INSPECT;
use super::session::{LOCK_TIMEOUT, Session};
use super::statements::{QUEUE_COUNT, Query, Sql};
use crate::proto::record::{Record, is_leader_key};
use crate::proto::{AdminOp, AdminReply, Fault, KeyState, Op, Reply};

static READ: Sql = Sql::new(
    "
    SELECT left(lease.owner, 41), CASE WHEN isfinite(until)
           THEN (extract(epoch FROM until - clock_timestamp()) * 1000)::bigint END, label
    FROM unnest($1::bytea[]) WITH ORDINALITY AS request (name, place)
         LEFT JOIN quorumlock_lease AS lease
                ON lease.id = sha256(request.name) AND until > clock_timestamp()
    ORDER BY place",
    &[Type::BYTEA_ARRAY],
);

static LIST: Sql = Sql::new(
    include_str!("sql/list.sql"),
    &[Type::BYTEA, Type::BYTEA, Type::BOOL],
);

/// Clients have no DELETE privilege, so the row expires instead.
static DELETE_RECORD: Sql = Sql::new(
    "
    UPDATE quorumlock_lease SET until = 'epoch', label = NULL WHERE id = sha256($1) AND owner = ''
    RETURNING set_config('synchronous_commit', 'on', true)",
    &[Type::BYTEA],
);

static FORCE_RELEASE: Sql = Sql::new(
    "
    WITH held AS MATERIALIZED (
        SELECT id, owner, until, label FROM quorumlock_lease
        WHERE id = sha256($1) AND until > clock_timestamp() FOR UPDATE
    ), freed AS (
        -- As in `release.sql` for a lease with waiters, so that a new caller reads the queue.
        UPDATE quorumlock_lease AS lease SET until = '1970-01-01 00:00:01Z', wanted = false
        FROM held WHERE lease.id = held.id
    )
    SELECT left(owner, 41), CASE WHEN isfinite(until)
           THEN (extract(epoch FROM until - clock_timestamp()) * 1000)::bigint END, label
    FROM held",
    &[Type::BYTEA],
);

static LABEL: Sql = Sql::new(
    "
    UPDATE quorumlock_lease
    SET label = nullif($3, ''), until = coalesce(clock_timestamp() + $4 * interval '1 ms', until)
    WHERE id = sha256($1) AND owner = $2 AND until > clock_timestamp()
    RETURNING set_config('synchronous_commit', 'on', true)",
    &[Type::BYTEA, Type::TEXT, Type::TEXT, Type::FLOAT8],
);

static DEFAULT_LABEL: Sql = Sql::new(
    include_str!("sql/default_label.sql"),
    &[Type::BYTEA, Type::TEXT, Type::TEXT],
);

/// Makes the holder's release send a notification. A mark that is lost only delays a waiter.
static REQUEST_NOTIFICATION: Sql = Sql::new(
    "
    UPDATE quorumlock_lease SET wanted = true
    WHERE id = sha256($1) AND until > clock_timestamp() AND NOT wanted
    RETURNING set_config('synchronous_commit', 'off', true)",
    &[Type::BYTEA],
);

static READ_RECORD: Sql = Sql::new(
    "SELECT label FROM quorumlock_lease WHERE id = sha256($1) AND until > clock_timestamp()",
    &[Type::BYTEA],
);

static WRITE_RECORD: Sql = Sql::new(
    include_str!("sql/write_record.sql"),
    &[
        Type::BYTEA,
        Type::TEXT,
        Type::BYTEA,
        Type::TEXT,
        Type::FLOAT8,
    ],
);

/// An operation with those arguments of its statements that need a conversion. A [`Query`] only borrows them.
struct Request<'a> {
    op: &'a AdminOp,
    locks: Vec<&'a [u8]>,
    lasts_millis: Option<f64>,
    record: Option<String>,
}

impl<'a> Request<'a> {
    fn new(op: &'a AdminOp) -> Self {
        let (locks, lasts, record) = match op {
            AdminOp::ReadAndNotify(key) => (vec![&key[..]], None, None),
            AdminOp::WriteRecord(write) => {
                (vec![&*write.lock], write.lasts, Some(write.record.encode()))
            }
            AdminOp::Label {
                locks,
                lasts,
                leave,
                ..
            } => {
                let keys = locks.iter().map(|(key, _)| &**key).collect();
                (keys, leave.then_some(*lasts), None)
            }
            _ => (Vec::new(), None, None),
        };
        Request {
            op,
            locks,
            lasts_millis: lasts.map(|lasts| lasts.as_millis() as f64),
            record,
        }
    }

    fn queries(&'a self, session: &'a Session) -> Vec<Query<'a>> {
        let (record, lasts) = (&self.record, &self.lasts_millis);
        match self.op {
            AdminOp::Read(keys) => vec![READ.with(&[keys])],
            AdminOp::ReadAndNotify(key) => {
                vec![REQUEST_NOTIFICATION.with(&[key]), READ.with(&[&self.locks])]
            }
            AdminOp::ReadRecord(key) => vec![READ_RECORD.with(&[key])],
            AdminOp::WriteRecord(write) => {
                vec![WRITE_RECORD.with(&[&self.locks[0], &write.owner, &write.key, record, lasts])]
            }
            AdminOp::List { start, from } => vec![LIST.with(&[start, from, &false])],
            AdminOp::ListMarks { start, from } => vec![LIST.with(&[start, from, &true])],
            AdminOp::DeleteRecord(key) => vec![DELETE_RECORD.with(&[key])],
            AdminOp::ForceRelease(key) => vec![FORCE_RELEASE.with(&[key])],
            AdminOp::Label { locks, text, .. } => {
                let locks = self.locks.iter().zip(locks.iter());
                locks
                    .map(|(key, (_, owner))| {
                        if self.op.is_report() {
                            DEFAULT_LABEL.with(&[key, owner, text])
                        } else {
                            LABEL.with(&[key, owner, text, lasts])
                        }
                    })
                    .collect()
            }
            AdminOp::Inspect(_) => vec![INSPECT.with(&[])],
            AdminOp::CountWaiters(key) => vec![QUEUE_COUNT.with(&[key, &session.places.client])],
            AdminOp::Time | AdminOp::Settings(_) | AdminOp::Reports { .. } => Vec::new(),
        }
    }
}

impl Session {
    /// Carries out the administrative operations of `batch`, and writes their replies. Returns the server's time, or
    /// `None` if there are no such operations.
    ///
    /// They share one round trip, because the whole batch must end within `node_timeout`, and a single call may read
    /// every permit of a semaphore.
    ///
    /// # Errors
    /// The connection is unusable.
    pub(super) async fn serve_admin(
        &self,
        batch: &[Op],
        replies: &mut [Reply],
    ) -> Result<Option<Duration>, Fault> {
        let (requests, replies): (Vec<_>, Vec<_>) = batch
            .iter()
            .zip(replies)
            .filter_map(|(op, reply)| match op {
                Op::Admin(op) => Some((Request::new(op), reply)),
                _ => None,
            })
            .unzip();
        if requests.is_empty() {
            return Ok(None);
        }
        let (mut queries, mut counts) = (Vec::new(), Vec::new());
        for request in &requests {
            let own = request.queries(self);
            counts.push(own.len());
            queries.extend(own);
        }
        let mut committed = self.run(&queries, LOCK_TIMEOUT).await?;
        let mut changed = Vec::new();
        for ((request, count), reply) in requests.iter().zip(counts).zip(replies) {
            // `drain` also removes the results after a failed one, which must not go to the next operation.
            let results: Result<Vec<_>, _> = committed.results.drain(..count).collect();
            let mut answer =
                results.and_then(|results| self.read(request.op, &results, committed.time));
            match (request.op, &mut answer) {
                (AdminOp::Inspect(key), Ok(AdminReply::Server(server)))
                    if server.fault.is_none() =>
                {
                    server.fault = self.dry_run(key).await?;
                }
                (AdminOp::ForceRelease(key), Ok(_)) => changed.push(&key[..]),
                (AdminOp::WriteRecord(write), _) if is_leader_key(&write.key) => {
                    changed.push(&write.key[..])
                }
                _ => {}
            }
            *reply = Reply::Admin(Box::new(answer));
        }
        self.notify(&changed).await?;
        Ok(Some(committed.time))
    }

    /// Makes the reply from the rows of the operation's statements.
    fn read(
        &self,
        admin_op: &AdminOp,
        results: &[Vec<Row>],
        time: Duration,
    ) -> Result<AdminReply, Fault> {
        let rows = results.last().map_or(&[][..], Vec::as_slice);
        Ok(match admin_op {
            AdminOp::ForceRelease(_) if rows.is_empty() => AdminReply::Keys(vec![KeyState::Absent]),
            AdminOp::Read(_) | AdminOp::ReadAndNotify(_) | AdminOp::ForceRelease(_) => {
                let leases: Result<_, _> = rows.iter().map(lease).collect();
                AdminReply::Keys(leases.map_err(fault)?)
            }
            AdminOp::List { .. } | AdminOp::ListMarks { .. } => {
                let names = rows.iter().map(|row| row.try_get(0));
                let names: Vec<Vec<u8>> = names.collect::<Result<_, _>>().map_err(fault)?;
                let is_full = rows.last().map(|row| row.try_get(1));
                let is_full = is_full.transpose().map_err(fault)? == Some(true);
                let next = names.last().filter(|_| is_full).cloned();
                AdminReply::page(admin_op, names, next)
            }
            AdminOp::ReadRecord(_) => {
                let stored = rows.first().map(|row| row.try_get::<_, Option<&str>>(0));
                let stored = stored.transpose().map_err(fault)?.flatten();
                AdminReply::Record(stored.and_then(|stored| Record::decode(stored.as_bytes())))
            }
            AdminOp::Label { .. } | AdminOp::WriteRecord(_) | AdminOp::DeleteRecord(_) => {
                AdminReply::Done(results.iter().all(|rows| !rows.is_empty()))
            }
            AdminOp::Inspect(_) => {
                let row = rows.first().ok_or_else(errors::unreadable)?;
                AdminReply::Server(Box::new(self.server_info(row).map_err(fault)?))
            }
            AdminOp::CountWaiters(_) => {
                let row = rows.first().ok_or_else(errors::unreadable)?;
                let count: i64 = row.try_get(0).map_err(fault)?;
                AdminReply::Count(usize::try_from(count).unwrap_or(0))
            }
            AdminOp::Settings(_) => AdminReply::Settings(Vec::new()),
            AdminOp::Reports { .. } => AdminReply::Reports(Vec::new()),
            AdminOp::Time => AdminReply::Time(Some(time)),
        })
    }
}

/// Reads a row of owner, remaining milliseconds and label. A free lock has no owner.
fn lease(row: &Row) -> Result<KeyState, Error> {
    let Some(owner) = row.try_get::<_, Option<&str>>(0)? else {
        return Ok(KeyState::Absent);
    };
    let left: Option<i64> = row.try_get(1)?;
    let left = left.map(|left| Duration::from_millis(left.max(0) as u64));
    Ok(KeyState::read(owner.as_bytes(), left, row.try_get(2)?))
}
