//! The replies that the rows of grants, extensions and releases stand for.

use std::time::Duration;

use tokio_postgres::Row;

use super::errors::fault;
use crate::proto::queue::QueueOp;
use crate::proto::{Fault, Op, OwnerToken, Reply};
use crate::store::queue::RESERVED;
use crate::store::replies::{HELD, refused};

/// The reply that a row of the result stands for.
pub(super) fn read(op: &Op, row: &Row) -> Result<Reply, Fault> {
    if let Op::Release { .. } = op {
        let (deleted, wanted): (bool, bool) = (
            row.try_get(0).map_err(fault)?,
            row.try_get(1).map_err(fault)?,
        );
        // The number of waiters is unknown, so report one besides this client.
        let listeners = if wanted { 2 } else { 0 };
        return Ok(Reply::Released { deleted, listeners });
    }
    if let Op::Queue {
        op: QueueOp::Peek, ..
    } = op
    {
        let is_free = row.try_get(0).map_err(fault)?;
        return Ok(if is_free { Reply::Absent } else { Reply::Done });
    }
    if let Op::Grant { proposal, .. }
    | Op::Queue {
        op: QueueOp::Grant { proposal, .. },
        ..
    } = op
    {
        return grant_reply(*proposal, row);
    }
    let token: Option<i64> = row.try_get(0).map_err(fault)?;
    Ok(match op {
        Op::Raise { .. } => Reply::Raised(token.map(i64::unsigned_abs)),
        _ if token.is_some() => Reply::Renewed,
        _ if row.try_get(1).map_err(fault)? => HELD,
        _ => Reply::Absent,
    })
}

/// The reply that a row of `grant.sql` stands for. A lease that was taken during the statement shows no owner yet.
pub(super) fn grant_reply(proposal: Option<u64>, row: &Row) -> Result<Reply, Fault> {
    if let Some(token) = row.try_get::<_, Option<i64>>(0).map_err(fault)? {
        let stored = proposal.map(|_| token.unsigned_abs());
        return Ok(Reply::Granted { stored });
    }
    let owner: Option<&str> = row.try_get(1).map_err(fault)?;
    let left: Option<i64> = row.try_get(2).map_err(fault)?;
    let left = left.and_then(|millis| u64::try_from(millis).ok());
    Ok(match (owner, left) {
        (Some(owner), Some(left)) => {
            let owner = OwnerToken::parse(owner.as_bytes());
            refused(owner, Some(Duration::from_millis(left)))
        }
        _ if row.try_get(3).map_err(fault)? => RESERVED,
        _ => HELD,
    })
}
