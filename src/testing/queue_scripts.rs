//! A line-by-line Rust port of the Lua scripts that manage the queue of waiting clients.

use super::redis::{Answer, Error};
use super::resp::Reply;
use super::scripts::{Call, SHARED, double, int, number, release, text};
use crate::proto::OwnerToken;

const RESERVED: &[u8] = &[b'f'; 23];
const TURN_MS: i64 = 100;
const MAX_TURNS: i64 = 16;
const BACKUP_CHECK_MS: i64 = 2000;
const FRONT: usize = 16;
const MAX_SWEEP: usize = 1000;

type Script = fn(&mut Call<'_>, &[&[u8]], &[&[u8]]) -> Answer;

/// A member of the queue and its rank, which is its score in the sorted set.
type Entry = (Vec<u8>, i64);

fn is_reader(rank: i64) -> bool {
    rank % 2 == 1
}

fn turn_ms(rank: i64) -> i64 {
    TURN_MS * (1 + rank / 2 % MAX_TURNS)
}

/// The context of a running script that works on one lock and its queue.
struct Queue<'a, 'b> {
    script: &'a mut Call<'b>,
    lock: &'a [u8],
    key: &'a [u8],
}

/// Extracts the client id, the last 16 bytes, from a queue member or from the value that reserves a lock for a client.
fn id(text: &[u8]) -> &[u8] {
    &text[text.len().saturating_sub(16)..]
}

impl<'a, 'b> Queue<'a, 'b> {
    fn new(script: &'a mut Call<'b>, keys: &[&'a [u8]]) -> Self {
        let (lock, key) = (keys[0], keys[keys.len() - 1]);
        Queue { script, lock, key }
    }

    fn page(&mut self, start: usize, count: usize) -> Result<Vec<Entry>, Error> {
        let [from, to] = [start, start + count - 1].map(|it| it.to_string());
        let (from, to) = (from.as_bytes(), to.as_bytes());
        let found = (self.script).call(&[b"ZRANGE", self.key, from, to, b"WITHSCORES"])?;
        let entry = |[name, score]: &[Reply; 2]| (text(name.clone()), double(score) as i64);
        Ok(match found {
            Reply::Array(parts) => parts.as_chunks().0.iter().map(entry).collect(),
            _ => Vec::new(),
        })
    }

    fn entry(&mut self, index: usize) -> Result<Option<Entry>, Error> {
        Ok(self.page(index, 1)?.pop())
    }

    fn is_first(&mut self, member: &[u8]) -> Result<bool, Error> {
        Ok(self.entry(0)?.is_some_and(|(first, _)| first == member))
    }

    fn remove(&mut self, member: &[u8]) -> Answer {
        self.script.call(&[b"ZREM", self.key, member])
    }

    fn listeners(&mut self, channels: &[&[u8]]) -> Result<Vec<i64>, Error> {
        let command: [&[u8]; 2] = [b"PUBSUB", b"NUMSUB"];
        Ok(
            match self.script.call(&[&command[..], channels].concat())? {
                Reply::Array(parts) => parts.iter().skip(1).step_by(2).map(int).collect(),
                _ => Vec::new(),
            },
        )
    }

    fn has_outsiders(&mut self) -> bool {
        (self.listeners(&[self.lock])).is_ok_and(|counts| counts.iter().any(|&it| it > 0))
    }

    fn keep(&mut self, millis: &[u8]) -> Result<(), Error> {
        if (self.script.left(self.key)? as f64) < number(millis) {
            self.script.call(&[b"PEXPIRE", self.key, millis])?;
        }
        Ok(())
    }

    fn notify(
        &mut self,
        index: usize,
        what: &str,
        caller: &[u8],
        readers_only: bool,
    ) -> Result<Option<Entry>, Error> {
        let message = [b"1 ", what.as_bytes(), b" ", self.lock].concat();
        while let Some((member, rank)) = self.entry(index)? {
            if member == caller || readers_only && !is_reader(rank) {
                break;
            } else if int(&self.script.call(&[b"PUBLISH", &member, &message])?) > 0 {
                return Ok(Some((member, rank)));
            }
            self.remove(&member)?;
        }
        Ok(None)
    }

    fn notify_next(&mut self, index: usize) -> Result<(), Error> {
        self.notify(index, "next", b"", false).map(drop)
    }

    fn give_turn(&mut self, caller: &[u8], readers_only: bool) -> Result<bool, Error> {
        let Some((first, rank)) = self.notify(0, "turn 0", caller, readers_only)? else {
            return Ok(false);
        };
        let turn = turn_ms(rank);
        let together = is_reader(rank) && (readers_only || turn == TURN_MS);
        self.remove(&first)?;
        while together && let Some((member, _)) = self.notify(0, "turn 0", caller, true)? {
            self.remove(&member)?;
        }
        let reservation = [RESERVED, if together { b"e" } else { b"f" }, id(&first)].concat();
        let turn = turn.to_string();
        (self.script).call(&[
            b"SET",
            self.lock,
            &reservation,
            b"NX",
            b"PX",
            turn.as_bytes(),
        ])?;
        Ok(true)
    }

    fn after_release(&mut self, result: i64, before: i64, after: i64) -> Result<(), Error> {
        if result % 2 == 0 || after != -2 && before - after <= 1000 {
            return Ok(());
        } else if after == -2 && result / 2 > 0 {
            self.notify(0, &format!("turn {}", result / 2), b"", false)?;
            self.notify_next(1)?;
        } else if after != -2 || self.give_turn(b"", false)? {
            self.notify_next(0)?;
        }
        Ok(())
    }

    /// Adds the client to the queue. Returns whether it was not queued before, or `None`, without adding it, if the
    /// lock's key is not a string.
    fn enter(&mut self, me: &[u8], rank: &[u8], is_text: bool) -> Result<Option<bool>, Error> {
        self.entry(0)?;
        self.remove(b"")?;
        if !is_text {
            return Ok(None);
        }
        Ok(Some(
            int(&self.script.call(&[b"ZADD", self.key, rank, me])?) == 1,
        ))
    }

    fn count_ahead(&mut self, me: &[u8], limit: usize) -> Result<usize, Error> {
        let front = self.page(0, limit)?;
        Ok(front.iter().position(|it| it.0 == me).unwrap_or(limit))
    }

    /// Whether the first writer is ahead of a reader with this rank. `None` if there is no writer.
    fn find_writer(&mut self, rank: i64) -> Result<Option<bool>, Error> {
        let mut start = 0;
        loop {
            let found = self.page(start, FRONT)?;
            if let Some(writer) = found.iter().find(|it| !is_reader(it.1)) {
                return Ok(Some(writer.1 < rank));
            } else if found.len() < FRONT {
                return Ok(None);
            } else if found[FRONT - 1].1 < rank {
                return Ok(Some(true));
            }
            start += FRONT;
        }
    }

    fn drop_departed(&mut self, me: &[u8], count: usize) -> Result<bool, Error> {
        let found = self.page(0, count)?;
        let members: Vec<&[u8]> = found.iter().map(|it| &it.0[..]).collect();
        let mut has_dropped = false;
        for (&member, listeners) in members.iter().zip(self.listeners(&members)?) {
            if member != me && listeners == 0 {
                self.remove(member)?;
                has_dropped = true;
            }
        }
        Ok(has_dropped)
    }

    fn call_roll(&mut self, me: &[u8]) -> Result<(), Error> {
        for _ in 0..MAX_SWEEP {
            let Some((member, _)) = self.notify(0, "turn 0", me, false)? else {
                break;
            };
            self.remove(&member)?;
        }
        Ok(())
    }

    fn sweep(&mut self, me: &[u8]) -> Result<usize, Error> {
        loop {
            let ahead = self.count_ahead(me, FRONT)?;
            let has_dropped = self.drop_departed(me, if ahead == 0 { MAX_SWEEP } else { 1 });
            if ahead == 0 || !has_dropped.unwrap_or(false) {
                return Ok(ahead);
            }
        }
    }
}

pub(super) fn queue_release(script: &mut Call<'_>, keys: &[&[u8]], argv: &[&[u8]]) -> Answer {
    let (mut queue, inner) = (Queue::new(script, keys), &keys[..keys.len() - 1]);
    if queue.script.left(queue.key)? == -2 {
        return release(queue.script, inner, argv);
    }
    let before = queue.script.left(queue.lock)?;
    let result = release(queue.script, inner, argv)?;
    let after = queue.script.left(queue.lock)?;
    if queue.after_release(int(&result), before, after).is_err() {
        let prefix = queue
            .lock
            .iter()
            .rposition(|&byte| byte == b'{')
            .unwrap_or(0);
        let channel = [&queue.lock[..prefix], b"clients"].concat();
        let _ = (queue.script).call(&[b"PUBLISH", &channel, &[b"1 forced ", queue.lock].concat()]);
    }
    Ok(result)
}

pub(super) fn release_batch(script: &mut Call<'_>, keys: &[&[u8]], argv: &[&[u8]]) -> Answer {
    let (mut results, mut delete) = (Vec::new(), vec![&b"DEL"[..]]);
    let tokens = argv.first().copied().unwrap_or_default();
    let tokens = tokens.chunks(OwnerToken::DIGITS);
    let queues = keys.iter().skip(tokens.len());
    for ((&lock, &queue), me) in keys.iter().zip(queues).zip(tokens) {
        results.push(match script.owner(lock) {
            Err(error) => Reply::Error(error),
            Ok(owner)
                if owner == me
                    && script.left(queue)? == -2
                    && matches!(
                        script.call(&[b"PUBLISH", lock, b"1 freed"]),
                        Ok(Reply::Int(0))
                    ) =>
            {
                delete.push(lock);
                Reply::Int(1)
            }
            Ok(_) => queue_release(script, &[lock, queue], &[me])?,
        });
    }
    if delete.len() > 1 {
        script.call(&delete)?;
        if delete.len() - 1 == results.len() {
            return Ok(Reply::Int(results.len() as i64));
        }
    }
    Ok(Reply::Array(results))
}

/// Wraps the script `grant` with the queue's logic. Where the Lua version passes `false` as a key, this port passes an
/// empty key.
pub(super) fn queue_grant(
    script: &mut Call<'_>,
    keys: &[&[u8]],
    argv: &[&[u8]],
    grant: Script,
) -> Answer {
    let (mut queue, readers) = (Queue::new(script, keys), keys[keys.len() - 2]);
    let mut inner = keys[..keys.len() - 2].to_vec();
    let &[.., saw_no_holder, me, rank, keep] = argv else {
        return Err("ERR too few arguments".into());
    };
    let (reads, holder) = (number(rank) % 2.0 == 1.0, queue.script.owner(queue.lock));
    let (Ok(Some(added)), Ok(holder)) = (queue.enter(me, rank, holder.is_ok()), holder) else {
        return grant(queue.script, &inner, argv);
    };
    queue.keep(keep)?;

    let writer =
        match reads && (holder.is_empty() || holder == SHARED || holder.starts_with(RESERVED)) {
            true => queue.find_writer(number(rank) as i64)?,
            false => None,
        };
    let (writer_ahead, mut gave_turn) = (writer == Some(true), false);
    if holder.starts_with(RESERVED) {
        if holder.get(24..) == Some(id(me))
            || reads && holder.get(23) == Some(&b'e') && !writer_ahead
        {
            queue.script.call(&[b"DEL", queue.lock])?;
        }
    } else if holder.is_empty() && (writer_ahead || !reads) {
        if added && !queue.is_first(me)? && queue.has_outsiders() {
            let is_second = queue.entry(1)?.is_some_and(|(second, _)| second == me);
            let left = Reply::Int(if is_second { TURN_MS } else { BACKUP_CHECK_MS });
            return Ok(Reply::Array(vec![
                Reply::bulk([b'f'; 40]),
                left,
                Reply::Int(0),
                Reply::Int(1),
            ]));
        }
        gave_turn = queue.give_turn(me, false).unwrap_or(false);
        if gave_turn && saw_no_holder == b"1" {
            let _ = queue.call_roll(me);
        }
    }
    if writer == Some(false) {
        inner[2] = b"";
    }

    let result = grant(queue.script, &inner, argv)?;
    let Reply::Array(refusal) = result else {
        queue.remove(me)?;
        if reads {
            let _ = queue.give_turn(b"", true);
        }
        return Ok(result);
    };
    let mut ahead = match added {
        true => queue.count_ahead(me, 1)?,
        false => queue.sweep(me)?,
    };
    let (owner, mut left, mut watch) = (text(refusal[0].clone()), int(&refusal[1]), false);
    if ahead == 0 {
        let wakes_queue = |it: &[u8]| it.get(8..14) == Some(b"51e0e1") || it.starts_with(RESERVED);
        watch = match owner == SHARED {
            true => matches!(
                queue.script.call(&[b"ZRANGE", readers, b"0", b"-1"])?,
                Reply::Array(all) if !all.iter().all(|it| wakes_queue(&text(it.clone())))
            ),
            false => !wakes_queue(&owner),
        };
    } else if gave_turn {
        ahead = 0;
    } else if left > BACKUP_CHECK_MS || owner.starts_with(RESERVED) {
        left = BACKUP_CHECK_MS;
    }
    Ok(Reply::Array(vec![
        Reply::Bulk(owner),
        Reply::Int(left),
        Reply::Int(watch.into()),
        Reply::Int(ahead as i64),
    ]))
}

pub(super) fn requeue(script: &mut Call<'_>, keys: &[&[u8]], argv: &[&[u8]]) -> Answer {
    let deleted = int(&release(script, &keys[..keys.len() - 1], argv)?) % 2;
    if deleted == 1 {
        let mut queue = Queue::new(script, keys);
        queue.script.call(&[b"ZADD", queue.key, argv[2], argv[1]])?;
        queue.keep(argv[3])?;
    }
    Ok(Reply::Int(deleted))
}

pub(super) fn leave(script: &mut Call<'_>, keys: &[&[u8]], argv: &[&[u8]]) -> Answer {
    let (mut queue, me) = (Queue::new(script, keys), argv[0]);
    let (mut holder, mut was_first) = (queue.script.owner(queue.lock)?, false);
    if queue.script.left(queue.key)? != -2 {
        was_first = me.is_empty() || queue.is_first(me)?;
        queue.remove(me)?;
    }
    if holder.starts_with(RESERVED) && holder.get(24..).unwrap_or_default() == id(me) {
        queue.script.call(&[b"DEL", queue.lock])?;
        (holder, was_first) = (Vec::new(), true);
    }
    if was_first {
        if holder.is_empty() || holder == SHARED {
            queue.give_turn(b"", holder == SHARED)?;
        }
        queue.notify_next(0)?;
    }
    Ok(Reply::Int(0))
}
