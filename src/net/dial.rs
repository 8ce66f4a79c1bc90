//! Makes connections, each on a thread that ends with it.
//!
//! Host names, password files, certificates and the user's hooks may block for ever. Here they hold
//! up one node, and neither the client nor its end.

use std::io;
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
#[cfg(unix)]
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU8, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use socket2::{SockRef, TcpKeepalive};
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

use super::hook::{Hooks, Stream};
use super::socket::Socket;
use super::tls;
use crate::proto::{Credentials, Fault, FaultKind};
use crate::store;

/// Reads the password, or says why it cannot be read.
pub(crate) type ReadPassword = dyn Fn() -> Result<Option<String>, String> + Send + Sync;

/// Where a node is, and who we are there.
#[derive(Clone)]
pub(crate) struct Target {
    /// For errors and logs; never holds a secret.
    pub(crate) name: String,
    pub(crate) endpoint: Endpoint,
    pub(crate) database: i64,
    pub(crate) username: Option<String>,
    /// Read anew for every connection: passwords may change.
    pub(crate) password: Arc<ReadPassword>,
    /// What is made by code of the user's instead.
    pub(crate) hooks: Hooks,
}

impl Target {
    /// Who to log in as: read, or asked of the user's hook.
    pub(crate) async fn credentials(&self) -> Result<Credentials, Fault> {
        let denied = |detail: String| Fault::new(FaultKind::Auth, detail);
        let (username, password) = match &self.hooks.credentials {
            Some(hook) => {
                let database = format!("/{}", self.database);
                let place = self
                    .name
                    .strip_suffix(&database)
                    .filter(|_| self.database != 0);
                let given = hook(place.unwrap_or(&self.name).to_owned()).await;
                // Whoever has the credentials may be away for a moment.
                let given = given.map_err(|error| denied(error.to_string()).passing())?;
                (given.username, Some(given.password))
            }
            None => (None, (self.password)().map_err(denied)?),
        };
        let username = username.or_else(|| self.username.clone());
        Ok(Credentials { username, password })
    }
}

/// The address of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Endpoint {
    Tcp {
        host: String,
        port: u16,
    },
    Tls {
        host: String,
        port: u16,
        files: TlsFiles,
    },
    Unix {
        path: PathBuf,
    },
    /// Another store than Redis, which makes its connections by itself.
    Store(store::Address),
}

/// PEM files for a `rediss://` node; without a CA file the system's roots are trusted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct TlsFiles {
    pub(crate) ca: Option<PathBuf>,
    pub(crate) certificate: Option<PathBuf>,
    pub(crate) key: Option<PathBuf>,
}

/// A connection on which nothing has been said, and who we are on it.
pub(crate) type Made = (Box<dyn Socket>, Credentials);

/// A connection that is being made.
pub(crate) struct Dialling {
    pub(crate) made: oneshot::Receiver<Result<Made, Fault>>,
    stage: Arc<AtomicU8>,
    within: Duration,
}

impl Dialling {
    /// What to say if it has come no further in all its time.
    pub(crate) fn too_late(&self) -> Fault {
        let (kind, what) = STAGES[usize::from(self.stage.load(Relaxed))];
        let limit = self.within.as_millis();
        Fault::new(kind, format!("{what} within {limit} ms"))
    }
}

/// How far a connection has come, as an index into [`STAGES`].
const ASKING: u8 = 0;
const RESOLVING: u8 = 1;
const REACHING: u8 = 2;
const SECURING: u8 = 3;
const STAGES: [(FaultKind, &str); 4] = [
    (FaultKind::Timeout, "no credentials"),
    (FaultKind::Timeout, "no address for the host name"),
    (FaultKind::Timeout, "no connection"),
    // A server without TLS waits for the rest of what it takes for a command.
    (FaultKind::Tls, "not a TLS port? No handshake"),
];

