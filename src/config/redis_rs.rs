//! Nodes from the connection settings of the `redis` crate.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use redis::{ConnectionAddr, ConnectionInfo};

use super::{Config, NODES, Node};
use crate::error::{ConfigError, Origin};
use crate::net::tls::TlsVerify;

/// A value that holds the connection settings of the `redis` crate, for [`Config::from_redis`].
pub trait AsConnectionInfo {
    /// The address, the database and the login.
    fn as_connection_info(&self) -> &ConnectionInfo;
}

impl AsConnectionInfo for ConnectionInfo {
    fn as_connection_info(&self) -> &ConnectionInfo {
        self
    }
}

impl AsConnectionInfo for redis::Client {
    fn as_connection_info(&self) -> &ConnectionInfo {
        self.get_connection_info()
    }
}

impl<T: AsConnectionInfo> AsConnectionInfo for &T {
    fn as_connection_info(&self) -> &ConnectionInfo {
        T::as_connection_info(self)
    }
}

impl Config {
    /// Creates a configuration from the servers of `redis::Client` or `redis::ConnectionInfo` values (`redis` 1.x), one
    /// for each node.
    ///
    /// The address, the database, the user name, the password and `insecure` are copied. The client makes its own
    /// connections, so the protocol version, the library name and the TCP options do not apply.
    ///
    /// # Errors
    /// A setting cannot be copied: certificates that were loaded into the `redis` client, or TLS without the feature
    /// `tls`. For certificates, see [`Node::ca_file`].
    ///
    /// # Examples
    ///
    /// ```
    /// use quorumlock::{Client, Config};
    ///
    /// let cache = redis::Client::open("redis://app:secret@cache.example/2")?;
    /// let client = Client::with_config(Config::from_redis([&cache])?)?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias("from_clients", "ConnectionInfo"))]
    pub fn from_redis(
        servers: impl IntoIterator<Item = impl AsConnectionInfo>,
    ) -> Result<Self, ConfigError> {
        Config::default().with_redis(servers)
    }

    /// Replaces the nodes with these servers, as [`Config::from_redis`] reads them, and keeps all other settings. Use it
    /// for a `Config` that was read from a file or deserialized, which then needs no `nodes`.
    ///
    /// # Errors
    /// As for [`Config::from_redis`].
    ///
    /// # Examples
    ///
    /// ```
    /// use quorumlock::{Client, Config};
    ///
    /// let cache = redis::Client::open("redis://cache.example")?;
    /// let locks = Config::default().prefix("billing:");
    /// let client = Client::with_config(locks.with_redis([&cache])?)?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn with_redis(
        mut self,
        servers: impl IntoIterator<Item = impl AsConnectionInfo>,
    ) -> Result<Self, ConfigError> {
        self.nodes.clear();
        self.nodes_origin = Origin::Code;
        for (index, server) in servers.into_iter().enumerate() {
            let named =
                |error: ConfigError| error.of(&format!("{NODES}[{index}]"), "", &Origin::Code);
            self = self.node(node(server.as_connection_info()).map_err(named)?);
        }
        Ok(self)
    }
}

/// The characters to percent-encode in a host name. They include every delimiter of a URL and of a list of URLs.
const HOST: &AsciiSet = &NON_ALPHANUMERIC.remove(b'.').remove(b'-').remove(b'_');
const PATH: &AsciiSet = &HOST.remove(b'/');

fn node(info: &ConnectionInfo) -> Result<Node, ConfigError> {
    let login = info.redis_settings();
    let mut node = Node::url(format!("{}?db={}", url(info.addr())?, login.db()));
    if let ConnectionAddr::TcpTls { insecure: true, .. } = info.addr() {
        node = node.tls_verify(TlsVerify::None);
    }
    // Without a password, `redis` does not log in and ignores the user name.
    if let Some(password) = login.password() {
        node = node.password(password);
        if let Some(username) = login.username() {
            node = node.username(username);
        }
    }
    node.address()?;
    Ok(node)
}

