//! What the attempts to connect to one server share: a limit on their threads, and the state of their name lookups.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use tokio::sync::oneshot;

use crate::proto::{Cause, Fault, FaultKind};

/// The most connection attempts that may run at once. An attempt that blocks indefinitely occupies a thread, so their
/// number must be limited.
pub(crate) const MAX_ATTEMPTS: usize = 4;

/// The most lookups that may run at once for the members of a store. Each occupies a thread, even after its attempt.
const MAX_LOOKUPS: usize = 32;

/// A lookup that takes this long has probably outlasted its attempt, so the next attempt may use its result.
const SLOW_LOOKUP: Duration = Duration::from_secs(2);

/// How long that result may be used. An older address may belong to another server.
const LOOKUP_LIFETIME: Duration = Duration::from_secs(5);

/// Each attempt's thread holds an `Arc` of this state, so the reference count shows how many attempts are running.
#[derive(Default)]
pub(crate) struct DialAttempts {
    lookups: Arc<Lookups>,
}

/// The name lookups for one server.
#[derive(Default)]
pub(crate) struct Lookups {
    running: AtomicUsize,
    late: Mutex<Option<LateAnswer>>,
    /// The answer to every lookup, for attempts that must reach one particular address.
    pinned: Option<SocketAddr>,
    /// The latest addresses of each name, and whether they have changed since they were taken.
    answers: Mutex<BTreeMap<(String, u16), BTreeSet<SocketAddr>>>,
    has_changed: AtomicBool,
    /// How often a name has moved to other addresses.
    moves: AtomicUsize,
}

struct LateAnswer {
    name: (String, u16),
    addresses: Vec<SocketAddr>,
    arrived: Instant,
}

tokio::task_local! {
    /// The lookups of the attempt that a store's thread is making.
    pub(crate) static LOOKUPS: Arc<Lookups>;
}

impl DialAttempts {
    /// Attempts that go to `address`, if there is one, whatever the server's name leads to.
    pub(crate) fn pinned(address: Option<SocketAddr>) -> Arc<Self> {
        let lookups = Arc::new(Lookups {
            pinned: address,
            ..Lookups::default()
        });
        Arc::new(DialAttempts { lookups })
    }

    /// Counts a new attempt, until the result is dropped.
    ///
    /// # Errors
    /// Too many attempts are blocked.
    pub(crate) fn begin(self: &Arc<Self>) -> Result<Arc<Self>, Fault> {
        if Arc::strong_count(self) <= MAX_ATTEMPTS {
            return Ok(Arc::clone(self));
        }
        let detail = format!("{MAX_ATTEMPTS} attempts to connect have not returned");
        Err(self
            .lookups
            .pending()
            .unwrap_or_else(|| Fault::new(FaultKind::Timeout, detail)))
    }

    pub(crate) fn lookups(&self) -> &Arc<Lookups> {
        &self.lookups
    }
}

impl Lookups {
    /// The fault to report for an overdue attempt, if a lookup is running.
    pub(crate) fn pending(&self) -> Option<Fault> {
        (self.running.load(Relaxed) > 0).then(Fault::slow_lookup)
    }

    /// All addresses that the server's names have, if they have changed since the last call.
    pub(crate) fn take_changed(&self) -> Option<Vec<SocketAddr>> {
        // The client's thread calls this in every turn, and must not wait for another thread.
        let answers = self
            .has_changed
            .load(Relaxed)
            .then(|| self.answers.try_lock().ok())??;
        self.has_changed.store(false, Relaxed);
        Some(answers.values().flatten().copied().collect())
    }

    pub(crate) fn moves(&self) -> usize {
        self.moves.load(Relaxed)
    }

    /// Looks up the server's names again, on a thread of its own. The result says whether there have been more than the
    /// `known` moves, whichever lookup has seen them.
    pub(crate) fn refresh(
        self: Arc<Self>,
        known: usize,
    ) -> Result<oneshot::Receiver<Result<bool, Fault>>, Fault> {
        if self.running.load(Relaxed) >= MAX_ATTEMPTS {
            return Err(Fault::slow_lookup());
        }
        let (reply, has_changed) = oneshot::channel();
        spawn("quorumlock-dns", move || {
            let before = self
                .answers
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .clone();
            // The name of a member that is down may have no address, so one answer is enough.
            let results = before.keys().map(|(host, port)| self.resolve(host, *port));
            let found = results.reduce(Result::or).transpose();
            let _ = reply.send(found.map(|_| self.moves() > known));
        })?;
        Ok(has_changed)
    }

