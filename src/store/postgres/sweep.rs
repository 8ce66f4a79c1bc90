//! Deletes old rows, in proportion to the rows that a connection creates (P26).
//!
//! A *sweep* is one run of `sql/sweep.sql`, which pays in advance for a number of new rows. For each of them it samples
//! two rows and may delete a little more than one. So the table shrinks whenever over half of its rows are old, whichever
//! clients have created them. A connection's first new row starts a small sweep, because a command creates no second
//! one. Later sweeps grow, so that a busy service plans the statement rarely.
//!
//! A sweep follows a batch on the same connection, and the batch's replies do not wait for it. It is a single message,
//! and so a single transaction that the server ends even if the client does not.

use std::cell::Cell;

use futures::TryStreamExt;
use tokio::sync::oneshot;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Row, SimpleQueryMessage};

use super::errors::fault;
use super::session::{LOCK_TIMEOUT, SETTINGS, Session};
use crate::proto::{Fault, FaultKind, Notice};
use crate::store::Notifier;
use crate::store::worker::spawn_socket_task;

/// For how many new rows the first sweep of a connection pays, and the later ones at most. A batch that has created
/// more rows than that pays for all of them at once.
const FIRST_SWEEP: usize = 8;
const LARGEST_SWEEP: usize = 256;

/// After this many timeouts in a row, the sweeps count as too slow. A single one may come from a checkpoint.
const MAX_TIMEOUTS: u32 = 3;

/// When a connection sweeps, and how much.
#[derive(Default)]
struct Account {
    created: Cell<usize>,
    paid: usize,
}

impl Account {
    /// The number of rows for which a sweep must pay now, if one is due.
    fn take_due(&mut self) -> Option<usize> {
        let unpaid = self.created.get().saturating_sub(self.paid);
        let rows = unpaid.max(self.paid.clamp(FIRST_SWEEP, LARGEST_SWEEP));
        (unpaid > 0).then(|| {
            self.paid += rows;
            rows
        })
    }
}

/// What a connection's sweeps have met so far.
#[derive(Clone, Copy)]
struct Health {
    /// While the role may not delete, a sweep only asks whether it may by now, so that the server logs no errors.
    may_delete: bool,
    /// How many of the latest sweeps have run out of time.
    timeouts: u32,
}

impl Health {
    fn new(may_delete: bool) -> Self {
        Health {
            may_delete,
            timeouts: 0,
        }
    }

    /// Notes a failed sweep. Returns the fault to report, unless the failure only postpones the deletion.
    fn on_failure(&mut self, why: Fault) -> Option<Fault> {
        if why.kind() != FaultKind::Busy {
            return (why.kind() == FaultKind::ServerError).then_some(why);
        }
        self.timeouts = self.timeouts.saturating_add(1);
        (self.timeouts >= MAX_TIMEOUTS).then(|| {
            why.with_detail(format!(
                "deletions keep exceeding {LOCK_TIMEOUT:?}: look for slow triggers on the table, or a slow disk"
            ))
        })
    }
}

/// The sweeps of one connection.
pub(super) struct Sweeper {
    account: Account,
    health: Health,
    /// Receives the new `health` when the latest sweep ends.
    running: Option<oneshot::Receiver<Health>>,
    notifier: Notifier,
}

impl Sweeper {
    pub(super) fn new(may_delete: bool, notifier: Notifier) -> Self {
        Sweeper {
            account: Account::default(),
            health: Health::new(may_delete),
            running: None,
            notifier,
        }
    }

    /// Counts the rows that a statement has created. Each statement that inserts ends with the column `is_new`.
    pub(super) fn count(&self, rows: &[Row]) {
        let is_new = |row: &&Row| {
            let last = row.columns().last();
            last.is_some_and(|column| column.name() == "is_new")
                && matches!(row.try_get(row.len() - 1), Ok(true))
        };
        let created = &self.account.created;
        created.set(created.get() + rows.iter().filter(is_new).count());
    }

