//! Batches of requests: one statement for each kind, and one commit.

use std::error::Error;
use std::time::Duration;

use bytes::BytesMut;
use futures::future::try_join_all;
use tokio_postgres::types::{IsNull, ToSql, Type, to_sql_checked};
use tokio_postgres::{Client, Row, Statement, error::SqlState};

use super::errors::{self, fault};
use super::session::Session;
use crate::node::{Answers, Ask, Fault, FaultKind, OwnerToken, Reply};
use crate::store::replies::{HELD, refused};

/// A request as the parameters of a statement. All statements have them in this order.
struct Asked<'a> {
    /// Where the request stands in the batch.
    place: usize,
    key: &'a [u8],
    owner: OwnerToken,
    /// The TTL in milliseconds, the least token, and by how much the token must grow.
    numbers: [i64; 3],
}

impl<'a> Asked<'a> {
    fn new(place: usize, key: &'a [u8], owner: &OwnerToken, numbers: [u64; 3]) -> Self {
        Asked {
            place,
            key,
            owner: *owner,
            numbers: numbers.map(|number| i64::try_from(number).unwrap_or(i64::MAX)),
        }
    }
}

/// The answers to all, each with its place.
///
/// # Errors
/// The connection is of no use any more.
async fn ask(
    asked: &[Asked<'_>],
    client: &Client,
    by: &Statement,
) -> Result<Vec<(usize, Answer)>, Fault> {
    let places = asked.iter().map(|asked| asked.place);
    let answers = run(asked, client, by).await?;
    let by_a_row = |why: &Fault| matches!(why.kind(), FaultKind::Busy | FaultKind::ServerError);
    let failed = |answer: &Answer| answer.as_ref().is_err_and(by_a_row);
    if asked.len() == 1 || !answers.iter().any(failed) {
        return Ok(places.zip(answers).collect());
    }
    // Somebody keeps some of the rows locked, or has written odd values. The others need not suffer, nor
    // wait for each of them. All is sent at once, so that the short limit is for these alone.
    let ((), answers, ()) = tokio::try_join!(
        limit(client, "SET lock_timeout = '10ms'"),
        try_join_all(asked.chunks(1).map(|one| run(one, client, by))),
        limit(client, "SET lock_timeout = '50ms'"),
    )?;
    Ok(places.zip(answers.into_iter().flatten()).collect())
}

async fn run(asked: &[Asked<'_>], client: &Client, by: &Statement) -> Result<Vec<Answer>, Fault> {
    if asked.is_empty() {
        return Ok(Vec::new());
    }
    let keys: Vec<_> = asked.iter().map(|asked| asked.key).collect();
    let owners: Vec<_> = asked.iter().map(|asked| asked.owner).collect();
    let column = |index: usize| -> Vec<i64> { asked.iter().map(|it| it.numbers[index]).collect() };
    let (ttls, tokens, steps) = (column(0), column(1), column(2));
    let all: [&(dyn ToSql + Sync); 5] = [&keys, &owners, &ttls, &tokens, &steps];
    match client.query(by, &all[..by.params().len()]).await {
        Ok(rows) => Ok(rows.into_iter().map(Ok).collect()),
        Err(error) if error.as_db_error().is_none() => Err(fault(error)),
        Err(error) if error.code() == Some(&SqlState::READ_ONLY_SQL_TRANSACTION) => {
            Err(fault(error))
        }
        Err(error) => Ok(vec![Err(fault(error)); asked.len()]),
    }
}

/// The library that speaks to the server logs all values as `Debug` shows them, and these are secrets.
impl ToSql for OwnerToken {
    fn to_sql(
        &self,
        kind: &Type,
        out: &mut BytesMut,
    ) -> Result<IsNull, Box<dyn Error + Sync + Send>> {
        self.text().to_sql(kind, out)
    }

    fn accepts(kind: &Type) -> bool {
        <&str>::accepts(kind)
    }

    to_sql_checked!();
}

async fn limit(client: &Client, setting: &str) -> Result<(), Fault> {
    client.batch_execute(setting).await.map_err(fault)
}

/// What the server says to one request.
type Answer = Result<Row, Fault>;

impl Session {
    /// Carries out a batch.
    ///
    /// # Errors
    /// The connection is of no use any more.
    pub(super) async fn carry_out(&mut self, batch: &[Ask]) -> Result<Answers, Fault> {
        if batch.iter().any(|ask| matches!(ask, Ask::Subscribe { .. })) {
            self.listen().await?;
        }
        let (mut grants, mut keeps, mut frees) = (Vec::new(), Vec::new(), Vec::new());
        let mut wanted = Vec::new();
        let mut replies = vec![Reply::Done; batch.len()];
        for (place, ask) in batch.iter().enumerate() {
            match ask {
                Ask::Grant {
                    key,
                    owner,
                    ttl_millis,
                    proposal,
                    wanted: by_others,
                    ..
                } => {
                    let numbers = [*ttl_millis, proposal.unwrap_or(0), 0];
                    grants.push(Asked::new(place, key, owner, numbers));
                    if *by_others {
                        wanted.push(Asked::new(place, key, owner, [0; 3]));
                    }
                }
                Ask::Extend {
                    key,
                    owner,
                    ttl_millis,
                    ..
                } => keeps.push(Asked::new(place, key, owner, [*ttl_millis, 0, 0])),
                Ask::Raise {
                    key,
                    owner,
                    to,
                    past,
                } => {
                    let numbers = [0, *to, u64::from(*past) * 128];
                    keeps.push(Asked::new(place, key, owner, numbers));
                }
                Ask::Release { key, owner, .. } => {
                    frees.push(Asked::new(place, key, owner, [0; 3]))
                }
                Ask::Question(question) => replies[place] = self.answer(question).await?,
                // Nobody shares a lock here, and nobody wishes that they did not.
                Ask::Subscribe { .. }
                | Ask::Unsubscribe { .. }
                | Ask::Wish { .. }
                | Ask::Unwish { .. } => {}
            }
        }
        // All are sent at once, in this order.
        let (client, by) = (&self.client, &self.statements);
        let (time, freed, kept, granted, told_of) = tokio::try_join!(
            self.time(),
            ask(&frees, client, &by.free),
            ask(&keeps, client, &by.keep),
            ask(&grants, client, &by.grant),
            run(&wanted, client, &by.want),
        )?;
        let mut told: Vec<&[u8]> = Vec::new();
        for (place, answer) in freed.into_iter().chain(kept).chain(granted) {
            let reply = answer.and_then(|row| read(&batch[place], &row));
            if let (Ask::Release { key, .. }, Ok(Reply::Released { listeners: 1.., .. })) =
                (&batch[place], &reply)
            {
                told.push(key);
            }
            replies[place] = reply.unwrap_or_else(Reply::Failed);
        }
        for (asked, row) in wanted.iter().zip(told_of) {
            // Where it is not known, whoever waits looks again by itself.
            let is_free = row.is_ok_and(|row| matches!(row.try_get(0), Ok(false)));
            if let (true, Reply::Held { .. }) = (is_free, &replies[asked.place]) {
                // Without a name it is asked for once more.
                replies[asked.place] = HELD;
            }
        }
        // The answers wait for this: for 50 ms at most, by `lock_timeout`.
        self.tell(&told).await?;
        let time = Some(time);
        Ok(Answers { time, replies })
    }

    /// The server's time. Says, too, whether it was this session that has answered.
    async fn time(&self) -> Result<Duration, Fault> {
        let row = self.client.query_one(&self.statements.time, &[]).await;
        let row = row.map_err(fault)?;
        let session: Option<&str> = row.try_get(1).map_err(fault)?;
        if session != Some(&self.name) {
            return Err(errors::pooled());
        }
        let micros: i64 = row.try_get(0).map_err(fault)?;
        Ok(Duration::from_micros(micros.unsigned_abs()))
    }

    /// Tells that these locks were let go. Where that fails, those who wait look again by themselves.
    pub(super) async fn tell(&self, keys: &[&[u8]]) -> Result<(), Fault> {
        if !keys.is_empty() {
            match self.client.execute(&self.statements.tell, &[&keys]).await {
                Err(error) if error.as_db_error().is_none() => return Err(fault(error)),
                _ => {}
            }
        }
        Ok(())
    }
}

/// What a row says to its request.
fn read(ask: &Ask, row: &Row) -> Result<Reply, Fault> {
    if let Ask::Release { .. } = ask {
        let (deleted, wanted): (bool, bool) = (
            row.try_get(0).map_err(fault)?,
            row.try_get(1).map_err(fault)?,
        );
        // How many wait is not known: one, beside this client.
        let listeners = if wanted { 2 } else { 0 };
        return Ok(Reply::Released { deleted, listeners });
    }
    let token: Option<i64> = row.try_get(0).map_err(fault)?;
    let token = token.map(i64::unsigned_abs);
    Ok(match ask {
        Ask::Raise { .. } => Reply::Raised(token),
        Ask::Extend { .. } if token.is_some() => Reply::Renewed,
        Ask::Extend { .. } => match row.try_get(1).map_err(fault)? {
            true => HELD,
            false => Reply::Absent,
        },
        Ask::Grant { proposal, .. } if token.is_some() => Reply::Granted {
            stored: token.filter(|_| proposal.is_some()),
        },
        _ => rival(row)?,
    })
}

/// Whose lease it is that refused a grant. One that was taken while we asked shows no owner yet.
fn rival(row: &Row) -> Result<Reply, Fault> {
    let owner: Option<&str> = row.try_get(1).map_err(fault)?;
    let left: Option<i64> = row.try_get(2).map_err(fault)?;
    let left = left.and_then(|millis| u64::try_from(millis).ok());
    Ok(match (owner, left) {
        (Some(owner), Some(left)) => {
            let owner = OwnerToken::parse(owner.as_bytes());
            refused(owner, Some(Duration::from_millis(left)))
        }
        _ => HELD,
    })
}
