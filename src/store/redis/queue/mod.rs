//! The queue of waiting clients as Redis commands (P32). Its logic is in the scripts of this folder.

use std::time::Duration;

use redis::Value;

use super::Script;
use super::encoding::digits;
use super::pipeline::Pipeline;
use super::requests::{granted, held};
use crate::proto::queue::{Place, QueueOp, client_channel};
use crate::proto::register::register_of;
use crate::proto::side_keys::{queue_key, readers_key, writer_intent_key};
use crate::proto::{Fault, Reply};

/// What `PTTL` returns for an absent key.
const NO_KEY: i64 = -2;

/// The script that carries out `op`. A peek is a plain command, for which the result has no meaning.
fn script(op: &QueueOp) -> Script {
    match op {
        QueueOp::Grant { owner, .. } if owner.is_shared() => Script::QueueShare,
        QueueOp::Grant { .. } => Script::QueueGrant,
        QueueOp::Requeue { .. } => Script::Requeue,
        QueueOp::Leave { .. } | QueueOp::Peek(_) => Script::Leave,
    }
}

/// Writes the one command of `op`.
pub(super) fn write(key: &[u8], op: &QueueOp, prefix: &[u8], to: &mut Pipeline) {
    let (queue, readers) = (queue_key(key), readers_key(key));
    let mut call = |keys: &[Option<&[u8]>], arguments: &[&[u8]], place: Option<&Place>| {
        let place = place.map(|place| {
            let member = client_channel(prefix, place.client);
            (member, digits(place.rank), digits(place.keep_millis))
        });
        let mut arguments = arguments.to_vec();
        arguments.extend(place.iter().flat_map(|(a, b, c)| [&a[..], b, c]));
        to.call(script(op), keys, &arguments);
    };
    match op {
        QueueOp::Grant {
            owner,
            ttl_millis,
            slot,
            proposal,
            place,
        } => {
            let register = proposal.map(|_| register_of(prefix, *slot));
            let (register, hex) = (register.as_deref(), owner.hex());
            let (ttl, token) = (digits(*ttl_millis), digits(proposal.unwrap_or(0)));
            let (key, readers, queue) = (Some(key), Some(&readers[..]), Some(&queue[..]));
            let no_holder = digits(place.saw_no_holder.into());
            if owner.is_shared() {
                let intent = key.map(writer_intent_key);
                let keys = [key, readers, intent.as_deref(), register, readers, queue];
                call(
                    &keys,
                    &[&hex, &ttl, b"join", &token, &no_holder],
                    Some(place),
                );
            } else {
                let keys = [key, register, readers, queue];
                call(&keys, &[&hex, &ttl, b"1", &token, &no_holder], Some(place));
            }
        }
        QueueOp::Requeue { owner, place } => {
            let readers = owner.is_shared().then_some(&readers[..]);
            call(
                &[Some(key), readers, Some(&queue)],
                &[&owner.hex()],
                Some(place),
            );
        }
        QueueOp::Peek(_) => to.write(&[b"PTTL", &to.name_of(key)]),
        QueueOp::Leave { client } => {
            let member = client.map(|client| client_channel(prefix, client));
            call(
                &[Some(key), Some(&queue)],
                &[&member.unwrap_or_default()],
                None,
            );
        }
    }
}

/// Parses the reply to the command that [`write`] has written.
pub(super) fn read(op: &QueueOp, replies: &[Value]) -> Result<Reply, Fault> {
    match (op, replies) {
        (QueueOp::Peek(_), [Value::Int(NO_KEY)]) => return Ok(Reply::Absent),
        (QueueOp::Peek(_), [Value::Int(left @ 0..)]) => {
            return Ok(Reply::Expires(Duration::from_millis(left.unsigned_abs())));
        }
        // A batch has found all of its keys.
        (QueueOp::Peek(_), [Value::Boolean(true)]) => return Ok(Reply::PRESENT),
        _ => {}
    }
    // The replies to the other operations are ignored. If such an operation fails, waiters are only delayed until their
    // next check.
    let QueueOp::Grant {
        owner, proposal, ..
    } = op
    else {
        return Ok(Reply::Done);
    };
    if let [Value::Array(parts)] = replies
        && let [
            holder,
            Value::Int(left),
            Value::Int(watch),
            Value::Int(ahead),
        ] = &parts[..]
        && let Reply::Held { contender, left } = held(holder, owner, Some(*left))?
    {
        let watch = *watch == 1;
        return Ok(Reply::Queued {
            contender,
            left,
            watch,
            ahead: u32::try_from(*ahead).unwrap_or(0),
        });
    }
    granted(replies, owner, *proposal)
}
