//! Locks in ZooKeeper: each is an ephemeral node in a session that the client keeps open (P24, P25).
//!
//! | file | job |
//! |---|---|
//! | `locks` | grant, extension, release and expiry |
//! | `renewal` | until when the leader is known to keep a session |
//! | `pool` | which session a lock belongs to |
//! | `budget` | how many ephemeral nodes a session may have |
//! | `queue` | the entries of waiting clients |
//! | `subscriptions` | notifications of releases and turns |
//! | `admin`, `check` | `status`, `list`, forced release and labels; `check` |
//! | `format`, `root` | how and where locks are stored |
//! | `identity` | which ensemble a server belongs to, also before the root exists |
//! | `session`, `messages`, `jute`, `error` | the wire protocol |
//!
//! A lock ends when its holder releases it, when the client finds that its TTL has run out, or when the
//! client is gone and its session expires. A lock needs a new connection only if no open session suits its TTL.
//!
//! No ZooKeeper client library is used, because `renewal` needs to know when each heartbeat was sent, and because
//! libraries resume a session after a reconnect, which could shorten its timeout.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::join_all;

use super::members::{self, Account, Endpoint, Logins, Members, UrlSyntax};
use super::queue::watched::{Queueing, Queues};
use super::queue::{Grant, is_inbox};
use super::worker::is_grant;
use super::{Notifier, SessionLimit, Store, locked};
use crate::clock::{Clock, Instant};
use crate::proto::queue::QueueOp;
use crate::proto::{BatchReply, Credentials, Fault, FaultKind, NodeIdentity, Op, Reply};

mod admin;
mod budget;
mod check;
mod error;
mod format;
mod identity;
mod jute;
mod locks;
mod messages;
mod pool;
mod queue;
mod renewal;
mod root;
mod session;
mod subscriptions;

use error::{Error, UNIMPLEMENTED};
use identity::{Names, Peers};
use locks::{Locks, retry};
use pool::Pool;
use root::Root;
use session::Session;
use subscriptions::Waiters;

pub(super) const URL_SYNTAX: UrlSyntax = UrlSyntax {
    default_port: 2181,
    tls_scheme: "zookeepers",
    has_chroot: true,
    remedy: "write zookeeper://host:2181/optional/path, or with TLS zookeepers://host:2281; give user \
             names and passwords before the host, encoded as in %40 for @",
};

/// How often the client looks for its own locks whose TTL has run out.
const EXPIRY_INTERVAL: Duration = Duration::from_millis(200);

/// After this many expiry intervals, the extra sessions that hold no locks and were not used meanwhile are dropped.
const INTERVALS_PER_IDLE_CHECK: u64 = 300;

/// The delay before a connection first queries the server's `minSessionTimeout`, and the interval between retries. The
/// value is not needed in the first 3 s, because no heartbeat counts as a renewal before then. The delay saves
/// short-lived clients the query.
const TICK_QUERY_DELAY: Duration = Duration::from_secs(1);
const TICK_QUERY_INTERVAL: Duration = Duration::from_secs(30);

/// The servers of one ensemble.
#[derive(Clone, Debug)]
pub(crate) struct Ensemble {
    pub(super) members: Members,
    /// The TTL in milliseconds that the next connection's session must support, or zero for the default TTL. It is set
    /// when a lock needs a longer session and a second connection cannot be opened.
    next_ttl: Arc<AtomicU64>,
    names: Names,
    pub(super) session_limit: SessionLimit,
}

impl Ensemble {
    pub(super) fn new(members: Members) -> Self {
        Ensemble {
            members,
            next_ttl: Arc::default(),
            names: Names::default(),
            session_limit: SessionLimit::default(),
        }
    }
}

impl PartialEq for Ensemble {
    fn eq(&self, other: &Self) -> bool {
        self.members == other.members
    }
}

impl Eq for Ensemble {}

/// The connection to one server of an ensemble.
pub(crate) struct ZookeeperStore {
    locks: Arc<Locks>,
    /// Set from a connection without a root until a batch has found the root.
    peers: Option<Peers>,
    waiters: Waiters,
    queues: Arc<Queues>,
    /// Held by a batch and by [`expire_locks`], which must not overlap.
    batch_mutex: Arc<tokio::sync::Mutex<()>>,
    default_ttl: Duration,
    next_ttl: Arc<AtomicU64>,
    notifier: Notifier,
}

impl Store for ZookeeperStore {
    type Address = Ensemble;

