//! A PostgreSQL connection string, with the meaning that libpq gives it.
//!
//! The parser of tokio-postgres is not used. It lacks most TLS parameters and the `PG*` variables, and it adds `?host=`
//! and `?port=` to the URL's host and port, whereas libpq replaces them.

use std::fmt;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio_postgres::config::ChannelBinding;

use crate::error::ConfigError;
use crate::net::tls::TlsOptions;
use crate::store::{ParsedUrl, locked};

mod parameters;
mod search_path;
mod ssl;
mod syntax;
#[cfg(test)]
mod tests;

use parameters::{Environment, Parameters, user_file};
pub(super) use ssl::{Ssl, SslMode};

/// Where the server is, and how to connect to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Address {
    pub(super) servers: Vec<Server>,
    /// Whether the servers are tried in random order (`load_balance_hosts=random`).
    pub(super) shuffle: bool,
    /// Whether the session must accept writes (`target_session_attrs=read-write`).
    pub(super) needs_writable: bool,
    pub(super) database: Option<String>,
    /// User and password from the service file or the environment. The node's own user and password take precedence.
    pub(super) default_user: Option<String>,
    pub(super) default_password: Option<Secret>,
    pub(super) password_file: Option<PathBuf>,
    pub(super) options: Option<String>,
    pub(super) application_name: String,
    /// The time limit for connecting, which applies separately to each address of each server.
    pub(super) connect_timeout: Option<Duration>,
    pub(super) tcp: Tcp,
    pub(super) channel_binding: ChannelBinding,
    pub(super) ssl: Ssl,
    /// The node's own TLS settings, which override those in `ssl`. `None` unless TLS is required.
    pub(crate) tls: Option<TlsOptions>,
    pub(super) pool_mode: Option<PoolMode>,
    pub(crate) namespace: Namespace,
}

/// One entry of the list of hosts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Server {
    /// A name, an IP address, or the directory of a socket.
    pub(super) host: String,
    /// The address from `hostaddr`. If it is set, the client connects to it without resolving `host`.
    pub(super) ip: Option<IpAddr>,
    pub(super) port: u16,
}

/// The options of a TCP socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Tcp {
    pub(super) keepalives: bool,
    pub(super) idle: Duration,
    pub(super) interval: Duration,
    pub(super) count: u32,
    pub(super) user_timeout: Option<Duration>,
}

/// The mode of a connection pooler, as the `pool_mode` parameter declares it. Without that parameter, a pooler is
/// assumed to be in transaction mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PoolMode {
    Session,
    Transaction,
}

/// A password that `Debug` does not show.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Secret(pub(super) String);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[secret]")
    }
}

/// The parts of the lock table's location that the node's name does not show, but that the configuration fingerprint
/// must include: a schema other than `public`, and a database that the connection string does not name.
///
/// Only the server knows these for certain, so each connection records them here, and all clones share the value.
/// Before the first connection, the schemas in the connection string's `search_path` are used instead.
#[derive(Clone, Debug)]
pub(crate) struct Namespace(Arc<Mutex<Option<String>>>);

impl Namespace {
    fn configured(options: Option<&str>) -> Self {
        Namespace(Arc::new(Mutex::new(options.and_then(search_path::schemas))))
    }

    pub(crate) fn get(&self) -> Option<String> {
        locked(&self.0).clone()
    }

    pub(super) fn set(&self, namespace: Option<String>) {
        *locked(&self.0) = namespace;
    }
}

/// All namespaces compare equal. A namespace is reported by the server or derived from `options`, so it must not make
/// two otherwise equal addresses differ.
impl PartialEq for Namespace {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Namespace {}

const DEFAULT_PORT: u16 = 5432;

impl Address {
    /// Parses a URL or a string of `key=value` pairs, with defaults from the service file and the
    /// `PG*` variables.
    ///
    /// # Errors
    /// The error names the parameter that is wrong, and never a value.
    pub(crate) fn read(text: &str) -> Result<ParsedUrl<Address>, ConfigError> {
        let environment = |name: &str| std::env::var(name).ok().filter(|it| !it.is_empty());
        Address::read_in(text, &environment)
    }

