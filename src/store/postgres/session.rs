//! One connection to PostgreSQL, and the transactions that run on it.
//!
//! Every statement runs in a transaction of its own, and every setting is local to that
//! transaction. So nothing is left on a server connection that a pooler lends to the application
//! next. Only a direct connection keeps state: prepared statements, `LISTEN`, and the advisory
//! lock of a client that has queued.

use std::cell::{Cell, OnceCell};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::{join, join_all, join3};
use tokio_postgres::error::{Severity, SqlState};
use tokio_postgres::{Client, Error, Row, SimpleQueryMessage, SimpleQueryStream, Statement};

use super::address::{Address, PoolMode};
use super::errors::{self, fault};
use super::notifications;
use super::places::Places;
use super::pooler;
use super::statements::{PREPARED, Query, Sql};
use super::stream::Connection;
use super::sweep::Sweeper;
use super::table::Table;
use crate::proto::{Fault, FaultKind, NodeIdentity};
use crate::store::Notifier;

/// Opens a transaction. The statements rely on seeing the newest version of a row that they have waited for, which
/// stricter isolation levels answer with an error.
const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED";

/// The settings of every transaction.
///
/// - The statements only look rows up by key. Statistics of a small table would suggest scans, and the cost
///   of a plan without them would turn JIT compilation on.
/// - A client that vanishes before its `COMMIT` must not keep rows locked.
pub(super) const SETTINGS: &str = "SET LOCAL plan_cache_mode = force_generic_plan;\
    SET LOCAL enable_seqscan = off;\
    SET LOCAL enable_hashjoin = off;\
    SET LOCAL enable_mergejoin = off;\
    SET LOCAL jit = off;\
    SET LOCAL idle_in_transaction_session_timeout = 5000";

/// The server's time in seconds, its start, the process that answers, and the table. This is planned anew for each
/// batch, so the start is only encoded: converting it to a number would add a tenth to the time that this takes.
const IDENTIFY: &str = "SELECT extract(epoch FROM clock_timestamp()), \
    encode(timestamptz_send(pg_postmaster_start_time()), 'hex'), pg_backend_pid(), \
    to_regclass('quorumlock_lease')::oid";

/// Keeps an idle connection open. The setting exists since PostgreSQL 14.
const NO_IDLE_TIMEOUT: &str =
    "SELECT set_config(name, '0', false) FROM pg_settings WHERE name = 'idle_session_timeout'";

/// How long a statement waits for a row that another transaction has locked.
pub(super) const LOCK_TIMEOUT: Duration = Duration::from_millis(50);

/// The lock timeout when requests are repeated one by one, so that many locked rows add up to little.
pub(super) const RETRY_LOCK_TIMEOUT: Duration = Duration::from_millis(10);

pub(crate) struct Session {
    client: Client,
    /// Whether this connection has won among those that were tried at once. Dropping the sender closes it.
    is_chosen: Arc<tokio::sync::watch::Sender<bool>>,
    table: Table,
    /// When the server started, as [`IDENTIFY`] encodes it.
    encoded_start: String,
    /// `None` behind a pooler.
    direct: Option<Direct>,
    /// When the session began, if the server has taken no writes since.
    pub(super) read_only_since: Option<Instant>,
    pub(super) places: Places,
    pub(super) sweeper: Sweeper,
}