/// What the tries to connect to one node share: the addresses that one of them got too late for itself, and
/// when. Each has a clone until its thread ends.
pub(crate) type Tries = Mutex<Option<(Instant, Vec<SocketAddr>)>>;

/// For how long the next try may use them: an address may be another server's after that.
const FRESH: Duration = Duration::from_secs(5);

/// Begins to connect. The socket will belong to `reactor`, the runtime of the client's thread.
pub(crate) fn dial(
    target: Target,
    within: Duration,
    reactor: Handle,
    tries: Arc<Tries>,
) -> Dialling {
    let (mut reply, made) = oneshot::channel();
    let stage = Arc::new(AtomicU8::new(ASKING));
    let dialler = Dialler {
        until: Instant::now() + within,
        stage: Arc::clone(&stage),
        reactor,
        tries,
    };
    let run = move || {
        let runtime = match Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => runtime,
            Err(error) => {
                let _ = reply.send(Err(socket_fault(error)));
                return;
            }
        };
        let made = runtime.block_on(async {
            tokio::select! {
                biased;
                // Nobody waits for it any more.
                () = reply.closed() => Err(FaultKind::Timeout.into()),
                made = dialler.make(&target) => made,
            }
        });
        let _ = reply.send(made);
        // A name that a hook looks up cannot be stopped, and is not waited for.
        runtime.shutdown_background();
    };
    // Without a thread the reply is dropped, which says enough.
    let _ = thread::Builder::new()
        .name("quorumlock-dial".into())
        .spawn(run);
    Dialling {
        made,
        stage,
        within,
    }
}

struct Dialler {
    until: Instant,
    stage: Arc<AtomicU8>,
    reactor: Handle,
    tries: Arc<Tries>,
}

impl Dialler {
    async fn make(&self, target: &Target) -> Result<Made, Fault> {
        let credentials = target.credentials().await?;
        let socket: Box<dyn Socket> = match &target.endpoint {
            Endpoint::Tcp { host, port } => match self.reach(target, host, *port).await? {
                Stream::Tcp(tcp) => Box::new(self.adopt(tcp)?),
                #[cfg(unix)]
                Stream::Unix(unix) => self.adopt_unix(unix)?,
            },
            Endpoint::Tls { host, port, files } => {
                #[cfg_attr(not(unix), allow(irrefutable_let_patterns))]
                let Stream::Tcp(tcp) = self.reach(target, host, *port).await? else {
                    let detail = "TLS is laid over TCP only, and connect_with gave something else";
                    return Err(Fault::new(FaultKind::Tls, detail));
                };
                self.stage.store(SECURING, Relaxed);
                Box::new(tls::handshake(self.adopt(tcp)?, host, files, &[]).await?)
            }
            #[cfg(unix)]
            Endpoint::Unix { path } => {
                self.stage.store(REACHING, Relaxed);
                self.adopt_unix(UnixStream::connect(path).map_err(socket_fault)?)?
            }
            #[cfg(not(unix))]
            Endpoint::Unix { .. } => return Err(FaultKind::Unreachable.into()),
            Endpoint::Store(_) => return Err(FaultKind::Unreachable.into()),
        };
        Ok((socket, credentials))
    }

    /// Connects to a host, whose name is resolved anew each time.
    async fn reach(&self, target: &Target, host: &str, port: u16) -> Result<Stream, Fault> {
        let connected = if let Some(hook) = &target.hooks.connect {
            self.stage.store(REACHING, Relaxed);
            hook((host.to_owned(), port)).await.map_err(socket_fault)?
        } else {
            self.stage.store(RESOLVING, Relaxed);
            let addresses = self.resolve(host, port)?;
            self.stage.store(REACHING, Relaxed);
            // One share more than there are addresses is for what comes after.
            let shares = u32::try_from(addresses.len() + 1).unwrap_or(u32::MAX);
            let left = self.until.saturating_duration_since(Instant::now());
            reach(&addresses, left / shares).await?.into()
        };
        connected.0.map_err(socket_fault)
    }

