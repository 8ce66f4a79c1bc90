//! The life of a node's connection, the same for every store: reconnects, ordering, pending releases,
//! subscriptions and timeouts.
//!
//! ```text
//!   Transport::Connect ─► Opening ─► handshake ─► Ready ◄─► requests, replies, notifications
//!        ▲                                          │
//!        └──── Backoff, growing ◄── disconnected ◄──┘   pending releases wait here
//! ```
//!
//! Nothing here does I/O or reads a clock, so the driver and the simulation run the same code. The owner of
//! the transport calls these methods, in any order and as often as it likes:
//!
//! 1. [`poll_transport`](Connection::poll_transport), to learn when to connect or close.
//! 2. [`outgoing`](Connection::outgoing) and [`sent`](Connection::sent), for bytes to Redis;
//!    [`next_batch`](Connection::next_batch), for operations to another store.
//! 3. [`room`](Connection::room) and [`received`](Connection::received), for bytes from Redis;
//!    [`on_batch_reply`](Connection::on_batch_reply), for another store's replies.
//! 4. [`poll_event`](Connection::poll_event), for the replies and other events that go to the engine.
//! 5. [`handle_timeout`](Connection::handle_timeout), no later than
//!    [`next_timeout`](Connection::next_timeout), and after everything that has arrived was read.
//!
//! Beside this main connection a node may have two probes, whose sockets are served through [`Wire`].
//!
//! This file handles reconnects, `outbound` sends requests, and `inbound` handles replies. `stall` keeps a silent
//! connection open, and `switch` replaces it once a probe has a better one. `failover` follows the primary that
//! witnesses name, and `observer` supplies inputs to the rule that decides when a server may vote.

use std::collections::{HashSet, VecDeque};
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use self::address_check::AddressCheck;
pub(crate) use self::address_check::CheckSettings;
use self::awaited::Awaited;
use self::backoff::Backoff;
use self::batched::BatchedChannel;
use self::channel::Channel;
use self::liveness::{Liveness, Verdict};
use self::pending_releases::PendingReleases;
use self::probe::Probe;
use self::stall::Stall;
use self::subscriptions::Subscriptions;
pub(crate) use self::wire::{LANES, MAIN, Transport, Wire};
use self::witnesses::Witnesses;
use crate::clock::Instant;
use crate::proto::{
    Credentials, Event, Fault, FaultKind, NodeIdentity, Reply, Request, RequestId, Work,
};
use crate::store::redis::{Keyspace, RedisChannel};

mod address_check;
mod awaited;
mod backoff;
mod batched;
mod channel;
mod failover;
mod inbound;
mod liveness;
mod observer;
mod outbound;
mod pending_releases;
mod probe;
mod stall;
mod subscriptions;
mod switch;
mod wire;
mod witnesses;

/// The settings of one node's connection.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(crate) keyspace: Keyspace,
    /// A node counts as silent when a request has had no reply for this long.
    pub(crate) node_timeout: Duration,
    /// For how long a release stays pending after its key should have expired.
    pub(crate) release_grace: Duration,
    /// How to check where the node's address leads. `None` if witnesses name the server.
    pub(crate) address_check: Option<CheckSettings>,
    /// The seed for the jitter of reconnects.
    pub(crate) seed: u64,
    /// `None` for a node at a fixed address.
    pub(crate) witnesses: Option<WitnessSettings>,
}

/// The settings of a node whose primary is found through witnesses, which are sentinels or cluster members.
#[derive(Clone, Debug)]
pub(crate) struct WitnessSettings {
    pub(crate) names: Vec<Arc<str>>,
    /// The length of the switchover: the time after a failover in which extensions on the new primary do not count,
    /// because other clients may still use the old primary (P29).
    pub(crate) switchover: Duration,
    /// Whether `restart_guard` is `strict`. A primary without a marker key then always waits for the full
    /// `restart_delay`.
    pub(crate) is_strict: bool,
}

