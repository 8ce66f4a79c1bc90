//! The bytes of one connection, and what each reply is for.

use std::collections::{HashSet, VecDeque};
use std::mem;
use std::sync::Arc;

use redis::Value;

use super::login::Step;
use super::pending_releases::Release;
use crate::clock::Instant;
use crate::proto::{Fault, FaultKind, Op, RequestId};
use crate::store::redis::Script;
use crate::store::redis::replies::Replies;
use crate::store::redis::words::Words;

/// What commands are sent for.
#[derive(Debug)]
pub(crate) enum Purpose {
    /// A step of the login.
    Login(Step),
    /// Who is the node, and since when is its data there?
    NodeIdentity,
    Time,
    /// Is the data still the same?
    Marker,
    /// Notes on a key, wanted or not any more. Confirmed by a push; only an error is a reply.
    Subscription(Arc<[u8]>, bool),
    Release(Release),
    Request(RequestId, Op),
}

impl Purpose {
    /// The lock that it is about.
    fn key(&self) -> Option<&Arc<[u8]>> {
        match self {
            Purpose::Request(_, op) => op.key(),
            Purpose::Release(release) => Some(&release.key),
            Purpose::Subscription(key, _) => Some(key),
            _ => None,
        }
    }

    /// The request, as another store gets it. What only Redis is asked is none.
    fn ask(&self) -> Option<Op> {
        Some(match self {
            Purpose::Request(_, op) => op.clone(),
            Purpose::Release(release) => Op::Release {
                key: Arc::clone(&release.key),
                owner: release.owner,
                until: release.until,
            },
            Purpose::Subscription(key, wanted) => {
                let key = Arc::clone(key);
                match wanted {
                    true => Op::Subscribe { key },
                    false => Op::Unsubscribe { key },
                }
            }
            _ => return None,
        })
    }
}

/// Commands that wait for their replies.
#[derive(Debug)]
struct InFlight {
    purpose: Purpose,
    sent: Instant,
    replies: usize,
}

/// What a server has said.
pub(crate) enum Heard {
    /// All replies to commands, what these were for, and when they were written.
    Replies(Purpose, Instant, Vec<Value>),
    /// Something unasked.
    Push(redis::PushKind, Vec<Value>),
}

/// One connection's bytes in both directions.
#[derive(Default)]
pub(crate) struct Pipeline {
    out: Vec<u8>,
    /// How much of `out` the socket has taken.
    sent: usize,
    replies: Replies,
    /// Replies to the oldest commands, which are not all here yet.
    values: Vec<Value>,
    in_flight: VecDeque<InFlight>,
    /// The node is another store, which gets the requests themselves and no bytes.
    pub(crate) is_store: bool,
    /// How many of them it has and has not answered.
    under_way: usize,
}

/// What one read may bring a lock: its longest part is the name of a channel.
const REPLY: usize = 1 << 20;

/// What an operator may ask for.
const QUERY_REPLY: usize = 16 << 20;

/// Memory that is kept when nothing waits to be sent.
const KEPT: usize = 64 << 10;

/// So many requests fit into what Redis reads in one piece, 16 KiB.
const READ_AT_ONCE: usize = 8;

/// What a request counts as that waits for its batch.
const REQUEST: usize = 512;