/// The state of a connection that has its server process to itself.
struct Direct {
    pid: i32,
    /// In the order of [`PREPARED`]. Each is prepared beside its first run, to save a round trip.
    prepared: [OnceCell<Statement>; PREPARED.len()],
    is_listening: bool,
    /// Session-level commands that go out with the next transactions, for the same reason.
    pending: Cell<Vec<String>>,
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
    ///
    /// # Errors
    /// The server cannot serve locks: it is a standby, is read-only although `needs_writable` is
    /// set, or lacks the table.
    pub(super) async fn open(
        client: Client,
        connection: Connection,
        address: &Address,
        needs_writable: bool,
        notifier: &Notifier,
    ) -> Result<(Session, NodeIdentity), Fault> {
        let is_chosen = notifications::spawn(connection, notifier.clone());
        notifier.logged_in();
        let row = client
            .query_typed_one(include_str!("sql/describe.sql"), &[])
            .await;
        let row = row.map_err(fault)?;
        if row.try_get("is_standby").map_err(fault)? {
            let detail = "a standby: locks need the primary";
            return Err(Fault::new(FaultKind::NotServing, detail));
        }
        let is_read_only: bool = row.try_get("is_read_only").map_err(fault)?;
        if needs_writable && is_read_only {
            return Err(errors::read_only());
        }
        let table = Table::read(&row)?;
        let started: i64 = row.try_get("started").map_err(fault)?;
        let now: i64 = row.try_get("now").map_err(fault)?;
        let pid = row.try_get("pid").map_err(fault)?;
        let is_direct = match address.pool_mode {
            Some(mode) => mode == PoolMode::Session,
            None => pooler::announced_pid(&client).await == Some(pid),
        };
        let direct = is_direct.then(|| Direct {
            pid,
            prepared: Default::default(),
            is_listening: false,
            pending: Cell::new(vec![NO_IDLE_TIMEOUT.to_owned()]),
        });
        let since = Duration::from_micros(started.unsigned_abs());
        let age = Duration::from_micros(now.unsigned_abs()).saturating_sub(since);
        let identity = NodeIdentity {
            // Another server, or another process, has another clock.
            run_id: Some(started.to_string().into()),
            since,
            data_age: age,
            founded: age,
            is_pooled: !is_direct,
            ..NodeIdentity::default()
        };
        let session = Session {
            client,
            is_chosen: Arc::new(is_chosen),
            table,
            encoded_start: row.try_get("encoded_start").map_err(fault)?,
            direct,
            read_only_since: is_read_only.then(Instant::now),
            places: Places::default(),
            sweeper: Sweeper::new(row.try_get("may_delete").map_err(fault)?, notifier.clone()),
        };
        Ok((session, identity))
    }

    /// From now on the end of this connection is reported to the driver.
    pub(super) fn report_end(&mut self) {
        self.is_chosen.send_replace(true);
    }

    pub(super) fn table(&self) -> &Table {
        &self.table
    }

    pub(super) fn is_pooled(&self) -> bool {
        self.direct.is_none()
    }

    /// Subscribes to releases with the next [`Session::run`]. Returns `false` behind a pooler,
    /// where the subscription would stay
    /// on a connection of the pool, and its notifications would go to other clients.
    pub(super) fn listen(&mut self) -> bool {
        if let Some(direct) = self.direct.as_mut().filter(|it| !it.is_listening) {
            direct
                .pending
                .get_mut()
                .push("LISTEN quorumlock".to_owned());
            direct.is_listening = true;
        }
        self.direct.is_some()
    }

    /// Subscribes a direct connection to a further channel with the next [`Session::run`].
    pub(super) fn listen_on(&mut self, channel: &str) {
        if let Some(direct) = &mut self.direct {
            direct.pending.get_mut().push(format!("LISTEN {channel}"));
        }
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
        let begin = self.begin(lock_timeout);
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
        let (setup, identity, rest) =
            join3(self.set_up(), self.client.simple_query(&first), rest).await;
        setup.map_err(fault)?;
        let time = self.check_identity(&identity.map_err(fault)?)?;
        let mut results = Vec::with_capacity(queries.len());
        for (rows, commit) in rest.map_err(fault)? {
            let is_last = results.len() + 1 == queries.len();
            results.push(match (rows, commit) {
                (Err(error), _) | (_, Err(error)) if self.is_ended_by(&error) => {
                    return Err(fault(error));
                }
                // The next transaction was not opened, so its statement ran without our settings.
                (_, Err(error)) if !is_last => return Err(fault(error)),
                (rows, commit) => rows.and_then(|rows| commit.map(|()| rows)).map_err(fault),
            });
        }
        for rows in results.iter().flatten() {
            self.sweeper.count(rows);
        }
        Ok(Committed { time, results })
    }

    /// Queues a message ahead of all later ones. Returns its future reply, and a value that keeps the connection open
    /// for it. A server logs an error if its client hangs up before a reply, and a pooler discards the server connection.
    pub(super) async fn send_unawaited(
        &self,
        text: &str,
    ) -> Result<(SimpleQueryStream, impl Send + use<>), Error> {
        let reply = self.client.simple_query_raw(text).await?;
        Ok((reply, Arc::clone(&self.is_chosen)))
    }

    /// Runs one query in a transaction.
    ///
    /// # Errors
    /// The connection is unusable.
    pub(super) async fn run_one(&self, query: Query<'_>) -> Result<Rows, Fault> {
        let mut committed = self.run(&[query], LOCK_TIMEOUT).await?;
        committed.results.pop().ok_or_else(errors::unreadable)
    }