/// The state of one node's connection, including the requests that must be sent again after a reconnect.
pub(crate) struct Connection {
    settings: Settings,
    state: State,
    /// Instructions that the transport has not polled yet.
    must_close: bool,
    must_connect: bool,
    /// The probe whose socket the transport has yet to move to the main lane.
    adopted: Option<usize>,
    probes: [Probe; LANES - 1],
    /// When the next probe starts, while the main connection is opening or has stalled.
    redial_at: Option<Instant>,
    /// Set while the connection is open, but callers no longer wait for it.
    stall: Option<Stall>,
    awaited: Awaited,
    /// The identity of the connected server, and when it was read.
    identity: Option<(NodeIdentity, Instant)>,
    /// Why there is no connection.
    last_fault: Fault,
    /// Whether the last attempt to connect has failed.
    down: bool,
    /// Whether the client has been asked for a lock. A client that only inspects locks writes nothing.
    takes_locks: bool,
    /// Whether this client has seen a marker on any server of the node. A missing marker is then a loss of data.
    has_seen_marker: bool,
    backoff: Backoff,
    liveness: Liveness,
    witnesses: Option<Witnesses>,
    address_check: AddressCheck,
    /// Replaced whenever the transport ends.
    channel: Channel,
    pending_releases: PendingReleases,
    /// When pending releases were last sent again over this connection.
    releases_resent: Option<Instant>,
    subscriptions: Subscriptions,
    /// Admin requests that wait for the current connection attempt to finish.
    admin_queue: Vec<Request>,
    events: VecDeque<Event>,
}

#[derive(Clone, Copy)]
enum State {
    /// The next attempt begins at `until`.
    Backoff { until: Instant },
    /// No majority of the sentinels or cluster members agrees on a primary yet. The attempt fails at `until`.
    Locating { until: Instant },
    /// The transport or the handshake is under way. At `until` the node is reported as down, and the attempt goes on as
    /// overdue, with a later `until` at which it is given up.
    Opening { until: Instant, is_overdue: bool },
    /// Requests are served, unless the connection has stalled.
    Ready { since: Instant },
}

/// A connection that has lasted this long is replaced without a pause.
const STABLE_AFTER: Duration = Duration::from_secs(1);

impl Connection {
    /// Creates the connection of a node, and starts the first attempt at once.
    pub(crate) fn new(settings: Settings, now: Instant) -> Self {
        let mut connection = Connection {
            state: State::Backoff { until: now },
            must_close: false,
            must_connect: false,
            adopted: None,
            probes: Default::default(),
            redial_at: None,
            stall: None,
            awaited: Awaited::default(),
            identity: None,
            last_fault: Fault::not_connected_yet(),
            down: false,
            takes_locks: false,
            has_seen_marker: false,
            backoff: Backoff::new(settings.seed, now),
            liveness: Liveness::new(settings.node_timeout),
            witnesses: (settings.witnesses.as_ref())
                .map(|it| Witnesses::new(&it.names, it.switchover)),
            address_check: AddressCheck::new(settings.address_check, settings.node_timeout),
            channel: Channel::Redis(RedisChannel::new(settings.keyspace.clone())),
            pending_releases: PendingReleases::default(),
            releases_resent: None,
            subscriptions: Subscriptions::default(),
            admin_queue: Vec::new(),
            events: VecDeque::new(),
            settings,
        };
        connection.open(now);
        connection
    }

    /// The next thing to do with the transport.
    pub(crate) fn poll_transport(&mut self) -> Option<Transport> {
        if mem::take(&mut self.must_close) {
            return Some(Transport::Close);
        }
        let within = self.connect_timeout();
        mem::take(&mut self.must_connect).then_some(Transport::Connect { within })
    }

    /// The next event for the engine.
    pub(crate) fn poll_event(&mut self) -> Option<Event> {
        loop {
            let mut event = self.address_check.next_event(&mut self.events)?;
            if let Event::Reply { id, reply } = &mut event
                && !self.awaited.on_reply(*id, reply)
            {
                continue;
            }
            return Some(event);
        }
    }

    /// How long callers wait for a connection attempt, from the name lookup to the end of the handshake.
    fn connect_timeout(&self) -> Duration {
        let twice = self.settings.node_timeout.saturating_mul(2);
        twice.max(Duration::from_secs(2))
    }

    fn open(&mut self, now: Instant) {
        self.backoff.on_attempt(now);
        let until = now.after(self.connect_timeout());
        self.must_connect = self.witnesses.as_mut().is_none_or(|it| it.choose(now));
        self.state = match self.must_connect {
            true => State::Opening {
                until,
                is_overdue: false,
            },
            false => State::Locating { until },
        };
        let redial = self.backoff.next_redial(self.connect_timeout());
        self.redial_at = self.must_connect.then(|| now.after(redial));
    }

