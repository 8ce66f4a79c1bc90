//! What operators ask.

use std::time::Duration;

use tokio_postgres::types::ToSql;
use tokio_postgres::{Error, Row};

use super::errors::{self, fault};
use super::session::Session;
use crate::node::questions::printable;
use crate::node::{Answer, Fault, KeyState, Question, Reply, Server};

const READ: &str = "
    SELECT left(lease.owner, 41), CASE WHEN isfinite(until)
           THEN (extract(epoch FROM until - clock_timestamp()) * 1000)::bigint END, label
    FROM unnest($1::bytea[]) WITH ORDINALITY AS asked (name, place)
         LEFT JOIN quorumlock_lease AS lease
                ON lease.id = sha256(asked.name) AND until > clock_timestamp()
    ORDER BY place";

const NAMES: &str = "
    SELECT name FROM quorumlock_lease
    WHERE substr(name, 1, length($1::bytea)) = $1 AND until > clock_timestamp()
    ORDER BY name LIMIT 10001";

const FREE: &str = "
    WITH held AS MATERIALIZED (
        SELECT id, owner, until, label FROM quorumlock_lease
        WHERE id = sha256($1) AND until > clock_timestamp() FOR UPDATE
    ), freed AS (
        UPDATE quorumlock_lease AS lease SET until = 'epoch', wanted = false
        FROM held WHERE lease.id = held.id
    )
    SELECT left(owner, 41), CASE WHEN isfinite(until)
           THEN (extract(epoch FROM until - clock_timestamp()) * 1000)::bigint END, label
    FROM held";

const LABEL: &str = "
    UPDATE quorumlock_lease
    SET label = nullif($3, ''), until = coalesce(clock_timestamp() + $4 * interval '1 ms', until)
    WHERE id = sha256($1) AND owner = $2 AND until > clock_timestamp()
    RETURNING set_config('synchronous_commit', 'on', true)";

const LOOK: &str = "
    SELECT has_table_privilege('quorumlock_lease', 'SELECT')
           AND has_table_privilege('quorumlock_lease', 'INSERT')
           AND has_table_privilege('quorumlock_lease', 'UPDATE'),
           current_setting('server_version'), current_setting('fsync'),
           extract(epoch FROM pg_postmaster_start_time())::text,
           floor(extract(epoch FROM clock_timestamp() - pg_postmaster_start_time()))::bigint,
           current_setting('transaction_read_only')::boolean";

impl Session {
    /// Answers an operator.
    ///
    /// # Errors
    /// The connection is of no use any more.
    pub(super) async fn answer(&self, question: &Question) -> Result<Reply, Fault> {
        let answer = match self.ask(question).await {
            Ok(answer) => answer.ok_or_else(errors::denied),
            Err(error) if error.as_db_error().is_none() => return Err(fault(error)),
            Err(error) => Err(fault(error)),
        };
        if let (Question::Free(key), Ok(_)) = (question, &answer) {
            self.tell(&[&key[..]]).await?;
        }
        Ok(Reply::Answer(Box::new(answer)))
    }

    /// Nothing where the user lacks a permission.
    async fn ask(&self, question: &Question) -> Result<Option<Answer>, Error> {
        let client = &self.client;
        Ok(Some(match question {
            Question::Read(keys) => {
                let rows = client.query(READ, &[keys]).await?;
                Answer::Keys(rows.iter().map(lease).collect::<Result<_, _>>()?)
            }
            Question::Names { start, .. } => {
                let rows = client.query(NAMES, &[start]).await?;
                let names = rows.iter().map(|row| row.try_get(0));
                Answer::Names {
                    names: names.collect::<Result<_, _>>()?,
                    next: None,
                }
            }
            Question::Free(key) => {
                let row = client.query_opt(FREE, &[key]).await?;
                let lease = row.as_ref().map_or(Ok(KeyState::Absent), lease);
                Answer::Keys(vec![lease?])
            }
            Question::Label {
                locks,
                text,
                lasts,
                leave,
            } => {
                let lasts = leave.then_some(lasts.as_millis() as f64);
                let mut done = true;
                for (key, owner) in locks.iter() {
                    let values: [&(dyn ToSql + Sync); 4] = [&&**key, owner, text, &lasts];
                    done &= client.execute(LABEL, &values).await? > 0;
                }
                Answer::Done(done)
            }
            Question::Look(_) => {
                let row = client.query_one(LOOK, &[]).await?;
                if !row.try_get::<_, bool>(0)? {
                    return Ok(None);
                }
                let uptime: i64 = row.try_get(4)?;
                Answer::Server(Box::new(Server {
                    product: Some("PostgreSQL".into()),
                    version: Some(printable(row.try_get(1)?)),
                    fsync: row.try_get(2)?,
                    run_id: row.try_get(3)?,
                    uptime: Some(Duration::from_secs(uptime.max(0) as u64)),
                    fault: row.try_get::<_, bool>(5)?.then(errors::read_only),
                    // Nothing was written: the disk may be full.
                    tried: false,
                    ..Server::default()
                }))
            }
            Question::Time => {
                let row = client.query_one(&self.statements.time, &[]).await?;
                let micros: i64 = row.try_get(0)?;
                Answer::Time(Some(Duration::from_micros(micros.unsigned_abs())))
            }
        }))
    }
}

/// Reads owner, milliseconds left if it ends, and label. Without an owner nobody has it.
fn lease(row: &Row) -> Result<KeyState, Error> {
    let Some(owner) = row.try_get::<_, Option<&str>>(0)? else {
        return Ok(KeyState::Absent);
    };
    let left: Option<i64> = row.try_get(1)?;
    let left = left.map(|left| Duration::from_millis(left.max(0) as u64));
    Ok(KeyState::read(owner.as_bytes(), left, row.try_get(2)?))
}
