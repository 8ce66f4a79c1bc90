//! The client's sessions: usually one, and more for other TTLs or when one is full.
//!
//! A session's timeout must exceed the TTL of its locks, or a lock could end before its deadline. But the timeout
//! should not be much longer, because the locks of a crashed client remain until it has passed.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::budget::{LOCK_BYTES, exhausted};
use super::error::Error;
use super::renewal::{ASSUMED_MIN_TIMEOUT, timeout_for};
use super::session::{Session, SessionEvent};
use super::{jittered, locked, now};
use crate::clock::Instant;
use crate::proto::{Cause, Fault, FaultKind};
use crate::store::members::{Account, Endpoint};
use crate::store::{Notifier, SessionLimit};

/// The maximum number of sessions in addition to the first.
const MAX_EXTRA_SESSIONS: usize = 7;

/// After a failure to open an extra session, no new attempt is made for this long. Further failures lengthen the pause.
const MIN_RETRY_PAUSE: Duration = Duration::from_secs(1);
const MAX_RETRY_PAUSE: Duration = Duration::from_secs(6);

/// The lower limit of the connect timeout of an extra session.
const MIN_CONNECT_TIMEOUT: Duration = Duration::from_millis(750);

/// The `maxSessionTimeout` of a server with the usual `tickTime` of 2 s.
const USUAL_MAX_TIMEOUT: Duration = Duration::from_secs(40);

pub(super) struct Pool {
    /// The session that the client connected with. It also serves all reads and watches.
    pub(super) first: Arc<Session>,
    /// The server that all sessions connect to. Its name is not resolved again.
    pub(super) endpoint: Endpoint,
    account: Option<Account>,
    notifier: Notifier,
    /// The time limit for opening an extra session. A batch waits for that session, so without a limit, a hanging
    /// attempt would make the first session's connection time out.
    pub(super) connect_timeout: Duration,
    /// The server's `maxSessionTimeout`, which the client's locks and guards read too.
    session_limit: SessionLimit,
    state: Mutex<State>,
    /// Held while a session is being opened, so that the requests of a batch share one new session.
    opening: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct State {
    /// The sessions in addition to the first, oldest first.
    extra: Vec<Arc<Session>>,
    /// The server's `minSessionTimeout`. It becomes known when the server clamps a requested timeout to it.
    min_timeout: Option<Duration>,
    /// Whether this connection has seen the session limit. One from an earlier connection refuses no lock, because the
    /// servers may have been restarted with a higher limit.
    is_limit_confirmed: bool,
    /// Whether a waiter has asked for `maxSessionTimeout`. That is done once for each connection, even if it fails.
    was_max_probed: bool,
    /// When the latest attempt to open a session failed, the pause after it, and why it failed.
    last_failure: Option<(Instant, Duration, Fault)>,
}

impl Pool {
    /// Creates a pool with the session `first`, which was opened for locks with `ttl`. Opening it took `connect_time`.
    pub(super) fn new(
        first: Session,
        ttl: Duration,
        connect_time: Duration,
        endpoint: Endpoint,
        account: Option<Account>,
        notifier: Notifier,
        session_limit: SessionLimit,
    ) -> Self {
        let pool = Pool {
            first: Arc::new(first),
            endpoint,
            account,
            notifier,
            connect_timeout: (2 * connect_time).max(MIN_CONNECT_TIMEOUT),
            session_limit,
            state: Mutex::default(),
            opening: tokio::sync::Mutex::default(),
        };
        pool.learn_limits(timeout_for(ttl, None), &pool.first);
        pool
    }

    /// Learns the server's timeout limits by comparing the timeout of a new session with the requested one.
    fn learn_limits(&self, requested: Duration, session: &Session) {
        let mut state = locked(&self.state);
        // The request was rounded up to whole milliseconds.
        if session.timeout > requested.saturating_add(Duration::from_millis(1)) {
            state.min_timeout = Some(session.timeout);
        } else if session.timeout < requested {
            state.is_limit_confirmed = true;
            self.session_limit.set(session.timeout);
        }
        if let Some(min_timeout) = state.min_timeout {
            let open = std::iter::once(&self.first).chain(&state.extra);
            for session in open.map(Arc::as_ref).chain([session]) {
                session.on_min_timeout(min_timeout);
            }
        }
    }