    /// The transport to a Redis server is open, TLS included, and nothing has been sent on it.
    pub(crate) fn connected(&mut self, credentials: Credentials, now: Instant) {
        let observer = self.observer(now);
        if !self.transport_is_stale()
            && let (State::Opening { .. }, Channel::Redis(redis)) = (self.state, &mut self.channel)
        {
            redis.begin(credentials, observer, now);
        }
    }

    /// Called when the transport has connected to a store that takes batches, and the store is ready for requests.
    pub(crate) fn on_store_ready(&mut self, identity: NodeIdentity, now: Instant) {
        if let State::Opening { .. } = self.state {
            self.channel = Channel::Batched(BatchedChannel::default());
            self.liveness.on_connected(now);
            self.on_identity(identity, now);
        }
    }

    /// Handles the identity that the store has reported. If this completes the handshake, the queued releases,
    /// subscriptions and admin requests are sent.
    fn on_identity(&mut self, identity: NodeIdentity, now: Instant) {
        self.has_seen_marker |= !identity.is_provisional;
        match &mut self.witnesses {
            Some(_) if identity.is_provisional => {}
            Some(witnesses) => witnesses.on_identity(&identity.marker, now),
            None => self
                .address_check
                .on_identity(&identity, self.backoff.started()),
        }
        self.identity = Some((identity.clone(), now));
        self.update_observer(now);
        self.events.push_back(Event::Ready(identity.into()));
        if let State::Opening { .. } = self.state {
            if self.channel.can_notify() {
                self.subscriptions.start();
            }
            self.state = State::Ready { since: now };
            self.down = false;
            self.backoff.on_ready(now.since(self.backoff.started()));
            self.close_probes();
            self.pending_releases.start();
            self.send_backlog(now);
            self.send_admin_queue(now);
        }
    }

    /// Whether the main connection has completed its handshake.
    pub(crate) fn is_connected(&self) -> bool {
        matches!(self.state, State::Ready { .. })
    }

    /// Whether the node takes requests.
    pub(crate) fn is_ready(&self) -> bool {
        self.is_connected() && self.stall.is_none()
    }

    fn is_overdue(&self) -> bool {
        matches!(
            self.state,
            State::Opening {
                is_overdue: true,
                ..
            }
        )
    }

    /// Records why the attempt on the main lane takes long, for the errors of callers that cannot wait for it.
    pub(crate) fn on_delayed(&mut self, why: Fault) {
        if !self.is_connected() && !self.down {
            self.last_fault = why.clone();
            self.events.push_back(Event::Disconnected(why));
        }
    }

    /// Reports the node as down, because the attempt on the main lane is stuck at the step that `why` names. The attempt
    /// goes on.
    pub(crate) fn on_overdue(&mut self, why: Fault, now: Instant) {
        if let State::Opening {
            is_overdue: false, ..
        } = self.state
        {
            let until = self.backoff.started().after(self.limits().longest);
            self.state = State::Opening {
                until,
                is_overdue: true,
            };
            self.on_failed_attempt(why, now);
        }
    }

    /// Called when this process runs again after a pause. An outage may have ended meanwhile, so callers get the result
    /// of a fresh attempt.
    pub(crate) fn on_resumed(&mut self, now: Instant) {
        if self.is_ready() || self.last_fault.is_permanent() {
            return;
        }
        if mem::take(&mut self.down) {
            self.events
                .push_back(Event::Disconnected(self.last_fault.clone()));
        }
        let until = now.after(self.connect_timeout());
        match (&mut self.stall, self.state) {
            (Some(stall), _) => stall.down_at = until,
            (None, State::Opening { .. }) => {
                self.state = State::Opening {
                    until,
                    is_overdue: false,
                }
            }
            (None, _) => return self.open(now),
        }
        // A probe's failure may be as old as the pause.
        self.close_probes();
        self.redial_at = Some(now);
    }

    /// Whether the transport has yet to poll a `Close` or `Connect`. Until it does, its reports concern an abandoned
    /// connection and must be ignored.
    fn transport_is_stale(&self) -> bool {
        self.must_close || self.must_connect
    }

    /// The connection has ended, or could not be made.
    pub(crate) fn disconnected(&mut self, why: Fault, now: Instant) {
        if !self.transport_is_stale() {
            self.reconnect(why, now);
        }
    }

    /// Gives up the connection, or the attempt to make one.
    fn abort(&mut self, why: Fault, now: Instant) {
        self.must_close = true;
        self.reconnect(why, now);
    }

