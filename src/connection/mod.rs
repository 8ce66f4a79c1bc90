//! The protocol of one connection, and of the next one after it.
//!
//! ```text
//!   Transport::Connect ─► connected ─► login, introduction ─► ready ◄─► requests, answers, notes
//!        ▲                                                      │
//!        └──── a pause, growing ◄──── disconnected ◄────────────┘   what is owed waits here
//! ```
//!
//! Whoever has the socket calls, in any order and as often as it likes:
//!
//! 1. [`poll_transport`](Connection::poll_transport): connect or close.
//! 2. [`outgoing`](Connection::outgoing), [`sent`](Connection::sent): bytes for the server.
//! 3. [`room`](Connection::room), [`received`](Connection::received): bytes of the server.
//! 4. [`poll_event`](Connection::poll_event): what the engine is to know.
//! 5. [`handle_timeout`](Connection::handle_timeout), at [`next_timeout`](Connection::next_timeout)
//!    at the latest, and after all that has arrived was read.

use std::collections::VecDeque;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use self::exchange::Session;
use self::login::Login;
use self::pending_releases::PendingReleases;
use self::pipeline::Pipeline;
use self::subscriptions::Subscriptions;
use crate::clock::Instant;
use crate::proto::{Event, Fault, FaultKind, Reply, Request};

mod answers;
mod batches;
mod exchange;
mod login;
pub(crate) mod pending_releases;
pub(crate) mod pipeline;
mod silence;
mod subscriptions;

/// What the connection wants of its transport.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Transport {
    /// Make a connection, and read the credentials anew. Call [`Connection::connected`], or
    /// [`Connection::disconnected`] if it cannot be made. After `within` a
    /// [`Close`](Transport::Close) may follow: whatever is under way is given up then.
    Connect { within: Duration },
    /// Drop the connection, or the attempt to make one. Nothing need be reported.
    Close,
}

/// How a node is spoken to.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    /// What all keys of this set of nodes begin with, escaped as in a lock's key.
    pub(crate) prefix: Arc<[u8]>,
    pub(crate) database: i64,
    /// A request without an answer for so long makes the node a silent one.
    pub(crate) node_timeout: Duration,
    /// Releases are owed for so much longer than their keys last.
    pub(crate) owed_longer: Duration,
    /// Where the jitter of reconnects comes from.
    pub(crate) seed: u64,
}

/// One node: its present connection, and what is owed to it over the next one.
pub(crate) struct Connection {
    settings: Settings,
    link: Link,
    /// What the transport was not told yet.
    close: bool,
    connect: bool,
    /// Why there is no connection, and whether the last try to make one has failed.
    why: Fault,
    down: bool,
    /// Connections in a row that failed or ended soon.
    failures: u32,
    chance: StdRng,
    heard: Instant,
    /// How long the server takes to answer, lately: a slow network is no dead connection.
    trip: Duration,
    /// We stood still until then: how long an answer took that was asked for before says nothing of the server.
    awake: Instant,
    /// What ends with the connection.
    pipeline: Pipeline,
    session: Session,
    /// What outlives it.
    pending_releases: PendingReleases,
    subscriptions: Subscriptions,
    /// Queries that wait for the connection that is being made.
    queries: Vec<Request>,
    events: VecDeque<Event>,
}

/// How far the connection has come.
enum Link {
    /// The next one is made then.
    Paused(Instant),
    /// It is being made, or logs in.
    Opening(Login),
    /// It serves requests since then.
    Ready(Instant),
}

/// A connection that lasted so long was a good one: the next needs no pause before it.
const SETTLED: Duration = Duration::from_secs(1);

/// The longest pause between two tries.
const LONGEST_PAUSE: Duration = Duration::from_millis(500);

/// The first pause between two tries. It doubles with each.
const PAUSE: Duration = Duration::from_millis(25);

impl Connection {
    /// A node that is to be connected to at once.
    pub(crate) fn new(settings: Settings, now: Instant) -> Self {
        let mut connection = Connection {
            link: Link::Paused(now),
            close: false,
            connect: false,
            why: Fault::new(FaultKind::Timeout, "no connection yet"),
            down: false,
            failures: 0,
            chance: StdRng::seed_from_u64(settings.seed),
            heard: Instant::from_nanos(0),
            trip: Duration::ZERO,
            awake: Instant::from_nanos(0),
            pipeline: Pipeline::default(),
            session: Session::default(),
            pending_releases: PendingReleases::default(),
            subscriptions: Subscriptions::default(),
            queries: Vec::new(),
            events: VecDeque::new(),
            settings,
        };
        connection.open(Login::new(now.after(connection.connect_within())));
        connection
    }