    /// It may block for long, and this try counts until it comes back.
    fn resolve(&self, host: &str, port: u16) -> Result<Vec<SocketAddr>, Fault> {
        let late = || self.tries.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, addresses)) = late().take().filter(|(at, _)| at.elapsed() < FRESH) {
            return Ok(addresses);
        }
        let addresses = (host, port).to_socket_addrs().map_err(unresolved)?;
        let (addresses, now): (Vec<_>, _) = (addresses.collect(), Instant::now());
        if now >= self.until {
            // Nobody waits for this try any more. A slow name server would hold up the next one, too.
            *late() = Some((now, addresses.clone()));
        }
        Ok(addresses)
    }

    fn adopt(&self, tcp: TcpStream) -> Result<tokio::net::TcpStream, Fault> {
        let adopt = || {
            tcp.set_nonblocking(true)?;
            tune(&SockRef::from(&tcp))?;
            let _reactor = self.reactor.enter();
            tokio::net::TcpStream::from_std(tcp)
        };
        adopt().map_err(socket_fault)
    }

    #[cfg(unix)]
    fn adopt_unix(&self, unix: UnixStream) -> Result<Box<dyn Socket>, Fault> {
        let _reactor = self.reactor.enter();
        let adopted = unix.set_nonblocking(true);
        let adopted = adopted.and_then(|()| tokio::net::UnixStream::from_std(unix));
        Ok(Box::new(adopted.map_err(socket_fault)?))
    }
}

/// No delay for small writes, and probes that find out while nothing is said that the server vanished, or
/// that a firewall has forgotten the connection.
pub(crate) fn tune(tcp: &SockRef<'_>) -> io::Result<()> {
    let keepalive = TcpKeepalive::new()
        .with_time(Duration::from_secs(5))
        .with_interval(Duration::from_secs(1));
    #[cfg(not(target_os = "openbsd"))]
    let keepalive = keepalive.with_retries(3);
    tcp.set_tcp_nodelay(true)?;
    tcp.set_tcp_keepalive(&keepalive)
}

/// Tries one address after the other. Each but the last has so long for it: an address of a network that
/// swallows everything leaves the others their turn.
pub(crate) async fn reach(
    addresses: &[SocketAddr],
    turn: Duration,
) -> Result<tokio::net::TcpStream, Fault> {
    let (last, others) = addresses.split_last().ok_or(FaultKind::Unresolved)?;
    // What the first one says: the last may be of a network that this machine does not have.
    let mut why = None;
    for address in others {
        let connected = tokio::net::TcpStream::connect(address);
        let connected = tokio::time::timeout(turn, connected).await;
        match connected.unwrap_or_else(|late| Err(late.into())) {
            Ok(tcp) => return Ok(tcp),
            Err(error) => why = why.or(Some(error)),
        }
    }
    let connected = tokio::net::TcpStream::connect(last).await;
    connected.map_err(|error| socket_fault(why.unwrap_or(error)))
}

/// A host name has no address.
pub(crate) fn unresolved(error: io::Error) -> Fault {
    Fault::new(FaultKind::Unresolved, error.to_string())
}

/// The class of a socket's error.
pub(crate) fn socket_fault(error: io::Error) -> Fault {
    let kind = match error.kind() {
        _ if tls::is_of_tls(&error) => FaultKind::Tls,
        io::ErrorKind::ConnectionRefused | io::ErrorKind::NotFound => FaultKind::ConnectionRefused,
        io::ErrorKind::ConnectionReset
        | io::ErrorKind::ConnectionAborted
        | io::ErrorKind::BrokenPipe
        | io::ErrorKind::UnexpectedEof => FaultKind::ConnectionLost,
        io::ErrorKind::TimedOut => FaultKind::Timeout,
        _ => FaultKind::Unreachable,
    };
    Fault::new(kind, error.to_string())
}

#[cfg(test)]
mod tests;