    async fn connect(
        ensemble: Ensemble,
        credentials: Credentials,
        notifier: Notifier,
        default_ttl: Duration,
    ) -> Result<(Self, NodeIdentity), Fault> {
        let Ensemble {
            members,
            next_ttl,
            names,
            session_limit,
        } = ensemble;
        let account = Account::from_credentials(credentials)?;
        let ttl = match next_ttl.load(Relaxed) {
            0 => default_ttl,
            millis => Duration::from_millis(millis).max(default_ttl),
        };
        let rootless = Mutex::new(Vec::new());
        let connect = async |endpoint: Endpoint| {
            let started = now();
            let timeout = renewal::timeout_for(ttl, None);
            let session = Session::open(&endpoint, account.as_ref(), timeout).await?;
            let connect_time = now().since(started);
            let root = Root::new(&members.chroot, account.is_some());
            let id = identify(&session, &root).await;
            let id = id.map_err(|error| error.fault(&root.path))?;
            let (account, notifier, limit) =
                (account.clone(), notifier.clone(), session_limit.clone());
            let pool = Pool::new(
                session,
                ttl,
                connect_time,
                endpoint,
                account,
                notifier,
                limit,
            );
            if id.is_none() {
                locked(&rootless).push(Arc::clone(&pool.first));
            }
            let identity = members::identity(id.clone().unwrap_or_default());
            Ok(((Arc::new(Locks::new(root, pool)), id), identity))
        };
        let mut connected = members.connect_any(Logins::Quick, &connect).await;
        // Servers seem to be of different ensembles if another client creates the root between their replies.
        if connected.is_err() && !std::mem::take(&mut *locked(&rootless)).is_empty() {
            connected = members.connect_any(Logins::Quick, &connect).await;
        }
        let ((locks, id), _) = connected?;
        let peers = id
            .is_none()
            .then(|| Peers::new(std::mem::take(&mut *locked(&rootless)), &locks.pool.first));
        let identity = members::identity(names.of(id));
        let batch_mutex = Arc::default();
        notifier.spawn(expire_locks(
            Arc::clone(&locks),
            Arc::clone(&batch_mutex),
            notifier.clone(),
        ));
        notifier.spawn(learn_tick(Arc::clone(&locks)));
        let queues = Arc::new(Queues::new(notifier.clone()));
        let store = ZookeeperStore {
            waiters: Waiters::new(Arc::clone(&locks), notifier.clone(), Arc::clone(&queues)),
            queues,
            locks,
            peers,
            batch_mutex,
            default_ttl,
            next_ttl,
            notifier,
        };
        Ok((store, identity))
    }

    async fn serve(&mut self, batch: &[Op]) -> Result<BatchReply, Fault> {
        let refusal = self.find_root_for(batch).await.err();
        let _exclusive = self.batch_mutex.lock().await;
        let execute = async |op| match &refusal {
            Some(why) if is_grant(op) => Reply::Failed(why.clone()),
            _ => self.execute(op).await,
        };
        let replies = join_all(batch.iter().map(execute)).await;
        self.reconnect_if_session_is_too_short(batch, &replies);
        // ZooKeeper does not report its time.
        let time = None;
        Ok(BatchReply { time, replies })
    }
}

impl ZookeeperStore {
    /// Looks for the root until it exists, because every write needs its ACL. Only a grant creates it: the root gets
    /// its creator's ACL, and a call that only inspects may lack the service's login.
    async fn find_root_for(&mut self, batch: &[Op]) -> Result<(), Fault> {
        let (root, session) = (&self.locks.root, &self.locks.pool.first);
        let lookup = async {
            if batch.iter().any(is_grant) {
                root.open(session).await.map(Some)
            } else {
                root.read(session).await
            }
        };
        if let Some(peers) = &self.peers
            && peers.confirm_root(root, lookup).await?
        {
            self.peers = None;
        }
        Ok(())
    }