    /// Whether the sessions rely on an unverified assumption about the ensemble's `tickTime`. That is so if
    /// `minSessionTimeout` is unknown, and the first session's timeout is too long to rule out longer ticks.
    pub(super) fn assumes_tick(&self) -> bool {
        let is_known = locked(&self.state).min_timeout.is_some();
        !is_known && self.first.timeout > ASSUMED_MIN_TIMEOUT && !self.first.is_standalone()
    }

    /// The server's `minSessionTimeout`. If it is not known yet, a temporary connection requests the shortest possible
    /// session, and the server clamps the timeout to that minimum.
    pub(super) async fn min_timeout(&self) -> Option<Duration> {
        if locked(&self.state).min_timeout.is_none() {
            self.probe(Duration::from_millis(1)).await;
        }
        locked(&self.state).min_timeout
    }

    /// As [`Pool::check_ttl`], for a client that joins a queue. It would lose its place if only its grant revealed the
    /// limit. So a temporary connection asks the server first, if `ttl` is above the usual limit and above every session.
    pub(super) async fn check_waiters_ttl(&self, ttl: Duration) -> Result<(), Fault> {
        if ttl > USUAL_MAX_TIMEOUT && self.all().iter().all(|session| session.timeout < ttl) {
            let _opening = self.opening.lock().await;
            let was_probed = std::mem::replace(&mut locked(&self.state).was_max_probed, true);
            if !was_probed && !locked(&self.state).is_limit_confirmed {
                self.probe(Duration::MAX).await;
            }
        }
        self.check_ttl(ttl)
    }

    /// Opens a session only to see how the server limits the `requested` timeout, and closes it.
    async fn probe(&self, requested: Duration) {
        let opened = Session::open(&self.endpoint, None, requested);
        if let Ok(Ok(session)) = tokio::time::timeout(self.connect_timeout, opened).await {
            self.learn_limits(requested, &session);
        }
    }

    /// The session timeout that locks with this TTL need on this server.
    pub(super) fn timeout_for(&self, ttl: Duration) -> Duration {
        timeout_for(ttl, locked(&self.state).min_timeout)
    }

    /// The session with this id, if its connection is open.
    pub(super) fn get(&self, id: i64) -> Option<Arc<Session>> {
        self.all().into_iter().find(|session| session.id == id)
    }

    fn all(&self) -> Vec<Arc<Session>> {
        let state = locked(&self.state);
        let all = std::iter::once(&self.first).chain(&state.extra);
        all.cloned().collect()
    }

    /// The open sessions that can last until `deadline`, the shortest first.
    fn lasting_until(&self, deadline: Instant) -> Vec<Arc<Session>> {
        let mut sessions = self.all();
        sessions.retain(|session| session.can_last_until(deadline));
        sessions.sort_by_key(|session| session.timeout);
        sessions
    }

    /// A session for a lock with `ttl` that must last until `deadline`, and whose nodes cost `bytes`.
    ///
    /// # Errors
    /// No open session lasts that long and has room, and a suitable new session cannot be opened.
    pub(super) async fn session_for(
        &self,
        ttl: Duration,
        deadline: Instant,
        bytes: usize,
    ) -> Result<Arc<Session>, Error> {
        // A lock that moves together with its leader's announcement may exceed `LOCK_BYTES` by itself. It may then use
        // the reserve of an empty session.
        let limit = LOCK_BYTES.max(bytes);
        let has_room = |session: &Arc<Session>| session.has_room(bytes, limit);
        let shortest = || self.lasting_until(deadline).into_iter().find(has_room);
        let timeout = self.timeout_for(ttl);
        let fitting = || {
            let min_timeout = locked(&self.state).min_timeout.unwrap_or_default();
            let longest = timeout.saturating_add(timeout / 4).max(min_timeout);
            shortest().filter(|session| session.timeout <= longest)
        };
        if let Some(session) = fitting() {
            return Ok(session);
        }
        let _opening = self.opening.lock().await;
        for session in self.all() {
            session.reclaim(bytes, limit).await?;
        }
        if let Some(session) = fitting() {
            return Ok(session);
        }
        // In a full pool, a new session displaces the oldest extra one, whose locks must then move to other sessions.
        // So no session is opened if one of the existing sessions is out of room.
        let is_pool_full = locked(&self.state).extra.len() == MAX_EXTRA_SESSIONS;
        let opened = match is_pool_full && !self.all().iter().all(has_room) {
            true => Err(exhausted()),
            false => self.open(timeout, ttl).await,
        };
        match opened {
            Ok(session) => Ok(self.add(session, deadline)),
            // Fall back to a session with a longer timeout than needed. That is safe: it only delays other clients if
            // this client crashes.
            Err(fault) => shortest().ok_or(fault.into()),
        }
    }

