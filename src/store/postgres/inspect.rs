//! What `check` learns of a PostgreSQL server.

use std::time::Duration;

use tokio_postgres::{Error, Row};

use super::errors;
use super::session::Session;
use super::statements::Sql;
use crate::proto::{Fault, Finding, NodeReport, Severity, printable};

pub(super) static INSPECT: Sql = Sql::new(include_str!("sql/inspect.sql"), &[]);

impl Session {
    /// Reads the row of [`INSPECT`].
    pub(super) fn server_info(&self, row: &Row) -> Result<NodeReport, Error> {
        let uptime: i64 = row.try_get("uptime")?;
        let fault = match (row.try_get("is_allowed")?, row.try_get("is_read_only")?) {
            (false, _) => Some(errors::denied()),
            (true, true) => Some(errors::read_only()),
            (true, false) if lacks_standby(row)? => Some(errors::no_standby(
                "grants would wait for a synchronous standby",
            )),
            (true, false) => None,
        };
        let mut findings = table_findings(row, &printable(&self.table().schema))?;
        if fault.is_none() && !row.try_get("may_delete")? {
            findings.push(Finding::note(
                "this role may not delete old rows, so quorumlock_lease grows with each new lock name",
                self.table().grant_delete(),
            ));
        }
        findings.extend(failover_finding(row)?);
        if self.is_pooled() {
            findings.push(Finding::note(
                "a pooler or proxy is in between, so waiters poll and statements are not prepared",
                "if it keeps one server connection for each client, add pool_mode=session to the URL",
            ));
            findings.push(Finding::note(
                "if other queries fill the pooler's pool for a few seconds, held locks are lost",
                Fault::POOL_REMEDY,
            ));
        }
        Ok(NodeReport {
            product: Some("PostgreSQL".into()),
            version: Some(printable(row.try_get("version")?)),
            fsync: row.try_get("fsync")?,
            run_id: row.try_get("started")?,
            uptime: Some(Duration::from_secs(uptime.max(0).unsigned_abs())),
            fault,
            findings,
            ..NodeReport::default()
        })
    }
}

fn table_findings(row: &Row, schema: &str) -> Result<Vec<Finding>, Error> {
    let mut findings = Vec::new();
    if row.try_get("is_unlogged")? {
        findings.push(Finding::new(
            Severity::Critical,
            "quorumlock_lease is unlogged: a crash or a failover frees all locks",
            "ALTER TABLE quorumlock_lease SET LOGGED",
        ));
    }
    if let Some(others) = row.try_get::<_, Option<&str>>("other_schemas")? {
        findings.push(Finding::warning(
            format!(
                "this client uses quorumlock_lease in the schema {schema}, and there is another in {}: \
                 clients of different tables do not exclude each other",
                printable(others)
            ),
            "none if the other table belongs to another application; otherwise let all clients use one table, \
             with options=-csearch_path%3DSCHEMA in their URLs, and then drop the other",
        ));
    }
    if row.try_get("is_filtered")? {
        findings.push(Finding::warning(
            "a row-level security policy may hide rows of quorumlock_lease from this role: status and \
             list would miss those locks",
            "give the role a policy with USING (true)",
        ));
    }
    if let Some(roles) = row.try_get::<_, Option<&str>>("api_roles")? {
        findings.push(Finding::warning(
            format!(
                "the API roles {roles} have access to quorumlock_lease: their users can read owner \
                 tokens or free locks"
            ),
            format!("REVOKE ALL ON {schema}.quorumlock_lease FROM PUBLIC, {roles}"),
        ));
    }
    Ok(findings)
}

/// Whether commits wait for a synchronous standby while none is connected.
fn lacks_standby(row: &Row) -> Result<bool, Error> {
    Ok(row.try_get("waits_for_standbys")? && row.try_get::<_, i64>("senders")? == 0)
}

/// What weakens a failover although every grant is committed synchronously.
fn failover_finding(row: &Row) -> Result<Option<Finding>, Error> {
    let count = |column| row.try_get::<_, i64>(column);
    Ok(Some(match row.try_get("waits_for_standbys")? {
        false if count("standbys")? > 0 => Finding::warning(
            "replication is asynchronous: a standby that is promoted may lack the last grants, and \
             grant those locks again",
            "none if you accept a second holder after a failover; otherwise name two standbys in \
             synchronous_standby_names, and promote only the one that is ahead. All applications' commits then \
             wait for a standby, unless their synchronous_commit is local",
        ),
        true if lacks_standby(row)? => Finding::new(
            Severity::Critical,
            "synchronous_standby_names is set and no standby is connected: grants wait for one",
            Fault::NO_STANDBY_REMEDY,
        ),
        true if count("lagging")? > 0 => Finding::note(
            "some standbys are not synchronous, and may lack the last grants",
            "promote only a synchronous standby",
        ),
        _ => return Ok(None),
    }))
}
