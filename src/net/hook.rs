//! Connections and credentials that come from functions of the user.

use std::fmt;
use std::io;
use std::net::TcpStream;
#[cfg(unix)]
use std::os::unix::net::UnixStream;
use std::sync::Arc;

use futures::future::LocalBoxFuture;

type Hook<A, T> = Arc<dyn Fn(A) -> LocalBoxFuture<'static, io::Result<T>> + Send + Sync>;

/// The user's functions. They run on the dialling thread, and may block.
#[derive(Clone, Default)]
pub(crate) struct Hooks {
    /// Makes a connection to a host and port.
    pub(crate) connect: Option<Hook<(String, u16), Connected>>,
    /// Returns the credentials for the node with the given name.
    pub(crate) credentials: Option<Hook<String, Credentials>>,
}

impl fmt::Debug for Hooks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Hooks")
            .field("connect", &self.connect.is_some())
            .field("credentials", &self.credentials.is_some())
            .finish()
    }
}

/// A new connection to a node, for [`Config::connect_with`](crate::Config::connect_with). Convert it from a connected
/// TCP or Unix socket of the standard library or of tokio, on which nothing has been sent yet.
///
/// ```
/// use std::net::{TcpListener, TcpStream};
/// use quorumlock::Connected;
///
/// let listener = TcpListener::bind("127.0.0.1:0")?;
/// let connected = Connected::from(TcpStream::connect(listener.local_addr()?)?);
/// # drop(connected);
/// # Ok::<(), std::io::Error>(())
/// ```
pub struct Connected(pub(crate) io::Result<Stream>);

/// A socket that is not registered with any runtime.
pub(crate) enum Stream {
    Tcp(TcpStream),
    #[cfg(unix)]
    Unix(UnixStream),
}

impl From<TcpStream> for Connected {
    fn from(tcp: TcpStream) -> Self {
        Connected(Ok(Stream::Tcp(tcp)))
    }
}

/// Deregisters the socket from its tokio runtime.
impl From<tokio::net::TcpStream> for Connected {
    fn from(tcp: tokio::net::TcpStream) -> Self {
        Connected(tcp.into_std().map(Stream::Tcp))
    }
}

#[cfg(unix)]
impl From<UnixStream> for Connected {
    fn from(unix: UnixStream) -> Self {
        Connected(Ok(Stream::Unix(unix)))
    }
}

/// Deregisters the socket from its tokio runtime.
#[cfg(unix)]
impl From<tokio::net::UnixStream> for Connected {
    fn from(unix: tokio::net::UnixStream) -> Self {
        Connected(unix.into_std().map(Stream::Unix))
    }
}

impl fmt::Debug for Connected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connected").finish_non_exhaustive()
    }
}

/// The login for a connection, for [`Config::credentials_with`](crate::Config::credentials_with).
/// `Debug` does not show the password.
///
/// ```
/// use quorumlock::Credentials;
///
/// let who = Credentials::new("of the hour").username("locker");
/// assert_eq!(format!("{who:?}"), r#"Credentials { username: Some("locker"), .. }"#);
/// ```
#[derive(Clone)]
pub struct Credentials {
    pub(crate) username: Option<String>,
    pub(crate) password: String,
}

impl Credentials {
    /// Creates credentials with this password. The user name is the one configured for the node, or else the default
    /// user.
    ///
    /// ```
    /// let who = quorumlock::Credentials::new("of the hour");
    /// assert!(!format!("{who:?}").contains("of the hour"));
    /// ```
    #[must_use]
    pub fn new(password: impl Into<String>) -> Self {
        Credentials {
            username: None,
            password: password.into(),
        }
    }

    /// Logs in as this user, overriding any user name that is configured for the node.
    ///
    /// ```
    /// let who = quorumlock::Credentials::new("of the hour").username("locker");
    /// assert!(format!("{who:?}").contains("locker"));
    /// ```
    #[must_use]
    pub fn username(mut self, name: impl Into<String>) -> Self {
        self.username = Some(name.into());
        self
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials")
            .field("username", &self.username)
            .finish_non_exhaustive()
    }
}