    /// Waits for the end of the latest sweep.
    pub(super) async fn finish(&mut self) {
        if let Some(running) = self.running.take() {
            self.health = running.await.unwrap_or(self.health);
        }
    }
}

impl Session {
    /// Sends a sweep if one is due, without waiting for its result.
    pub(super) async fn start_sweep(&mut self) {
        let Some(rows) = self.sweeper.account.take_due() else {
            return;
        };
        // The server has answered a later batch, so this takes no time.
        self.sweeper.finish().await;
        let statement = if self.sweeper.health.may_delete {
            self.sweep_statement(rows)
        } else {
            self.report_no_delete();
            format!("SELECT has_table_privilege({}, 'DELETE')", self.table().oid)
        };
        // A broken connection is reported by its own task.
        let Ok((reply, connection)) = self.send_unawaited(&statement).await else {
            return;
        };
        let (ended, running) = oneshot::channel();
        self.sweeper.running = Some(running);
        let (mut health, notifier) = (self.sweeper.health, self.sweeper.notifier.clone());
        spawn_socket_task(async move {
            match reply.try_collect::<Vec<_>>().await {
                Ok(messages) => health = Health::new(!messages.iter().any(is_false)),
                Err(error) if error.code() == Some(&SqlState::INSUFFICIENT_PRIVILEGE) => {
                    health = Health::new(false);
                }
                Err(error) => {
                    if let Some(why) = health.on_failure(fault(error)) {
                        notifier.notice(Notice::KeepsOldRows(why));
                    }
                }
            }
            let _ = ended.send(health);
            drop(connection);
        });
    }

    fn report_no_delete(&self) {
        let why = Fault::new(
            FaultKind::Permission,
            format!("run {}", self.table().grant_delete()),
        );
        self.sweeper.notifier.notice(Notice::KeepsOldRows(why));
    }

    /// The settings and the statement of a sweep that pays for `rows` new rows.
    ///
    /// The time limit bounds the delay of the next batch. It also ends the sweep before another client's grant has given
    /// up waiting for one of its rows. With poor statistics, the planner might read and sort a whole range of ids to find
    /// the first few.
    fn sweep_statement(&self, rows: usize) -> String {
        let delete = format!(
            include_str!("sql/sweep.sql"),
            seed = getrandom::u32().unwrap_or(0),
            samples = 2 * rows,
            most = rows + rows / 4,
            client = self.places.client,
        );
        format!(
            "SET LOCAL transaction_isolation = 'read committed';{SETTINGS};SET LOCAL search_path = {};\
             SET LOCAL enable_sort = off;SET LOCAL synchronous_commit = off;SET LOCAL statement_timeout = {};\n{delete}",
            self.table().schema,
            LOCK_TIMEOUT.as_millis(),
        )
    }
}

fn is_false(message: &SimpleQueryMessage) -> bool {
    matches!(message, SimpleQueryMessage::Row(row) if matches!(row.try_get(0), Ok(Some("f"))))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The sweeps of a connection whose batches create so many rows.
    fn sweeps(batches: impl IntoIterator<Item = usize>) -> Vec<usize> {
        let mut account = Account::default();
        let after_batch = |rows| {
            *account.created.get_mut() += rows;
            account.take_due()
        };
        batches.into_iter().filter_map(after_batch).collect()
    }

    #[test]
    fn only_repeated_timeouts_are_reported() {
        use FaultKind::{Busy, ConnectionLost, ServerError};
        let mut health = Health::new(true);
        let failures = [Busy, ConnectionLost, ServerError, Busy, Busy, Busy];
        let reported = failures.map(|kind| health.on_failure(kind.into()).is_some());
        assert_eq!(reported, [false, false, true, false, true, true]);
    }

    #[test]
    fn sweeps_pay_for_every_new_row_in_advance() {
        assert_eq!(sweeps([0; 100]), [0; 0]);
        assert_eq!(sweeps([1, 0, 2]), [8]);
        assert_eq!(sweeps([1; 1000]), [8, 8, 16, 32, 64, 128, 256, 256, 256]);
        assert_eq!(sweeps([300, 0, 1]), [300, 256]);
    }
}