    fn read_in(
        text: &str,
        environment: Environment<'_>,
    ) -> Result<ParsedUrl<Address>, ConfigError> {
        let mut parameters = syntax::parse(text)?;
        let (username, password) = (parameters.text("user"), parameters.text("password"));
        parameters.add_defaults(environment)?;
        let address = Address::new(&parameters, environment)?;
        Ok(ParsedUrl {
            name: address.name(),
            address,
            username,
            password,
        })
    }

    fn new(parameters: &Parameters, environment: Environment<'_>) -> Result<Address, ConfigError> {
        // These parameters are only validated: the client supports neither GSSAPI encryption, nor a protocol other than
        // 3.0, nor replication connections.
        parameters.choice("gssencmode", &[("disable", ()), ("prefer", ())])?;
        parameters.choice("min_protocol_version", &[("3.0", ())])?;
        parameters.choice(
            "replication",
            &["false", "off", "no", "0"].map(|it| (it, ())),
        )?;

        let attrs = "target_session_attrs";
        if let Some("read-only" | "standby" | "prefer-standby") = parameters.get(attrs) {
            let problem = "asks for a standby, and locks need the primary";
            return Err(parameters.invalid(attrs, problem, "write read-write, or remove it"));
        }
        let writable = [("any", false), ("primary", false), ("read-write", true)];
        let shuffle = [("disable", false), ("random", true)];
        let channel_binding = [
            ("disable", ChannelBinding::Disable),
            ("prefer", ChannelBinding::Prefer),
            ("require", ChannelBinding::Require),
        ];
        let pool_modes = [
            ("session", PoolMode::Session),
            ("transaction", PoolMode::Transaction),
        ];
        let servers = servers(parameters)?;
        let ssl = Ssl::new(parameters, environment)?;
        let needs_tls = ssl.mode.is_required() && !servers.iter().all(Server::is_socket);
        let own_tls = ssl::own_options(parameters)?;
        if !own_tls.is_empty() && !needs_tls {
            return Err(ConfigError::new(
                "has ca_file, cert_file, key_file or tls_verify, but does not require TLS",
                "add sslmode=require and name a host, or drop them",
            ));
        }
        let application_name = parameters.get("application_name");
        let application_name = application_name.or(parameters.get("fallback_application_name"));
        let password_file = parameters.get("passfile").map(PathBuf::from);
        Ok(Address {
            servers,
            shuffle: parameters.choice("load_balance_hosts", &shuffle)? == Some(true),
            needs_writable: parameters.choice(attrs, &writable)? == Some(true),
            database: parameters.text("dbname"),
            default_user: parameters.text("user"),
            default_password: parameters.text("password").map(Secret),
            password_file: password_file
                .or_else(|| user_file(environment, ".pgpass", "pgpass.conf")),
            options: parameters.text("options"),
            application_name: application_name.unwrap_or("quorumlock").to_owned(),
            connect_timeout: positive(parameters, "connect_timeout")?.map(Duration::from_secs),
            tcp: Tcp::new(parameters)?,
            channel_binding: (parameters.choice("channel_binding", &channel_binding)?)
                .unwrap_or(ChannelBinding::Prefer),
            ssl,
            tls: needs_tls.then_some(own_tls),
            pool_mode: parameters.choice("pool_mode", &pool_modes)?,
            namespace: Namespace::configured(parameters.get("options")),
        })
    }

    /// The files and the level of verification that a connection made now would use.
    pub(crate) fn effective_tls(&self) -> TlsOptions {
        self.ssl.complete(self.tls.clone().unwrap_or_default())
    }

    /// The servers and the database, for errors, logs and the fingerprint.
    fn name(&self) -> String {
        let servers: Vec<_> = self.servers.iter().map(Server::to_string).collect();
        match self.named_database() {
            Some(database) => format!("{}/{database}", servers.join(",")),
            None => servers.join(","),
        }
    }