    /// Goes on to the next connection, at once or after a pause.
    fn reconnect(&mut self, why: Fault, now: Instant) {
        let why = self.liveness.explain(why);
        let closed = self.close_channel(&why, now);
        match (self.state, closed) {
            (State::Ready { since }, _) => {
                (self.last_fault, self.down) = (why.clone(), false);
                self.events.push_back(Event::Disconnected(why));
                if now.since(since) >= STABLE_AFTER {
                    self.backoff.reset();
                    return self.open(now);
                }
            }
            (State::Opening { .. }, Channel::Redis(redis)) => match redis.fallback(why) {
                // The fallback handshake keeps the attempt's original deadline.
                Ok(fallback) => {
                    self.channel = Channel::Redis(fallback);
                    self.must_connect = true;
                    self.redial_at = Some(now.after(self.connect_timeout()));
                    return;
                }
                Err(why) => self.on_failed_attempt(why, now),
            },
            (State::Opening { .. }, Channel::Batched(_)) | (State::Locating { .. }, _) => {
                self.on_failed_attempt(why, now)
            }
            (State::Backoff { .. }, _) => {}
        }
        self.must_connect = false;
        let login_refused = self.down && is_refused_login(&self.last_fault);
        let until = self.backoff.pause(login_refused, now);
        self.state = State::Backoff { until };
    }

    /// Shortens the long pause after a refused login to an ordinary pause, because the client holds a lock that may
    /// depend on this node.
    pub(crate) fn on_lock_held(&mut self) {
        if let (State::Backoff { until }, _) | (_, Some(until)) =
            (&mut self.state, &mut self.redial_at)
        {
            *until = self.backoff.take_urgent_end().unwrap_or(*until);
        }
    }

    /// Ends the pause between two attempts, if there is one.
    pub(crate) fn skip_pause(&mut self, now: Instant) {
        if let State::Backoff { .. } = self.state {
            self.open(now);
        }
    }

    /// Replaces the channel and returns the old one. Requests in flight fail, and releases stay pending.
    fn close_channel(&mut self, why: &Fault, now: Instant) -> Channel {
        let next = Channel::Redis(RedisChannel::new(self.settings.keyspace.clone()));
        let mut closed = mem::replace(&mut self.channel, next);
        self.liveness.on_disconnected();
        self.address_check.on_disconnected(why);
        self.close_probes();
        self.identity = None;
        let had_stalled = self.stall.take().is_some();
        self.releases_resent = None;
        self.subscriptions.stop();
        for work in closed.close(why, &mut self.events) {
            let id = match work {
                Work::Request(id, _) => Some(id),
                Work::Release(mut release) => {
                    // If the connection had stalled or was only dropped while idle, the next connection will soon deliver
                    // the reply, so the caller keeps waiting. Otherwise the request is reported as failed.
                    let id = release
                        .id
                        .take_if(|_| self.down || !had_stalled && !why.is_after_idle());
                    if let Some(id) = release.id {
                        self.awaited.on_repeated(id);
                    }
                    self.pending_releases.push(release, now);
                    id
                }
                Work::Subscription { .. } => None,
            };
            if let Some(id) = id {
                self.reply(id, Reply::Failed(why.clone()));
            }
        }
        closed
    }

    /// No connection could be made, so the requests that waited for one fail now.
    fn on_failed_attempt(&mut self, why: Fault, now: Instant) {
        self.last_fault = why.clone();
        if !mem::replace(&mut self.down, true) {
            for id in self.pending_releases.take_request_ids() {
                self.reply(id, Reply::Failed(why.clone()));
            }
        }
        for Request { id, .. } in mem::take(&mut self.admin_queue) {
            self.reply(id, Reply::NotSent(why.clone()));
        }
        if self.stall.is_some() {
            self.fail_awaited(&why);
        }
        self.pending_releases.expire(now);
        self.events.push_back(Event::Down(why));
    }

    /// Answers a request at once, without waiting for the replies to earlier requests.
    fn reply(&mut self, id: RequestId, reply: Reply) {
        self.events.push_back(Event::Reply { id, reply });
    }

    /// When [`Connection::handle_timeout`] must be called.
    pub(crate) fn next_timeout(&self) -> Option<Instant> {
        self.main_due().into_iter().chain(self.probes_due()).min()
    }

