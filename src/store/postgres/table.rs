//! The table that a connection's `search_path` leads to.

use tokio_postgres::Row;

use super::errors::{self, fault};
use crate::proto::{Fault, FaultKind, printable};

pub(super) struct Table {
    pub(super) oid: u32,
    database: String,
    /// Quoted by the server where necessary, so that it can stand in SQL.
    pub(super) schema: String,
    /// The connection's role, quoted in the same way.
    role: String,
}

impl Table {
    /// Reads the row of `describe.sql`.
    ///
    /// # Errors
    /// The role finds no table, or sees none of its rows.
    pub(super) fn read(row: &Row) -> Result<Table, Fault> {
        let Some(oid) = row.try_get("table_oid").map_err(fault)? else {
            let Some(schema) = row.try_get("elsewhere").map_err(fault)? else {
                return Err(errors::no_table());
            };
            // Do not advise creating the table, because that would make a duplicate. Do not advise changing the role's
            // `search_path` either, because that could hide the application's own tables.
            let schema = printable(schema);
            let detail = format!(
                "the table quorumlock_lease is in the schema {schema}: grant the role USAGE, and add \
                 options=-csearch_path%3D{schema} to the locks' URL"
            );
            return Err(Fault::from(FaultKind::NotSetUp).with_detail(detail));
        };
        if row.try_get("is_hidden").map_err(fault)? {
            let detail = "row-level security hides quorumlock_lease: give the role a policy with \
                          USING (true)";
            return Err(Fault::new(FaultKind::Permission, detail));
        }
        Ok(Table {
            oid,
            database: row.try_get("database").map_err(fault)?,
            schema: row.try_get("schema").map_err(fault)?,
            role: row.try_get("role").map_err(fault)?,
        })
    }

    /// The statement that lets the connection's role delete old rows.
    pub(super) fn grant_delete(&self) -> String {
        let (schema, role) = (printable(&self.schema), printable(&self.role));
        format!("GRANT DELETE ON {schema}.quorumlock_lease TO {role}")
    }

    /// See [`Namespace`](super::address::Namespace). `named_database` is the one in the node's name.
    pub(super) fn namespace(&self, named_database: Option<&str>) -> Option<String> {
        match named_database {
            Some(_) if self.schema == "public" => None,
            Some(_) => Some(self.schema.clone()),
            None => Some(format!("{}.{}", self.database, self.schema)),
        }
    }
}