    async fn execute(&self, op: &Op) -> Reply {
        let locks = &*self.locks;
        let fault = |error: Error| error.fault(&locks.root.path);
        let result = match op {
            Op::Grant {
                key,
                owner,
                ttl_millis,
                proposal,
                contended,
                yields,
                ..
            } => {
                let grant = Grant::new(key, owner, *ttl_millis, *proposal);
                retry(|| locks.grant(grant, Queueing::outside(*yields, *contended))).await
            }
            Op::Queue { key, op } => {
                if let QueueOp::Grant { ttl_millis, .. } = op
                    && let ttl = Duration::from_millis(*ttl_millis)
                    && let Err(why) = locks.pool.check_waiters_ttl(ttl).await
                {
                    return Reply::Failed(why);
                }
                self.queues.execute(self, key, op).await
            }
            Op::Extend {
                key,
                owner,
                ttl_millis,
                ..
            } => retry(|| locks.extend(key, owner, Duration::from_millis(*ttl_millis))).await,
            Op::Raise {
                key,
                owner,
                to,
                past,
            } => retry(|| locks.raise(key, owner, *to, *past)).await,
            Op::Release { key, owner, .. } => {
                let released = retry(|| locks.release(key, owner)).await;
                self.queues.on_released(key);
                released
            }
            // Queue messages come from the queue's own watches, so the client's inbox needs no subscription.
            Op::Subscribe { key } | Op::Unsubscribe { key } if is_inbox(key) => Ok(Reply::Done),
            Op::Subscribe { key } => self.waiters.subscribe(key).await,
            Op::Unsubscribe { key } => self.waiters.unsubscribe(key).await,
            Op::Admin(op) => {
                let reply = admin::execute(locks, op, self.default_ttl).await;
                Ok(Reply::Admin(Box::new(reply.map_err(fault))))
            }
            // This store has no restart guard and no shared locks.
            Op::RecordFounders { .. }
            | Op::SetWriterIntent { .. }
            | Op::ClearWriterIntent { .. } => Ok(Reply::Done),
        };
        result.unwrap_or_else(|error| Reply::Failed(fault(error)))
    }

    /// Reconnects with a longer session if a grant or extension could not open the second connection that it needed.
    ///
    /// A lock with a long TTL needs a longer session, and so a second connection. But the server limits the connections
    /// from each host. If clients that all need a second connection have used up that limit, none of them would ever
    /// get its lock. So a client that holds no lock closes its connection, and opens the next one with a session for
    /// that TTL. The same applies to an extension that takes over a lock from a ticket or from an earlier connection.
    fn reconnect_if_session_is_too_short(&self, batch: &[Op], replies: &[Reply]) {
        for (op, reply) in batch.iter().zip(replies) {
            if let (
                Op::Grant { ttl_millis, .. }
                | Op::Extend { ttl_millis, .. }
                | Op::Queue {
                    op: QueueOp::Grant { ttl_millis, .. },
                    ..
                },
                Reply::Failed(why),
            ) = (op, reply)
                && (why.is_silence() || why.kind() == FaultKind::ConnectionRefused)
                && !self.locks.needs_connection()
            {
                self.next_ttl.store(*ttl_millis, Relaxed);
                let (notifier, why) = (self.notifier.clone(), why.clone());
                // The task runs after the replies have been passed on.
                tokio::spawn(async move { notifier.disconnected(why) });
                return;
            }
        }
    }
}

/// Checks the server's version, and returns the ensemble's id if the root exists.
async fn identify(session: &Session, root: &Root) -> Result<Option<String>, Error> {
    let watched = subscriptions::watch(session, &root.scratch_path());
    let id = root.read(session).await;
    // A server before 3.6 has no persistent watches. It replies `UNIMPLEMENTED`, and then closes the connection.
    if watched.await == Err(Error::Code(UNIMPLEMENTED)) {
        return Err(Error::Code(UNIMPLEMENTED));
    }
    id
}

/// Deletes this client's locks when their TTL has run out.
async fn expire_locks(
    locks: Arc<Locks>,
    batch_mutex: Arc<tokio::sync::Mutex<()>>,
    notifier: Notifier,
) {
    let mut more = false;
    for round in 1_u64.. {
        if !more {
            tokio::time::sleep(EXPIRY_INTERVAL).await;
        }
        let _exclusive = batch_mutex.lock().await;
        more = match locks.expire().await {
            Ok(more) => more,
            // Give up the connection. The session then expires, which deletes its locks.
            Err(error) => return notifier.disconnected(error.fault(&locks.root.path)),
        };
        if round.is_multiple_of(INTERVALS_PER_IDLE_CHECK) {
            locks.drop_idle_sessions();
        }
    }
}

/// Learns the server's `minSessionTimeout`, which bounds its `tickTime`. This is needed only while the sessions rely on
/// an assumed tick length.
async fn learn_tick(locks: Arc<Locks>) {
    tokio::time::sleep(jittered(TICK_QUERY_DELAY)).await;
    while locks.pool.assumes_tick() && locks.pool.min_timeout().await.is_none() {
        tokio::time::sleep(jittered(TICK_QUERY_INTERVAL)).await;
    }
}

/// Adds up to a half to a pause before a dial, so that clients do not dial together.
fn jittered(pause: Duration) -> Duration {
    pause + pause * (getrandom::u32().unwrap_or(0) % 500) / 1000
}

/// The current time, on a clock that keeps running while the machine is suspended, as the servers' timers do (P5).
fn now() -> Instant {
    Clock::Boot.now()
}

#[cfg(test)]
mod tests;