    /// The next timer of the main connection.
    fn main_due(&self) -> Option<Instant> {
        match (self.state, self.stall) {
            (
                State::Backoff { until } | State::Locating { until } | State::Opening { until, .. },
                _,
            ) => Some(until),
            (State::Ready { .. }, Some(stall)) => Some(stall.down_at),
            (State::Ready { .. }, None) => {
                let silence = self.liveness.next_timeout(self.channel.oldest_sent());
                silence.into_iter().chain(self.backlog_due()).min()
            }
        }
    }

    /// Handles the timers that have expired by `now`. `peers_heard` is when another node last sent anything. A silent
    /// connection stalls sooner if other nodes are answering.
    pub(crate) fn handle_timeout(&mut self, now: Instant, peers_heard: Instant) {
        if self.is_ready() {
            match self
                .liveness
                .judge(self.channel.oldest_sent(), peers_heard, now)
            {
                Verdict::Stalled => self.begin_stall(now),
                Verdict::FellSilent => self.events.push_back(Event::Silent),
                Verdict::Unchanged => {}
            }
            self.send_backlog(now);
        }
        self.poll_probes(now);
        if self.main_due().is_none_or(|due| due > now) {
            return;
        }
        match self.state {
            State::Backoff { .. } => self.open(now),
            State::Opening {
                is_overdue: false, ..
            } => self.on_overdue(self.connect_timed_out(now), now),
            State::Opening { .. } => {
                self.backoff.on_timeout();
                self.abort(self.last_fault.clone(), now);
                self.skip_pause(now);
            }
            State::Locating { .. } => self.abort(self.connect_timed_out(now), now),
            State::Ready { .. } => {
                let next = now.after(self.connect_timeout());
                if let Some(stall) = &mut self.stall {
                    stall.down_at = next;
                    self.on_failed_attempt(self.connect_timed_out(now), now);
                }
            }
        }
    }

    fn connect_timed_out(&self, now: Instant) -> Fault {
        if let (State::Locating { .. }, Some(witnesses)) = (self.state, &self.witnesses) {
            return witnesses.no_majority(now);
        }
        let what = match &self.channel {
            Channel::Redis(redis) if redis.has_begun() => "connected, but no answer",
            Channel::Batched(_) => "connected, but no answer",
            Channel::Redis(_) => "no connection",
        };
        let millis = self.connect_timeout().as_millis();
        Fault::new(FaultKind::Timeout, format!("{what} within {millis} ms"))
    }

    /// Whether the store has a connection but does not answer.
    pub(crate) fn is_silent(&self) -> bool {
        self.liveness.is_silent()
    }

    /// When the store last sent anything, even a single byte.
    pub(crate) fn heard(&self) -> Instant {
        self.liveness.heard()
    }

    /// Whether no reply is expected soon.
    pub(crate) fn is_idle(&self) -> bool {
        self.channel.in_flight() == 0 || self.stall.is_some()
    }

    /// Whether a request to leave a lock's queue is still outstanding on a store that takes batches. Unlike Redis, such
    /// a store may take some seconds to notice that the client has disconnected, and keeps the queue entry meanwhile.
    pub(crate) fn is_leaving_a_queue(&self) -> bool {
        self.is_ready() && matches!(&self.channel, Channel::Batched(batched) if batched.has_leave())
    }

    /// The keys that this client has released, and that the node may still have.
    pub(crate) fn unreleased_keys(&self, now: Instant) -> HashSet<&[u8]> {
        let releases = self
            .pending_releases
            .unconfirmed()
            .chain(self.channel.all_releases());
        releases
            .filter(|release| !release.found_nothing && release.until > now)
            .map(|release| &*release.key)
            .collect()
    }

    /// Whether the process can exit now. Returns `false` while waiting longer could still deliver a release to the
    /// store.
    pub(crate) fn has_sent(&self) -> bool {
        let connecting = !self.is_ready() && !self.down;
        let is_unanswered = || {
            self.channel
                .all_releases()
                .any(|release| !release.found_nothing)
        };
        if connecting && (self.pending_releases.may_delete_a_key() || is_unanswered()) {
            return false;
        }
        match &self.channel {
            // A silent server would not read the unsent bytes in time, so waiting for it is pointless.
            Channel::Redis(redis) => self.is_idle() || self.is_silent() || redis.is_delivered(),
            Channel::Batched(_) => self.is_idle(),
        }
    }
}

fn is_refused_login(why: &Fault) -> bool {
    why.kind() == FaultKind::Auth && why.is_permanent()
}

#[cfg(test)]
mod tests;
