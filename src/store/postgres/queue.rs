//! The queue of waiting clients (P32). [`store::queue`](crate::store::queue) has the rules, and
//! `sql/queue_enter.sql` the format.
//!
//! A queue is a row of the leases' table, so it needs no migration. A release notifies the first two clients,
//! each on its own channel. A round takes one round trip, in which up to three transactions enter the queue, ask
//! for the lock, and read the client's position.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tokio_postgres::{Error, Row};

use super::batch::grant_reply;
use super::errors::{self, fault};
use super::session::{LOCK_TIMEOUT, Rows, Session};
use super::statements::{GRANT, QUEUE_ENTER, QUEUE_LEAVE, QUEUE_SETTLE};
use crate::proto::queue::{ClientId, Place, TURN};
use crate::proto::{Fault, FaultKind, Owner, OwnerToken, Reply};
use crate::store::queue::{TurnTimer, parse_turn, queued, turn_of};
use crate::store::replies::{HELD, refused};

/// A notification holds this much of a key. Locks with longer keys have no queue.
const MAX_KEY_BYTES: usize = 2000;

/// For `grant.sql`: a number that no client has, so that any entry refuses the grant.
pub(super) const NEWCOMER: u64 = 1;

/// One connection's places in the queues of all locks.
#[derive(Default)]
pub(super) struct Places {
    /// The client's number in entries, its advisory lock and its channel. It is zero until it first queues.
    pub(super) client: i64,
    waits: HashMap<Arc<[u8]>, Wait>,
}

#[derive(Default)]
struct Wait {
    /// Whether the last round has found the client's entry, and nothing to clear away before it.
    is_entered: bool,
    /// Times the first entry while the lease has one token, that is, while nobody takes the lock.
    timer: TurnTimer<(String, i64)>,
    /// The lease's fencing token in the last round. Each grant changes it.
    token: Option<i64>,
}

/// A request for a lock by a client that waits in its queue.
#[derive(Clone, Copy)]
pub(super) struct QueuedGrant<'a> {
    pub(super) key: &'a Arc<[u8]>,
    pub(super) owner: OwnerToken,
    pub(super) ttl_millis: u64,
    pub(super) proposal: Option<u64>,
    pub(super) place: Place,
}

/// A row of `queue_settle.sql`.
struct Position {
    /// The holder and its remaining time, if its release will notify the queue.
    holder: Option<(Option<OwnerToken>, Duration)>,
    token: i64,
    first: String,
    is_first_dead: bool,
    /// How many entries are before the client's own. `None` if it has none.
    ahead: Option<usize>,
}

/// The number has 18 digits, which the statements rely on.
fn number_of(client: ClientId) -> i64 {
    const LEAST: u64 = 10_u64.pow(17);
    (LEAST + client % (9 * LEAST)).cast_signed()
}

fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

impl Session {
    /// Behind a pooler a client can hear no notification and hold no advisory lock.
    pub(super) fn can_queue(&self, key: &[u8]) -> bool {
        !self.is_pooled() && key.len() <= MAX_KEY_BYTES
    }

