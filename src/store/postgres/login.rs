//! Logs in at one address: the socket, TLS as `sslmode` says, and the password.

use std::error::Error as _;
use std::io;
use std::net::SocketAddr;

use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_postgres::config::{self, ChannelBinding, SslNegotiation};
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Config, Error};

use super::address::{Address, Server, SslMode, Tcp, default_host};
use super::stream::{Connection, NoHandshake, Stream};
use super::{errors, pgpass};
use crate::net::dial::socket_fault;
use crate::net::no_signal::NoSignal;
use crate::proto::{Credentials, Fault, FaultKind};
use crate::store::worker::report_reached;

/// The SSLRequest message: its length, and the code 1234.5679.
const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 47];

/// One address of a server.
pub(super) enum Endpoint {
    Tcp(SocketAddr),
    #[cfg(unix)]
    Unix(std::path::PathBuf),
}

/// What is needed to log in at any address of one server.
pub(super) struct Login<'a> {
    address: &'a Address,
    #[cfg_attr(not(feature = "tls-no-provider"), expect(dead_code))]
    server: &'a Server,
    config: Config,
    /// Why the password file was not used.
    ignored_file: Option<String>,
}

type LoggedIn = (Client, Connection);

/// A stream, and its server's certificate hash for channel binding.
type Transport = (Box<dyn Stream>, Option<Vec<u8>>);

/// A login that has failed.
struct Failure {
    fault: Fault,
    /// Whether the server has refused a login that may work with TLS if it was made without, or the other way round.
    /// A failed handshake does not count: anyone on the path could cause one, and then read the plain text.
    depends_on_tls: bool,
    /// Whether the server itself has blamed the presence or absence of TLS.
    blames_tls: bool,
    /// Whether TLS itself has failed, and not the login inside it.
    is_alert: bool,
}

impl From<Fault> for Failure {
    fn from(fault: Fault) -> Self {
        Failure {
            fault,
            depends_on_tls: false,
            blames_tls: false,
            is_alert: false,
        }
    }
}

impl<'a> Login<'a> {
    /// Reads the password file anew, because passwords change while services run.
    pub(super) fn new(
        address: &'a Address,
        server: &'a Server,
        credentials: &Credentials,
    ) -> Result<Self, Fault> {
        let user = credentials
            .username
            .clone()
            .or(address.default_user.clone());
        let user = user.or_else(|| whoami::username().ok());
        let user =
            user.ok_or_else(|| Fault::new(FaultKind::Auth, "no user name: set one in the URL"))?;
        let database = address.database.as_deref().unwrap_or(&user);
        let default_password = address.default_password.as_ref().map(|it| it.0.clone());
        let mut password = credentials.password.clone().or(default_password);
        let mut ignored_file = None;
        if let (None, Some(file)) = (&password, &address.password_file) {
            let is_default = server.host == default_host();
            let host = if is_default {
                "localhost"
            } else {
                &server.host
            };
            match pgpass::find(file, [host, &server.port.to_string(), database, &user]) {
                Ok(found) => password = found,
                Err(why) => ignored_file = Some(why),
            }
        }
        let mut config = Config::new();
        config.user(&user).dbname(database);
        config.application_name(&address.application_name);
        config.channel_binding(address.channel_binding);
        // TLS is set up here. These make tokio-postgres hand the stream straight to `NoHandshake`.
        config.ssl_mode(config::SslMode::Require);
        config.ssl_negotiation(SslNegotiation::Direct);
        if let Some(password) = password {
            config.password(password);
        }
        if let Some(options) = &address.options {
            config.options(options);
        }
        Ok(Login {
            address,
            server,
            config,
            ignored_file,
        })
    }

    pub(super) async fn at(&self, endpoint: &Endpoint) -> Result<LoggedIn, Fault> {
        match *endpoint {
            Endpoint::Tcp(socket) => self.over_tcp(socket).await,
            // As in libpq, `sslmode` does not apply to a Unix socket.
            #[cfg(unix)]
            Endpoint::Unix(ref path) => {
                let stream = tokio::net::UnixStream::connect(path).await;
                let stream = NoSignal(stream.map_err(socket_fault)?);
                report_reached();
                let transport: Transport = (Box::new(stream), None);
                self.authenticate(transport).await.map_err(|it| it.fault)
            }
        }
    }

    async fn over_tcp(&self, socket: SocketAddr) -> Result<LoggedIn, Fault> {
        let mode = self.address.ssl.mode;
        let outcome = match mode {
            _ if mode.is_required() => self.with_tls(socket).await,
            _ if mode == SslMode::Disable || !cfg!(feature = "tls-no-provider") => {
                self.without_tls(socket).await.map_err(needs_tls)
            }
            SslMode::Allow => match self.without_tls(socket).await {
                Err(first) if first.depends_on_tls => self.with_tls(socket).await,
                outcome => outcome,
            },
            _ => match self.with_tls(socket).await {
                Err(first) if first.depends_on_tls => {
                    // If the server insists on TLS, the first failure is the one to report.
                    let pick = |second: Failure| if second.depends_on_tls { first } else { second };
                    self.without_tls(socket).await.map_err(pick)
                }
                outcome => outcome,
            },
        };
        outcome.map_err(|failure| failure.fault)
    }

    async fn without_tls(&self, socket: SocketAddr) -> Result<LoggedIn, Failure> {
        let tcp = dial(socket, self.address.tcp).await?;
        self.authenticate((Box::new(NoSignal(tcp)), None)).await
    }

