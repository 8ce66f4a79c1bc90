//! Tests whether PostgreSQL would grant a lock, by running a lock's statements and rolling them back.

use std::time::Duration;

use tokio_postgres::{Error, Row};

use super::errors::{self, fault};
use super::session::Session;
use super::statements::{EXTEND, GRANT, RELEASE, Sql};
use crate::proto::{Fault, FaultKind, OwnerToken, printable};

static OBSTACLES: Sql = Sql::new(include_str!("sql/obstacles.sql"), &[]);

/// A commit that has waited this long for a standby is stuck. It is a little less than the shortest
/// silence that ends a connection, so that a repeated check finds the commit of the first.
const STUCK_COMMIT: Duration = Duration::from_millis(900);

impl Session {
    /// Returns why a grant would fail, if it would. `key` is a name that no lock uses.
    ///
    /// # Errors
    /// The connection is unusable.
    pub(super) async fn dry_run(&self, key: &[u8]) -> Result<Option<Fault>, Fault> {
        // A role that may not read these views still gets the dry run.
        let seen = self.run_one(OBSTACLES.with(&[])).await?.unwrap_or_default();
        let seen = seen.first().map(Obstacles::read).transpose();
        let seen = seen.map_err(fault)?.unwrap_or_default();
        // Our commit would be stuck too, and its server process would outlive this connection.
        if let Some(waited) = seen.commit_wait.filter(|waited| *waited >= STUCK_COMMIT) {
            let detail = format!("a commit has waited for a synchronous standby for {waited:.1?}");
            return Ok(Some(errors::no_standby(detail)));
        }
        // A new name needs a new row, which a full disk refuses sooner than an update. And concurrent
        // checks do not wait for each other.
        let suffix = getrandom::u64().map_err(|_| FaultKind::Randomness)?;
        let key = [key, format!(":{suffix:x}").as_bytes()].concat();
        let (keys, owners) = (vec![&key[..]], vec![OwnerToken::new([0xff; 20])]);
        let (ttls, zeros) = (vec![60_000_i64], vec![0_i64]);
        let queries = [
            GRANT.with(&[&keys, &owners, &ttls, &zeros, &zeros]),
            EXTEND.with(&[&keys, &owners, &ttls, &zeros, &zeros]),
            RELEASE.with(&[&keys, &owners]),
        ];
        Ok(match self.run_and_undo(&queries).await? {
            Ok(results) if is_granted(&results) => None,
            Ok(_) => Some(Fault::new(
                FaultKind::NotSetUp,
                "quorumlock_lease discards new rows: remove the trigger or rule that does so",
            )),
            Err(why) => Some(match seen.table_lock {
                Some(lock) if why.kind() == FaultKind::Busy => Fault::new(FaultKind::Busy, lock),
                _ => why,
            }),
        })
    }
}

fn is_granted(results: &[Vec<Row>]) -> bool {
    let row = results.first().and_then(|rows| rows.first());
    row.is_some_and(|row| matches!(row.try_get::<_, Option<i64>>(0), Ok(Some(_))))
}

/// The row of `obstacles.sql`.
#[derive(Default)]
struct Obstacles {
    /// Describes a lock that blocks writes to the table.
    table_lock: Option<String>,
    commit_wait: Option<Duration>,
}

impl Obstacles {
    fn read(row: &Row) -> Result<Self, Error> {
        let owner = match row.try_get::<_, Option<i32>>("pid")? {
            Some(pid) => format!("process {pid}"),
            None => "a prepared transaction".to_owned(),
        };
        let behind: Option<&str> = row.try_get("behind")?;
        let describe = |mode| match behind.map(printable) {
            Some(others) => format!(
                "quorumlock_lease is locked: {owner} waits for its {mode}, behind process {others}"
            ),
            None => format!("quorumlock_lease is locked: {owner} holds its {mode}"),
        };
        let millis: Option<i64> = row.try_get("commit_wait")?;
        Ok(Obstacles {
            table_lock: row.try_get::<_, Option<&str>>("mode")?.map(describe),
            commit_wait: millis.map(|millis| Duration::from_millis(millis.max(0).unsigned_abs())),
        })
    }
}