    /// The next thing to do with the transport.
    pub(crate) fn poll_transport(&mut self) -> Option<Transport> {
        if mem::take(&mut self.close) {
            return Some(Transport::Close);
        }
        let within = self.connect_within();
        mem::take(&mut self.connect).then_some(Transport::Connect { within })
    }

    /// The time for one connection, from the address to the introduction.
    fn connect_within(&self) -> Duration {
        let twice = self.settings.node_timeout.saturating_mul(2);
        twice.max(Duration::from_secs(2))
    }

    fn open(&mut self, login: Login) {
        self.link = Link::Opening(login);
        self.connect = true;
    }

    fn is_ready(&self) -> bool {
        matches!(self.link, Link::Ready(_))
    }

    /// The connection has ended, or could not be made.
    pub(crate) fn disconnected(&mut self, why: Fault, now: Instant) {
        // While the transport has something to hear, it speaks of a connection that is given up.
        if !self.close && !self.connect {
            self.end(why, now);
        }
    }

    /// Gives the connection up, or the attempt to make one.
    fn give_up(&mut self, why: Fault, now: Instant) {
        self.close = true;
        self.end(why, now);
    }

    /// Goes on to the next connection, at once or after a pause.
    fn end(&mut self, why: Fault, now: Instant) {
        self.abandon(&why, now);
        match mem::replace(&mut self.link, Link::Paused(now)) {
            Link::Ready(since) => {
                self.why = why.clone();
                self.events.push_back(Event::Disconnected(why));
                if now.since(since) >= SETTLED {
                    self.failures = 0;
                    return self.open(Login::new(now.after(self.connect_within())));
                }
            }
            Link::Opening(login) => match login.ended(why) {
                Ok(login) => return self.open(login),
                Err(why) => self.failed(why, now),
            },
            Link::Paused(_) => {}
        }
        let pause = PAUSE
            .saturating_mul(1 << self.failures.min(8))
            .min(LONGEST_PAUSE);
        let pause = pause.mul_f64(self.chance.random_range(0.5..=1.0));
        self.failures = self.failures.saturating_add(1);
        self.connect = false;
        self.link = Link::Paused(now.after(pause));
    }

    /// No connection can be made: nobody need wait for one.
    fn failed(&mut self, why: Fault, now: Instant) {
        self.why = why.clone();
        if !mem::replace(&mut self.down, true) {
            for id in self.pending_releases.waiting() {
                self.answer(id, Reply::Failed(why.clone()));
            }
        }
        for Request { id, .. } in mem::take(&mut self.queries) {
            self.answer(id, Reply::NotSent(why.clone()));
        }
        self.pending_releases.expire(now);
        self.events.push_back(Event::Down(why));
    }

    /// Takes in what the node has said.
    fn hear(&mut self, now: Instant, take: impl FnOnce(&mut Self) -> Result<(), Fault>) {
        if self.close || self.connect {
            return;
        }
        if self.next_timeout().is_some_and(|due| due < now) {
            self.awake = now;
        }
        self.heard = now;
        if let Link::Opening(login) = &mut self.link {
            login.heard = true;
        }
        if mem::take(&mut self.session.silent) {
            self.events.push_back(Event::Responsive);
        }
        let asked = self.pipeline.oldest_sent();
        if let Err(fault) = take(self) {
            return self.give_up(fault, now);
        }
        let counts = |it: &Instant| *it >= self.awake && self.pipeline.oldest_sent() != Some(*it);
        if let Some(asked) = asked.filter(counts) {
            self.trip = now.since(asked).max(self.trip - self.trip / 8);
        }
        // There may be room again for what has waited for it.
        self.catch_up(now);
    }

    /// The next event.
    pub(crate) fn poll_event(&mut self) -> Option<Event> {
        self.events.pop_front()
    }

    /// When [`Connection::handle_timeout`] must be called.
    pub(crate) fn next_timeout(&self) -> Option<Instant> {
        match &self.link {
            Link::Paused(until) => Some(*until),
            Link::Opening(login) => Some(login.until),
            Link::Ready(_) => [self.silence_due(), self.debts_due()]
                .into_iter()
                .flatten()
                .min(),
        }
    }

    /// Does what is due. `peers_heard` is when another node last answered something: a connection
    /// that is silent while others answer is given up sooner.
    pub(crate) fn handle_timeout(&mut self, now: Instant, peers_heard: Instant) {
        match &self.link {
            Link::Paused(until) if *until <= now => {
                self.open(Login::new(now.after(self.connect_within())));
            }
            Link::Opening(login) if login.until <= now => {
                let within = self.connect_within();
                self.give_up(login.too_slow(within), now);
            }
            Link::Ready(_) => {
                self.watch(now, peers_heard);
                self.catch_up(now);
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests;