    /// Runs the queries in one transaction, undoes their changes, and commits.
    ///
    /// The undone changes are in the write-ahead log, so the commit waits for the disk and for
    /// synchronous standbys like that of a grant. Returns the rows of each query, or the first fault.
    ///
    /// # Errors
    /// The connection is unusable.
    pub(super) async fn run_and_undo(
        &self,
        queries: &[Query<'_>],
    ) -> Result<Result<Vec<Vec<Row>>, Fault>, Fault> {
        let begin = self.begin(LOCK_TIMEOUT) + ";SET LOCAL synchronous_commit = on;SAVEPOINT undo";
        let (begun, results, committed) = join3(
            self.client.batch_execute(&begin),
            join_all(queries.iter().map(|query| self.query(query))),
            self.client.batch_execute("ROLLBACK TO undo;COMMIT"),
        )
        .await;
        begun.and(committed).map_err(fault)?;
        Ok(results.into_iter().collect::<Result<_, _>>().map_err(fault))
    }

    /// The commands that open a transaction.
    fn begin(&self, lock_timeout: Duration) -> String {
        let begin = format!(
            "{BEGIN};{SETTINGS};SET LOCAL lock_timeout = {}",
            lock_timeout.as_millis()
        );
        match self.is_pooled() {
            // Other clients of the pool may have left any search path behind, as pg_dump does.
            true => format!("{begin};SET LOCAL search_path = {}", self.table.schema),
            false => begin,
        }
    }

    async fn set_up(&self) -> Result<(), Error> {
        match self.direct.as_ref().map(|direct| direct.pending.take()) {
            Some(commands) if !commands.is_empty() => {
                self.client.batch_execute(&commands.join(";")).await
            }
            _ => Ok(()),
        }
    }

    async fn query(&self, Query { sql, values }: &Query<'_>) -> Result<Vec<Row>, Error> {
        let slot = self.slot(sql);
        if let Some(statement) = slot.and_then(OnceCell::get) {
            return self.client.query(statement, values).await;
        }
        let prepare = async {
            if let Some(slot) = slot {
                let _ = slot.set(self.client.prepare_typed(sql.text, sql.types).await?);
            }
            Ok(())
        };
        let typed: Vec<_> = values
            .iter()
            .copied()
            .zip(sql.types.iter().cloned())
            .collect();
        // Preparing goes first. If it failed after the query, `COMMIT` would roll back in silence.
        let (prepared, rows) = join(prepare, self.client.query_typed(sql.text, &typed)).await;
        prepared.and(rows)
    }

    /// Where the prepared form of a statement is kept, if it is to be prepared.
    fn slot(&self, sql: &Sql) -> Option<&OnceCell<Statement>> {
        let index = PREPARED.iter().position(|it| std::ptr::eq(*it, sql))?;
        Some(&self.direct.as_ref()?.prepared[index])
    }

    /// Reads the reply to [`IDENTIFY`], and returns the server's time.
    ///
    /// # Errors
    /// Another server has answered. A pooler keeps its clients connected during a restart or a
    /// failover, but the engine has to learn of the new server's clock. Or the table's name now
    /// leads to another table, where new clients take their locks.
    fn check_identity(&self, reply: &[SimpleQueryMessage]) -> Result<Duration, Fault> {
        let identity = reply.iter().find_map(|message| {
            let SimpleQueryMessage::Row(row) = message else {
                return None;
            };
            let column = |index: usize| row.try_get(index).ok().flatten();
            let time = Duration::try_from_secs_f64(column(0)?.parse().ok()?).ok()?;
            let table = column(3).and_then(|oid| oid.parse().ok());
            Some((time, column(1)?, column(2)?.parse().ok()?, table))
        });
        let (time, started, pid, table): (_, &str, i32, Option<u32>) =
            identity.ok_or_else(errors::unreadable)?;
        if started != self.encoded_start || self.direct.as_ref().is_some_and(|it| it.pid != pid) {
            let detail = "the connection now leads to another server";
            return Err(Fault::new(FaultKind::ConnectionLost, detail));
        }
        if table != Some(self.table.oid) {
            let detail = "the table quorumlock_lease was moved or replaced";
            return Err(Fault::new(FaultKind::ConnectionLost, detail));
        }
        Ok(time)
    }

    /// Whether an error concerns the connection and not just one statement. After a failover the
    /// old primary refuses writes, and a new connection may lead to the new one.
    fn is_ended_by(&self, error: &Error) -> bool {
        error.as_db_error().is_none_or(|error| {
            *error.code() == SqlState::READ_ONLY_SQL_TRANSACTION && self.ends_at_a_refused_write()
                || error.parsed_severity() == Some(Severity::Fatal)
        })
    }
}