    /// Opens a session outside the pool. It requests `timeout`, and fails if the server grants less than `ttl`.
    pub(super) async fn open(&self, timeout: Duration, ttl: Duration) -> Result<Session, Fault> {
        self.check_ttl(ttl)?;
        if let Some((at, pause, fault)) = &locked(&self.state).last_failure
            && now().since(*at) < *pause
        {
            return Err(fault.clone());
        }
        let opened = Session::open(&self.endpoint, self.account.as_ref(), timeout);
        let opened = tokio::time::timeout(self.connect_timeout, opened).await;
        let late = || Fault::new(FaultKind::Timeout, "no further session in time");
        match opened.unwrap_or_else(|_| Err(late())) {
            Ok(session) => {
                self.learn_limits(timeout, &session);
                if session.timeout < ttl {
                    return Err(too_long_for(session.timeout));
                }
                Ok(session)
            }
            Err(fault) => {
                let last = &mut locked(&self.state).last_failure;
                let recent = last
                    .take()
                    .filter(|(at, ..)| now().since(*at) < 2 * MAX_RETRY_PAUSE);
                let pause =
                    recent.map_or(MIN_RETRY_PAUSE, |(_, pause, _)| pause.min(MAX_RETRY_PAUSE));
                *last = Some((now(), jittered(pause), fault.clone()));
                Err(fault)
            }
        }
    }

    /// Fails if the server's `maxSessionTimeout` is known to be less than `ttl`.
    pub(super) fn check_ttl(&self, ttl: Duration) -> Result<(), Fault> {
        match self.session_limit.below(ttl) {
            Some(limit) if locked(&self.state).is_limit_confirmed => Err(too_long_for(limit)),
            _ => Ok(()),
        }
    }

    /// Adds a session to the pool, which may drop an older one. Dropping a session closes only its connection. Its
    /// locks stay until their deadlines, and their next extensions move them to another session.
    fn add(&self, session: Session, deadline: Instant) -> Arc<Session> {
        let notifier = self.notifier.clone();
        session.listen(move |event| {
            if let SessionEvent::Disconnected(why) = event {
                notifier.disconnected(why);
            }
        });
        let session = Arc::new(session);
        let extra = &mut locked(&self.state).extra;
        // The new session replaces any session with the same timeout that cannot be confirmed to last until `deadline`.
        extra.retain(|older| older.timeout != session.timeout || older.can_last_until(deadline));
        if extra.len() == MAX_EXTRA_SESSIONS {
            extra.remove(0);
        }
        extra.push(Arc::clone(&session));
        session
    }

    /// Drops each extra session for whose id `is_used` returns `false`, unless it had a request since the last call.
    pub(super) fn retain(&self, is_used: impl Fn(i64) -> bool) {
        let extra = &mut locked(&self.state).extra;
        extra.retain(|session| session.take_activity() || is_used(session.id));
    }
}

/// The refusal of a TTL above the server's `maxSessionTimeout`.
fn too_long_for(limit: Duration) -> Fault {
    let detail =
        format!("a lock lasts {limit:?} at most: lower the ttl, or raise maxSessionTimeout");
    Fault::new(FaultKind::NotSetUp, detail).caused_by(Cause::SessionLimit)
}