    fn record(&self, name: (String, u16), addresses: &[SocketAddr]) {
        let addresses: BTreeSet<_> = addresses.iter().copied().collect();
        let mut answers = self.answers.lock().unwrap_or_else(PoisonError::into_inner);
        // Witnesses may name ever new primaries.
        if answers.len() > MAX_LOOKUPS {
            answers.clear();
        }
        if answers.get(&name) != Some(&addresses) {
            let has_moved = answers.insert(name, addresses).is_some();
            self.moves.fetch_add(usize::from(has_moved), Relaxed);
            self.has_changed.store(true, Relaxed);
        }
    }

    /// Resolves a host name. This blocks, and cannot be cancelled.
    pub(crate) fn resolve(&self, host: &str, port: u16) -> Result<Vec<SocketAddr>, Fault> {
        if let Some(address) = self.pinned {
            return Ok(vec![address]);
        }
        let (name, started) = ((host.to_owned(), port), Instant::now());
        let late = || self.late.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(answer) = late().take_if(|answer| answer.name == name)
            && answer.arrived.elapsed() < LOOKUP_LIFETIME
        {
            return Ok(answer.addresses);
        }
        self.running.fetch_add(1, Relaxed);
        let found = name.to_socket_addrs();
        self.running.fetch_sub(1, Relaxed);
        let addresses: Vec<_> = found.map_err(unresolved)?.collect();
        self.record(name.clone(), &addresses);
        if started.elapsed() >= SLOW_LOOKUP {
            let (addresses, arrived) = (addresses.clone(), Instant::now());
            *late() = Some(LateAnswer {
                name,
                addresses,
                arrived,
            });
        }
        Ok(addresses)
    }
}

/// Resolves a host name for a store, which may look up several at once.
#[cfg_attr(
    not(any(feature = "etcd", feature = "postgres", feature = "zookeeper")),
    expect(dead_code)
)]
pub(crate) async fn lookup(host: &str, port: u16) -> Result<Vec<SocketAddr>, Fault> {
    if let Ok(ip) = host.parse::<IpAddr>() {
        return Ok(vec![SocketAddr::new(ip, port)]);
    }
    let (host, lookups) = (
        host.to_owned(),
        LOOKUPS.try_with(Arc::clone).unwrap_or_default(),
    );
    if lookups.running.load(Relaxed) >= MAX_LOOKUPS {
        return Err(Fault::slow_lookup());
    }
    let (reply, answer) = oneshot::channel();
    // tokio's own lookup panics if the system refuses a thread.
    spawn("quorumlock-dns", move || {
        drop(reply.send(lookups.resolve(&host, port)))
    })?;
    answer
        .await
        .unwrap_or_else(|_| Err(FaultKind::Unresolved.into()))
}

/// Starts a thread.
///
/// # Errors
/// The system refuses it.
pub(crate) fn spawn(name: &str, run: impl FnOnce() + Send + 'static) -> Result<(), Fault> {
    let spawned = thread::Builder::new().name(name.into()).spawn(run);
    spawned.map(drop).map_err(|error| {
        let detail = format!(
            "this process cannot start a thread, so check its limits on threads and memory: {error}"
        );
        Fault::new(FaultKind::Unreachable, detail)
    })
}

/// The fault for `error`, if it says that this process or its machine has run out of file descriptors.
pub(super) fn out_of_descriptors(error: &io::Error) -> Option<Fault> {
    /// `WSAEMFILE` on Windows. `ENFILE` and `EMFILE` have the same numbers on every Unix.
    const CODES: &[i32] = if cfg!(windows) { &[10024] } else { &[23, 24] };
    CODES.contains(&error.raw_os_error()?).then(|| {
        let detail =
            format!("this process has no free file descriptor, so check `ulimit -n`: {error}");
        Fault::new(FaultKind::Unreachable, detail).caused_by(Cause::NoDescriptors)
    })
}

/// The fault for a failed name lookup. A resolver that cannot open a file or a socket reports an unknown name, so this
/// tests for that cause.
fn unresolved(error: io::Error) -> Fault {
    let socket = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::DGRAM, None);
    out_of_descriptors(&error)
        .or_else(|| out_of_descriptors(&socket.err()?))
        .unwrap_or_else(|| Fault::new(FaultKind::Unresolved, error.to_string()))
}