fn url(address: &ConnectionAddr) -> Result<String, ConfigError> {
    let tcp = |scheme: &str, host: &str, port: &u16| match host.parse::<std::net::Ipv6Addr>() {
        Ok(address) => format!("{scheme}://[{address}]:{port}"),
        Err(_) => format!("{scheme}://{}:{port}", utf8_percent_encode(host, HOST)),
    };
    let (problem, remedy) = match address {
        ConnectionAddr::Tcp(host, port) => return Ok(tcp("redis", host, port)),
        ConnectionAddr::TcpTls {
            tls_params: Some(_),
            ..
        } => (
            "has `tls_params`, whose certificates the redis crate does not hand out",
            "use Node::url with Node::ca_file, Node::client_cert_file and Node::client_key_file",
        ),
        ConnectionAddr::TcpTls { host, port, .. } => return Ok(tcp("rediss", host, port)),
        ConnectionAddr::Unix(path) => match path.to_str() {
            Some(text) => {
                let slashes = if path.has_root() { "//" } else { "" };
                return Ok(format!("unix:{slashes}{}", utf8_percent_encode(text, PATH)));
            }
            None => ("has a socket path that is not UTF-8", "rename the socket"),
        },
        _ => ("has an unknown kind of address", "use Node::url"),
    };
    Err(ConfigError::new(problem, remedy))
}

#[cfg(test)]
mod tests {
    use futures::executor::block_on;
    use redis::{IntoConnectionInfo, RedisConnectionInfo};

    use super::*;
    use crate::net::hook::Hooks;

    fn info(address: ConnectionAddr) -> ConnectionInfo {
        address.into_connection_info().unwrap()
    }

    fn tls(insecure: bool) -> ConnectionInfo {
        info(ConnectionAddr::TcpTls {
            host: "a".into(),
            port: 6380,
            insecure,
            tls_params: None,
        })
    }

    #[test]
    fn from_redis_copies_address_and_database() {
        for (url, name) in [
            ("redis://a", "a:6379"),
            (
                "redis://redis_1.local:7000/3?protocol=resp3",
                "redis_1.local:7000/3",
            ),
            ("redis://[::1]:7000", "[::1]:7000"),
            #[cfg(unix)]
            (
                "unix:///run/a%20b,c%3F$X.sock?db=2",
                "unix:/run/a b,c?$X.sock/2",
            ),
        ] {
            let config = Config::from_redis([redis::Client::open(url).unwrap()]).unwrap();
            assert_eq!(config.check().unwrap().node_names(), [name]);
        }
    }

    #[test]
    fn from_redis_copies_the_login_unchanged() {
        let login = |settings: RedisConnectionInfo| {
            let info = info(ConnectionAddr::Tcp("a".into(), 1)).set_redis_settings(settings);
            let target = node(&info)
                .unwrap()
                .address()
                .unwrap()
                .target(&Hooks::default());
            let sent = block_on(target.credentials()).unwrap();
            (sent.username, sent.password)
        };
        let user = RedisConnectionInfo::default().set_username("a@b");
        assert_eq!(login(user.clone()), (None, None));
        let password = "p@s/s, redis://x#%25";
        let expected = (Some("a@b".into()), Some(password.into()));
        assert_eq!(login(user.set_password(password)), expected);
    }

    #[test]
    fn from_redis_keeps_tls_enabled() {
        match Config::from_redis([tls(false)]) {
            Ok(config) => assert_eq!(config.effective().unwrap()[0].scheme(), Some("rediss")),
            Err(error) => assert!(error.problem().contains("this build"), "{error}"),
        }
    }

    #[test]
    #[cfg(feature = "tls-no-provider")]
    fn only_insecure_turns_verification_off() {
        for (insecure, level) in [(false, TlsVerify::Full), (true, TlsVerify::None)] {
            let address = node(&tls(insecure)).unwrap().address().unwrap();
            assert_eq!(address.tls_verify(), Some(level));
        }
    }

    #[test]
    fn from_redis_error_names_the_node_and_setting() {
        let good = info(ConnectionAddr::Tcp("a".into(), 1));
        let negative = RedisConnectionInfo::default().set_db(-1);
        for (bad, cause) in [
            (good.clone().set_redis_settings(negative), "database"),
            (info(ConnectionAddr::Tcp("b,c".into(), 1)), "host"),
        ] {
            let error = Config::from_redis([&good, &bad]).unwrap_err();
            assert_eq!(error.setting(), "nodes[1]");
            assert!(error.problem().contains(cause), "{error}");
        }
    }
}