    /// The database, if it is part of the node's name.
    pub(super) fn named_database(&self) -> Option<&str> {
        self.database.as_deref().filter(|name| is_plain(name))
    }
}

/// Whether text can be shown as a name, and is unlikely to be a stray part of a password.
fn is_plain(text: &str) -> bool {
    text.chars()
        .all(|it| it.is_ascii_alphanumeric() || "-_.:".contains(it))
}

/// Reads a numeric parameter. Returns `None` for zero or less, which libpq takes to mean the default.
fn positive(parameters: &Parameters, key: &str) -> Result<Option<u64>, ConfigError> {
    let number = parameters.number::<i32>(key)?;
    Ok(number
        .and_then(|it| u64::try_from(it).ok())
        .filter(|it| *it > 0))
}

/// Pairs up `host`, `hostaddr` and `port`.
fn servers(parameters: &Parameters) -> Result<Vec<Server>, ConfigError> {
    let [hosts, ips, ports] = ["host", "hostaddr", "port"].map(|key| parameters.list(key));
    let count = hosts.len().max(ips.len()).max(1);
    let mismatch = |key| parameters.invalid(key, "does not fit `host`", "give one for each host");
    if !hosts.is_empty() && !ips.is_empty() && hosts.len() != ips.len() {
        return Err(mismatch("hostaddr"));
    }
    if ports.len() > 1 && ports.len() != count {
        return Err(mismatch("port"));
    }
    let invalid = |key, problem| {
        let remedy = "write postgres://user@host:5432/database, and escape the password";
        parameters.invalid(key, problem, remedy)
    };
    let server = |index: usize| {
        let ip = ips.get(index).filter(|ip| !ip.is_empty());
        let ip = ip.map(|ip| ip.parse::<IpAddr>()).transpose();
        let ip = ip.map_err(|_| invalid("hostaddr", "is not an IP address"))?;
        let port = match ports.get(index).or(ports.first()).map(|it| it.trim()) {
            None | Some("") => Some(DEFAULT_PORT),
            Some(port) => port.parse().ok().filter(|port| *port > 0),
        };
        let port = port.ok_or_else(|| invalid("port", "is not a number from 1 to 65535"))?;
        let host = match hosts.get(index) {
            Some(&host) if !host.is_empty() => host.to_owned(),
            _ => ip.map_or_else(|| default_host().to_owned(), |ip| ip.to_string()),
        };
        let server = Server { host, ip, port };
        match server.is_socket() || is_plain(&server.host) {
            true => Ok(server),
            false => Err(invalid(
                "host",
                "is neither a name, an address nor a directory",
            )),
        }
    };
    (0..count).map(server).collect()
}

/// The host that psql uses if none is given. On Unix it is a socket directory that is chosen when libpq is built:
/// distributions use `/var/run/postgresql`, and PostgreSQL's own default is `/tmp`.
pub(super) fn default_host() -> &'static str {
    const PACKAGED: &str = "/var/run/postgresql";
    match cfg!(unix) {
        true if Path::new(PACKAGED).is_dir() => PACKAGED,
        true => "/tmp",
        false => "localhost",
    }
}

impl Server {
    pub(super) fn is_socket(&self) -> bool {
        cfg!(unix) && self.ip.is_none() && self.host.starts_with('/')
    }
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Server { host, port, .. } = self;
        match self.is_socket() {
            true if *port == DEFAULT_PORT => write!(f, "unix:{host}"),
            true => write!(f, "unix:{host}:{port}"),
            false if host.contains(':') => write!(f, "[{host}]:{port}"),
            false => write!(f, "{host}:{port}"),
        }
    }
}

impl Tcp {
    /// Reads the TCP parameters. The default keepalives detect an unreachable server within seconds, as for Redis.
    fn new(parameters: &Parameters) -> Result<Tcp, ConfigError> {
        let or = |key, default| Ok::<_, ConfigError>(positive(parameters, key)?.unwrap_or(default));
        Ok(Tcp {
            keepalives: parameters.number::<i32>("keepalives")? != Some(0),
            idle: Duration::from_secs(or("keepalives_idle", 5)?),
            interval: Duration::from_secs(or("keepalives_interval", 1)?),
            count: u32::try_from(or("keepalives_count", 3)?).unwrap_or(u32::MAX),
            user_timeout: positive(parameters, "tcp_user_timeout")?.map(Duration::from_millis),
        })
    }
}
