//! One connection to PostgreSQL, and the transactions that run on it.
//!
//! Every statement runs in a transaction of its own, and every setting is local to that
//! transaction. So nothing is left on a server connection that a pooler lends to the application
//! next. Only a direct connection keeps state: prepared statements and `LISTEN`.

use std::time::Duration;

use futures::future::{join, join_all, try_join_all};
use tokio_postgres::error::{Severity, SqlState};
use tokio_postgres::{Client, Error, Row, SimpleQueryMessage, Statement};

use super::errors::{self, fault};
use super::pooler;
use super::statements::{PREPARED, Query, Sql};
use crate::proto::{Fault, FaultKind, NodeIdentity};

/// Opens a transaction.
///
/// - The statements rely on seeing the newest version of a row that they have waited for, which
///   stricter isolation levels answer with an error.
/// - They only look rows up by key. Statistics of a small table would suggest scans, and the cost
///   of a plan without them would turn JIT compilation on.
/// - A client that vanishes before its `COMMIT` must not keep rows locked.
const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED;\
    SET LOCAL plan_cache_mode = force_generic_plan;\
    SET LOCAL enable_seqscan = off;\
    SET LOCAL enable_hashjoin = off;\
    SET LOCAL enable_mergejoin = off;\
    SET LOCAL jit = off;\
    SET LOCAL idle_in_transaction_session_timeout = 5000;\
    SET LOCAL lock_timeout = ";

/// The server's time in seconds, its start in microseconds, and the process that answers.
const IDENTIFY: &str = "SELECT extract(epoch FROM clock_timestamp()), \
    floor(extract(epoch FROM pg_postmaster_start_time()) * 1000000)::bigint, pg_backend_pid()";

/// Keeps an idle connection open. The setting exists since PostgreSQL 14.
const NO_IDLE_TIMEOUT: &str =
    "SELECT set_config(name, '0', false) FROM pg_settings WHERE name = 'idle_session_timeout'";

/// How long a statement waits for a row that another transaction has locked.
pub(super) const LOCK_TIMEOUT: Duration = Duration::from_millis(50);

pub(crate) struct Session {
    client: Client,
    /// When the server started, in microseconds since 1970.
    started: i64,
    /// `None` behind a pooler.
    direct: Option<Direct>,
}

/// The state of a connection that has its server process to itself.
struct Direct {
    pid: i32,
    /// In the order of [`PREPARED`].
    prepared: Vec<Statement>,
    is_listening: bool,
}

/// The rows of one statement, or why its transaction was rolled back.
pub(super) type Rows = Result<Vec<Row>, Fault>;

/// The outcome of [`Session::run`].
pub(super) struct Committed {
    /// The server's time before the first statement, since 1970.
    pub(super) time: Duration,
    /// One entry for each query, in their order.
    pub(super) results: Vec<Rows>,
}

impl Session {
    /// Makes a new connection ready for locks.
    pub(super) async fn begin(client: Client) -> Result<(Session, NodeIdentity), Fault> {
        let row = client
            .query_typed_one(include_str!("sql/describe.sql"), &[])
            .await;
        let row = row.map_err(fault)?;
        if row.try_get(0).map_err(fault)? {
            let detail = "a standby: locks need the primary";
            return Err(Fault::new(FaultKind::NotServing, detail));
        }
        if !row.try_get::<_, bool>(4).map_err(fault)? {
            return Err(errors::no_table());
        }
        let started: i64 = row.try_get(1).map_err(fault)?;
        let now: i64 = row.try_get(2).map_err(fault)?;
        let pid = row.try_get(3).map_err(fault)?;
        let direct = match pooler::announced_pid(&client).await == Some(pid) {
            true => Some(Direct::prepare(&client, pid).await.map_err(fault)?),
            false => None,
        };
        let since = Duration::from_micros(started.unsigned_abs());
        let age = Duration::from_micros(now.unsigned_abs()).saturating_sub(since);
        let identity = NodeIdentity {
            // Another server, or another process, has another clock.
            run_id: Some(started.to_string().into()),
            since,
            data_age: age,
            founded: age,
            ..NodeIdentity::default()
        };
        let session = Session {
            client,
            started,
            direct,
        };
        Ok((session, identity))
    }

    /// Subscribes to releases. Returns `false` behind a pooler, where the subscription would stay
    /// on a connection of the pool, and its notifications would go to other clients.
    pub(super) async fn listen(&mut self) -> Result<bool, Fault> {
        let Some(direct) = &mut self.direct else {
            return Ok(false);
        };
        if !direct.is_listening {
            let listen = self.client.batch_execute("LISTEN quorumlock").await;
            listen.map_err(fault)?;
            direct.is_listening = true;
        }
        Ok(true)
    }