impl Pipeline {
    /// Begins a command of so many words. They must follow, and then [`Pipeline::awaits`].
    #[inline(always)]
    pub(crate) fn command(&mut self, words: usize) -> Words<'_> {
        debug_assert!(!self.is_store, "a store gets no bytes");
        Words::begin(&mut self.out, words)
    }

    /// Writes a whole command. [`Pipeline::awaits`] must follow.
    pub(crate) fn write(&mut self, words: &[&[u8]]) {
        if !self.is_store {
            self.command(words.len()).all(words.iter().copied());
        }
    }

    /// Writes a call of a script. Keys that are `None` are left out.
    pub(crate) fn call(&mut self, script: Script, keys: &[Option<&[u8]>], arguments: &[&[u8]]) {
        let keys = keys.iter().copied().flatten();
        let count = keys.clone().count();
        self.command(3 + count + arguments.len())
            .word(b"EVAL")
            .word(script.text().as_bytes())
            .number(count as u64)
            .all(keys.chain(arguments.iter().copied()));
    }

    /// So many replies will come for the last commands.
    pub(crate) fn awaits(&mut self, replies: usize, purpose: Purpose, now: Instant) {
        self.in_flight.push_back(InFlight {
            purpose,
            sent: now,
            replies,
        });
    }

    pub(crate) fn outgoing(&self) -> &[u8] {
        &self.out[self.sent..]
    }

    /// How much waits to be sent.
    pub(crate) fn unsent(&self) -> usize {
        match self.is_store {
            true => (self.in_flight.len() - self.under_way) * REQUEST,
            false => self.out.len() - self.sent,
        }
    }

    /// Whether all is sent, and so little is unanswered that the server has read it in one piece. It drops what
    /// it has not read when we are gone.
    pub(crate) fn has_arrived(&self) -> bool {
        self.unsent() == 0 && self.in_flight.len() <= READ_AT_ONCE
    }

    pub(crate) fn sent(&mut self, count: usize) {
        self.sent = self.out.len().min(self.sent + count);
        if self.sent == self.out.len() {
            self.out.clear();
            self.out.shrink_to(KEPT);
            self.sent = 0;
        } else if self.sent > self.out.len() / 2 {
            // Moves less than was sent since the last time.
            self.out.drain(..self.sent);
            self.sent = 0;
        }
    }

    pub(crate) fn room(&mut self) -> &mut [u8] {
        self.replies.room()
    }

    pub(crate) fn received(&mut self, count: usize) {
        self.replies.received(count);
    }

    /// The next thing that the server has said, if all of it is here.
    ///
    /// # Errors
    /// The server talks nonsense, or too much. There is no going on.
    pub(crate) fn next(&mut self) -> Result<Option<Heard>, Fault> {
        loop {
            let oldest = self.in_flight.front();
            let limit = match oldest.map(|oldest| &oldest.purpose) {
                Some(Purpose::Request(_, Op::Admin(_))) => QUERY_REPLY,
                _ => REPLY,
            };
            let value = match self.replies.next(limit)? {
                Some(Value::Push { kind, data }) => return Ok(Some(Heard::Push(kind, data))),
                Some(value) => value,
                None => return Ok(None),
            };
            let Some(oldest) = oldest else {
                let detail = "an answer to nothing that was asked";
                return Err(Fault::new(FaultKind::Protocol, detail));
            };
            self.values.push(value);
            if self.values.len() == oldest.replies {
                let values = mem::take(&mut self.values);
                let oldest = self.in_flight.pop_front();
                return Ok(oldest.map(|it| Heard::Replies(it.purpose, it.sent, values)));
            }
        }
    }

    /// Takes replies back that were read, for their memory.
    pub(crate) fn reuse(&mut self, mut replies: Vec<Value>) {
        replies.clear();
        self.values = replies;
    }

    /// The next batch: for each lock the first request that waits. `None` while one is under way.
    ///
    /// Extensions go first: a lease that is held must not end behind those that are only wanted.
    pub(crate) fn batch(&mut self, most: usize, now: Instant) -> Option<Vec<Op>> {
        if !self.is_store || self.under_way > 0 {
            return None;
        }
        let mut locks = HashSet::new();
        let first = |it: &InFlight| match it.purpose.key() {
            Some(key) => locks.insert(Arc::clone(key)),
            // A question may be about any of them.
            None => locks.is_empty(),
        };
        let (mut first, others): (Vec<_>, Vec<_>) = self.in_flight.drain(..).partition(first);
        first.sort_by_key(|it| !matches!(it.purpose, Purpose::Request(_, Op::Extend { .. })));
        let ready = first.len().min(most);
        let mut rest = first.split_off(ready);
        rest.extend(others);
        // Whoever came first has its turn first.
        rest.sort_by_key(|it| it.sent);
        self.in_flight.extend(first.into_iter().chain(rest));
        let batch = self.in_flight.iter_mut().take(ready).map_while(|it| {
            it.sent = now;
            it.purpose.ask()
        });
        let batch: Vec<Op> = batch.collect();
        self.under_way = batch.len();
        (!batch.is_empty()).then_some(batch)
    }

    /// Takes back what this release would undo, if it still waits for its batch.
    pub(crate) fn withdraw(&mut self, release: &Release) -> Option<RequestId> {
        let waits = self.is_store.then_some(self.under_way)?;
        let undone = |it: &InFlight| match &it.purpose {
            Purpose::Request(id, Op::Grant { key, owner, .. }) => {
                (*owner == release.owner && *key == release.key).then_some(*id)
            }
            _ => None,
        };
        let mut waiting = self.in_flight.iter().skip(waits);
        let place = waiting.position(|it| undone(it).is_some())?;
        undone(&self.in_flight.remove(waits + place)?)
    }

    /// What the next answer of the batch that is under way is for, and when that was handed over.
    pub(crate) fn served(&mut self) -> Option<(Purpose, Instant)> {
        self.under_way = self.under_way.checked_sub(1)?;
        let oldest = self.in_flight.pop_front()?;
        Some((oldest.purpose, oldest.sent))
    }

    /// Whether nothing waits for an answer.
    pub(crate) fn is_idle(&self) -> bool {
        self.in_flight.is_empty()
    }

    /// A push has confirmed a subscription, or its end. `false` if none was awaited.
    pub(crate) fn confirmed(&mut self) -> bool {
        let oldest = self.in_flight.front().map(|oldest| &oldest.purpose);
        matches!(oldest, Some(Purpose::Subscription(..))) && self.in_flight.pop_front().is_some()
    }

    /// The releases of this key that are on their way. `None` where nobody looks through thousands.
    pub(crate) fn releases(&self, key: &[u8]) -> Option<impl Iterator<Item = &Release>> {
        let releases = self
            .in_flight
            .iter()
            .filter_map(|sent| match &sent.purpose {
                Purpose::Release(release) => Some(release),
                _ => None,
            });
        (self.in_flight.len() <= 1000).then(|| releases.filter(move |it| *it.key == *key))
    }

    /// Since when the server owes an answer, if it does.
    pub(crate) fn oldest_sent(&self) -> Option<Instant> {
        Some(self.in_flight.front()?.sent)
    }

    /// What has no answer, when the connection has ended.
    pub(crate) fn into_unanswered(self) -> impl Iterator<Item = Purpose> {
        self.in_flight.into_iter().map(|sent| sent.purpose)
    }
}