    /// Carries out grants through the queues. Returns their replies and the server's time.
    ///
    /// # Errors
    /// The connection is unusable.
    pub(super) async fn serve_queued(
        &mut self,
        grants: &[QueuedGrant<'_>],
    ) -> Result<(Vec<Reply>, Duration), Fault> {
        let (mut replies, time) = self.run_queued(grants).await?;
        // One row that is locked fails a whole statement, and must not cost the other locks their round.
        for (grant, reply) in grants.iter().zip(&mut replies).filter(|_| grants.len() > 1) {
            if matches!(reply, Reply::Failed(why) if why.kind() == FaultKind::Busy) {
                let (mut alone, _) = self.run_queued(std::slice::from_ref(grant)).await?;
                *reply = alone.pop().ok_or_else(errors::unreadable)?;
            }
        }
        Ok((replies, time))
    }

    async fn run_queued(
        &mut self,
        grants: &[QueuedGrant<'_>],
    ) -> Result<(Vec<Reply>, Duration), Fault> {
        if let (0, Some(grant)) = (self.places.client, grants.first()) {
            self.places.client = number_of(grant.place.client);
            self.listen_on(&format!("quorumlock_{}", self.places.client));
        }
        let (client, asked) = (self.places.client, Instant::now());
        let (mut entering, mut turns, mut missed, mut tokens) = (vec![], vec![], vec![], vec![]);
        // For each grant, the lease's token when the turn began that the first entry seems to have missed.
        let mut suspected = Vec::with_capacity(grants.len());
        for grant in grants {
            let wait = self.places.waits.entry(Arc::clone(grant.key)).or_default();
            let overdue = wait.timer.missed(asked).cloned();
            suspected.push(overdue.as_ref().map(|(_, token)| *token));
            if !wait.is_entered || overdue.is_some() {
                let (entry, token) = overdue.unwrap_or_default();
                entering.push(&grant.key[..]);
                turns.push(signed(turn_of(&grant.place).as_millis() as u64));
                missed.push(entry);
                tokens.push(token);
            }
        }
        let keys = Vec::from_iter(grants.iter().map(|it| &it.key[..]));
        let owners = Vec::from_iter(grants.iter().map(|it| it.owner));
        let ttls = Vec::from_iter(grants.iter().map(|it| signed(it.ttl_millis)));
        let proposals = Vec::from_iter(grants.iter().map(|it| signed(it.proposal.unwrap_or(0))));
        let clients = vec![client; grants.len()];
        let queries = [
            QUEUE_ENTER.with(&[&entering, &client, &turns, &missed, &tokens]),
            GRANT.with(&[&keys, &owners, &ttls, &proposals, &clients]),
            QUEUE_SETTLE.with(&[&keys, &client, &owners]),
        ];
        let queries = &queries[usize::from(entering.is_empty())..];
        let mut committed = self.run(queries, LOCK_TIMEOUT).await?;
        let mut result = || committed.results.pop();
        let (Some(settled), Some(granted), entered) = (result(), result(), result()) else {
            return Err(errors::unreadable());
        };
        let entered = entered.transpose();
        let (mut replies, mut evicted) = (Vec::with_capacity(grants.len()), Vec::new());
        for (index, grant) in grants.iter().enumerate() {
            let reply = row(&granted, index).and_then(|row| grant_reply(grant.proposal, row));
            let position = entered
                .as_ref()
                .map_err(Fault::clone)
                .and_then(|_| row(&settled, index));
            let position = position.and_then(|row| Position::read(row).map_err(fault));
            // `queue_enter.sql` removes the first entry only if no client has taken the lock since its turn began.
            if matches!(&position, Ok(position) if suspected[index] == Some(position.token)) {
                evicted.push(&grant.key[..]);
            }
            let reply = reply.unwrap_or_else(Reply::Failed);
            replies.push(self.places.reply(grant.key, reply, position));
        }
        // After an eviction, the client that is now first must be notified of its turn.
        self.notify(&evicted).await?;
        Ok((replies, committed.time))
    }

    /// Removes the client's entries. If that fails, they miss their turns and are removed then.
    ///
    /// # Errors
    /// The connection is unusable.
    pub(super) async fn leave_queues(
        &mut self,
        keys: &[&[u8]],
        client: ClientId,
    ) -> Result<(), Fault> {
        for key in keys {
            self.places.waits.remove(*key);
        }
        let client = number_of(client);
        self.run_one(QUEUE_LEAVE.with(&[&keys, &client]))
            .await
            .map(drop)
    }
}

fn row(rows: &Rows, index: usize) -> Result<&Row, Fault> {
    let rows = rows.as_ref().map_err(Fault::clone)?;
    rows.get(index).ok_or_else(errors::unreadable)
}

impl Places {
    /// The reply to a round, from that of its grant and from the client's position afterwards.
    fn reply(&mut self, key: &[u8], grant: Reply, position: Result<Position, Fault>) -> Reply {
        match (grant, position, self.waits.get_mut(key)) {
            (Reply::Held { .. }, Ok(position), Some(wait)) => wait.reply(position),
            // Another transaction has kept a row locked. The next round tries again.
            (Reply::Held { contender, .. }, Err(why), Some(wait))
                if why.kind() == FaultKind::Busy =>
            {
                wait.is_entered = false;
                queued(
                    contender.unwrap_or(Owner::Reservation),
                    Some(TURN),
                    0,
                    false,
                )
            }
            // After any other error of the queue, the plain refusal makes the client wait without it.
            (reply, ..) => {
                self.waits.remove(key);
                reply
            }
        }
    }
}

impl Wait {
    fn reply(&mut self, position: Position) -> Reply {
        let is_blocked = position.holder.is_none() && position.is_first_dead;
        self.is_entered = position.ahead.is_some() && !is_blocked;
        let is_stalled = self.token.replace(position.token) == Some(position.token);
        // A refusal that names no holder is tried again at once.
        let Some(ahead) = position.ahead.filter(|_| self.is_entered) else {
            return HELD;
        };
        match position.holder {
            Some((Some(holder), left)) => {
                self.timer.reset();
                let watch = ahead == 0 && !holder.wakes_queue();
                queued(holder.decode(), Some(left), ahead, watch)
            }
            Some((None, _)) => refused(None, None),
            None if ahead == 0 => HELD,
            None => {
                let turn = parse_turn(position.first.split(':').nth(1).unwrap_or_default());
                // A busy lock is free most of the time, between two holders. If every waiter checked it after each
                // turn, the server's load would grow with the queue. So only the second waiter times the first entry.
                // The others do so once two of their own rounds have shown no grant in between.
                let left = if ahead == 1 || is_stalled {
                    let first = (position.first, position.token);
                    self.timer.observe(first, turn, Instant::now())
                } else {
                    self.timer.reset();
                    turn.saturating_mul(u32::try_from(ahead).unwrap_or(u32::MAX))
                };
                queued(Owner::Reservation, Some(left), ahead, false)
            }
        }
    }
}

impl Position {
    fn read(row: &Row) -> Result<Self, Error> {
        let (is_held, owner): (bool, Option<&str>) = (row.try_get(0)?, row.try_get(1)?);
        let left: Option<i64> = row.try_get(2)?;
        let left = Duration::from_millis(left.unwrap_or(0).max(0).unsigned_abs());
        let owner = owner.and_then(|owner| OwnerToken::parse(owner.as_bytes()));
        let position: Option<i32> = row.try_get(6)?;
        Ok(Position {
            holder: is_held.then_some((owner, left)),
            token: row.try_get(3)?,
            first: row.try_get::<_, Option<_>>(4)?.unwrap_or_default(),
            is_first_dead: row.try_get(5)?,
            ahead: position.and_then(|position| usize::try_from(position - 1).ok()),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST_TURN: Duration = Duration::from_millis(300);

    /// How long a waiter sleeps after a round has found the lock free, with `token`, and `ahead` entries before its own.
    fn sleep_after(wait: &mut Wait, token: i64, ahead: usize) -> Duration {
        let reply = wait.reply(Position {
            holder: None,
            token,
            first: format!("{}:{}", number_of(7), FIRST_TURN.as_millis()),
            is_first_dead: false,
            ahead: Some(ahead),
        });
        match reply {
            Reply::Queued {
                left: Some(left), ..
            } => left,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn waiters_further_back_check_a_moving_queue_less_often() {
        let mut wait = Wait::default();
        assert_eq!(sleep_after(&mut wait, 128, 60), Duration::from_secs(2));
        assert_eq!(sleep_after(&mut wait, 256, 4), 4 * FIRST_TURN);
        // Its next round, which usually wins the lock, must not be delayed by an attempt to evict an entry.
        assert_eq!(wait.timer.missed(Instant::now() + 4 * FIRST_TURN), None);
        assert_eq!(sleep_after(&mut wait, 384, 1), FIRST_TURN);
    }

    #[test]
    fn every_waiter_checks_a_stalled_queue_after_each_turn() {
        let mut wait = Wait::default();
        assert!(sleep_after(&mut wait, 128, 60) > FIRST_TURN);
        assert!(sleep_after(&mut wait, 128, 60) <= FIRST_TURN);
    }
}