    /// Goes on without TLS if the server has none and `sslmode` allows that.
    async fn with_tls(&self, socket: SocketAddr) -> Result<LoggedIn, Failure> {
        let mut tcp = dial(socket, self.address.tcp).await?;
        if self.address.ssl.is_direct || offers_tls(&mut tcp).await? {
            let transport = self.secure(tcp).await;
            let transport = transport.map_err(|fault| self.failed_handshake(fault))?;
            let outcome = self.authenticate(transport).await;
            // With TLS 1.3, a server refuses the client's certificate only in its first reply.
            return outcome.map_err(|failure| Failure {
                fault: if failure.is_alert {
                    self.failed_handshake(failure.fault)
                } else {
                    failure.fault
                },
                ..failure
            });
        }
        if self.address.ssl.mode.is_required() {
            let detail = "the server does not offer TLS, which sslmode asks for";
            return Err(Fault::new(FaultKind::Tls, detail).into());
        }
        let outcome = self.authenticate((Box::new(NoSignal(tcp)), None)).await;
        outcome.map_err(|failure| Failure {
            depends_on_tls: false,
            ..failure
        })
    }

    /// Names the way to plain text, which libpq would take by itself under `sslmode=prefer`.
    fn failed_handshake(&self, fault: Fault) -> Fault {
        if self.address.ssl.mode != SslMode::Prefer || fault.kind() != FaultKind::Tls {
            return fault;
        }
        let said = fault.detail().unwrap_or("the handshake failed");
        let detail = format!("{said}; or connect without encryption, with sslmode=disable");
        fault.with_detail(detail)
    }

    #[cfg(feature = "tls-no-provider")]
    async fn secure(&self, tcp: TcpStream) -> Result<Transport, Fault> {
        super::tls::handshake(tcp, &self.server.host, self.address).await
    }

    #[cfg(not(feature = "tls-no-provider"))]
    async fn secure(&self, _tcp: TcpStream) -> Result<Transport, Fault> {
        let detail = "this build has no TLS: enable the feature `tls`";
        Err(Fault::new(FaultKind::Tls, detail))
    }

    async fn authenticate(&self, (stream, binding): Transport) -> Result<LoggedIn, Failure> {
        if binding.is_none() && self.address.channel_binding == ChannelBinding::Require {
            let detail = "channel_binding=require needs TLS, and a certificate that is signed with \
                          RSA or ECDSA";
            return Err(Failure {
                depends_on_tls: true,
                ..Fault::new(FaultKind::Tls, detail).into()
            });
        }
        let outcome = self.config.connect_raw(stream, NoHandshake(binding)).await;
        outcome.map_err(|error| self.failure(error))
    }

    fn failure(&self, error: Error) -> Failure {
        // pg_hba.conf has separate lines for TLS and plain connections. A wrong password has another
        // code, and is not sent a second time.
        let is_rule = error.code() == Some(&SqlState::INVALID_AUTHORIZATION_SPECIFICATION);
        let message = error.as_db_error().map_or("", |it| it.message());
        let blames_tls = mentions_tls(message);
        let depends_on_tls = is_rule && message.contains("pg_hba.conf") || blames_tls;
        let is_alert = error.source().is_some_and(|cause| cause.is::<io::Error>());
        let fault = errors::login_fault(error, self.ignored_file.as_deref());
        Failure {
            // A missing client certificate or channel binding has the kind `Tls` too.
            depends_on_tls: depends_on_tls || fault.kind() == FaultKind::Tls && !is_alert,
            fault,
            blames_tls,
            is_alert,
        }
    }
}

/// Whether a server's message blames the presence or absence of TLS. Poolers and providers have
/// no common code for that.
fn mentions_tls(message: &str) -> bool {
    ["SSL", "sslmode", "no encryption"]
        .iter()
        .any(|it| message.contains(it))
}

/// Points to `sslmode` if a server has refused a login for which TLS was not tried.
fn needs_tls(failure: Failure) -> Failure {
    let Some(said) = failure.fault.detail().filter(|_| failure.blames_tls) else {
        return failure;
    };
    let detail = format!("refused without TLS, so try sslmode=require: {said}");
    Fault::new(FaultKind::Tls, detail).into()
}

async fn dial(socket: SocketAddr, options: Tcp) -> Result<TcpStream, Fault> {
    let tcp = TcpStream::connect(socket).await.map_err(socket_fault)?;
    report_reached();
    let tune = |socket: SockRef<'_>| {
        socket.set_tcp_nodelay(true)?;
        #[cfg(target_os = "linux")]
        if options.user_timeout.is_some() {
            socket.set_tcp_user_timeout(options.user_timeout)?;
        }
        if !options.keepalives {
            return Ok(());
        }
        let keepalive = TcpKeepalive::new().with_time(options.idle);
        #[cfg(not(target_os = "openbsd"))]
        let keepalive = keepalive
            .with_interval(options.interval)
            .with_retries(options.count);
        socket.set_tcp_keepalive(&keepalive)
    };
    // Some systems and sandboxes refuse these options, and the connection works without them.
    let _ = tune(SockRef::from(&tcp));
    Ok(tcp)
}

/// Asks the server for TLS. Exactly one byte is read, so that nothing which was sent in plain text
/// can pass for part of the encrypted stream.
async fn offers_tls(tcp: &mut TcpStream) -> Result<bool, Fault> {
    tcp.write_all(&SSL_REQUEST).await.map_err(socket_fault)?;
    match tcp.read_u8().await.map_err(socket_fault)? {
        b'S' => Ok(true),
        b'N' => Ok(false),
        b'E' => Err(Fault::new(
            FaultKind::ServerError,
            "the server cannot take a connection now",
        )),
        _ => Err(Fault::new(
            FaultKind::Protocol,
            "this is not a PostgreSQL server",
        )),
    }
}