    /// Runs each query in a transaction of its own, all in one round trip.
    ///
    /// One message commits a transaction and opens the next. So a pooler never sees the connection
    /// idle before the end, and cannot lend it out while replies are still to come.
    ///
    /// # Errors
    /// The connection is unusable, and it is unknown which transactions were committed.
    pub(super) async fn run(
        &self,
        queries: &[Query<'_>],
        lock_timeout: Duration,
    ) -> Result<Committed, Fault> {
        let begin = format!("{BEGIN}{}", lock_timeout.as_millis());
        let (first, next) = (format!("{begin};{IDENTIFY}"), format!("COMMIT;{begin}"));
        // tokio-postgres sends a request when its future is first polled, and `join` polls in order.
        let transactions = queries.iter().enumerate().map(|(index, query)| {
            let is_last = index + 1 == queries.len();
            let commit = if is_last { "COMMIT" } else { &next };
            join(self.query(query), self.client.batch_execute(commit))
        });
        let rest = async {
            match queries.is_empty() {
                true => self
                    .client
                    .batch_execute("COMMIT")
                    .await
                    .map(|()| Vec::new()),
                false => Ok(join_all(transactions).await),
            }
        };
        let (identity, rest) = join(self.client.simple_query(&first), rest).await;
        let time = self.check_identity(&identity.map_err(fault)?)?;
        let mut results = Vec::with_capacity(queries.len());
        for (rows, commit) in rest.map_err(fault)? {
            let is_last = results.len() + 1 == queries.len();
            results.push(match (rows, commit) {
                (Err(error), _) | (_, Err(error)) if ends_connection(&error) => {
                    return Err(fault(error));
                }
                // The next transaction was not opened, so its statement ran without our settings.
                (_, Err(error)) if !is_last => return Err(fault(error)),
                (rows, commit) => rows.and_then(|rows| commit.map(|()| rows)).map_err(fault),
            });
        }
        Ok(Committed { time, results })
    }

    /// Runs one query in a transaction.
    ///
    /// # Errors
    /// The connection is unusable.
    pub(super) async fn run_one(&self, query: Query<'_>) -> Result<Rows, Fault> {
        let mut committed = self.run(&[query], LOCK_TIMEOUT).await?;
        committed.results.pop().ok_or_else(errors::unreadable)
    }

    async fn query(&self, query: &Query<'_>) -> Result<Vec<Row>, Error> {
        if let Some(statement) = self.prepared(query.sql) {
            return self.client.query(statement, &query.values).await;
        }
        let values = query.values.iter().copied();
        let typed: Vec<_> = values.zip(query.sql.types.iter().cloned()).collect();
        self.client.query_typed(query.sql.text, &typed).await
    }

    fn prepared(&self, sql: &Sql) -> Option<&Statement> {
        let index = PREPARED.iter().position(|it| std::ptr::eq(*it, sql))?;
        self.direct.as_ref()?.prepared.get(index)
    }

    /// Reads the reply to [`IDENTIFY`], and returns the server's time.
    ///
    /// # Errors
    /// Another server has answered. A pooler keeps its clients connected during a restart or a
    /// failover, but the engine has to learn of the new server's clock.
    fn check_identity(&self, reply: &[SimpleQueryMessage]) -> Result<Duration, Fault> {
        let identity = reply.iter().find_map(|message| {
            let SimpleQueryMessage::Row(row) = message else {
                return None;
            };
            let column = |index: usize| row.try_get(index).ok().flatten();
            let time = Duration::try_from_secs_f64(column(0)?.parse().ok()?).ok()?;
            Some((time, column(1)?.parse().ok()?, column(2)?.parse().ok()?))
        });
        let (time, started, pid): (_, i64, i32) = identity.ok_or_else(errors::unreadable)?;
        if started != self.started || self.direct.as_ref().is_some_and(|it| it.pid != pid) {
            let detail = "the connection now leads to another server";
            return Err(Fault::new(FaultKind::ConnectionLost, detail));
        }
        Ok(time)
    }
}

impl Direct {
    async fn prepare(client: &Client, pid: i32) -> Result<Direct, Error> {
        let prepare = |sql: &&'static Sql| client.prepare_typed(sql.text, sql.types);
        let commit = format!("{NO_IDLE_TIMEOUT};COMMIT");
        let ((), prepared, ()) = tokio::try_join!(
            // The first error is the cause. Later ones only say that the transaction is aborted.
            biased;
            // While the table is locked, every attempt to connect would otherwise leave a waiting
            // process on the server.
            client.batch_execute("BEGIN; SET LOCAL lock_timeout = '1s'"),
            try_join_all(PREPARED.iter().map(prepare)),
            client.batch_execute(&commit),
        )?;
        Ok(Direct {
            pid,
            prepared,
            is_listening: false,
        })
    }
}

/// Whether an error concerns the connection and not just one statement. After a failover the
/// old primary refuses writes, and a new connection may lead to the new one.
fn ends_connection(error: &Error) -> bool {
    error.as_db_error().is_none_or(|error| {
        *error.code() == SqlState::READ_ONLY_SQL_TRANSACTION
            || error.parsed_severity() == Some(Severity::Fatal)
    })
}
